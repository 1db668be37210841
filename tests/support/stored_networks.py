"""The module that a stored run with `network` names. It must go on computing what it did."""

import torch
from torch import nn


class Memory(nn.Module):
    def __init__(self):
        super().__init__()
        self.embed = nn.Linear(4, 16)
        self.cell = nn.GRUCell(16, 16)
        self.pi = nn.Linear(16, 2)
        self.v = nn.Linear(16, 1)
        self.register_buffer("scale", torch.tensor([1.0, 0.5, 5.0, 0.5]))

    def forward(self, x, h):
        h = self.cell(torch.relu(self.embed(x * self.scale)), h)
        return self.pi(h), self.v(h), h
