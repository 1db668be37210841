"""The modules that stored runs with `network` name. They must go on computing what they did."""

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


class Attention(nn.Module):
    def __init__(self):
        super().__init__()
        self.embed = nn.Linear(1, 8)
        self.attend = nn.MultiheadAttention(8, 2, batch_first=True)
        self.norm = nn.LayerNorm(32)
        self.pi = nn.Linear(32, 2)
        self.v = nn.Linear(32, 1)

    def forward(self, x):
        tokens = self.embed(x[..., None])
        h = self.norm((tokens + self.attend(tokens, tokens, tokens, need_weights=False)[0]).flatten(1))
        return torch.distributions.Categorical(logits=self.pi(h)), self.v(h)
