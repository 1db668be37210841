"""Networks as users write them."""

from __future__ import annotations

from typing import Any

import torch
from torch import Tensor, nn
from torch.distributions import Categorical, Normal
from torch.nn import functional as F


def make_mlp(inputs: int, outputs: int, width: int = 16) -> nn.Sequential:
    return nn.Sequential(nn.Linear(inputs, width), nn.Tanh(), nn.Linear(width, outputs))


class Separate(nn.Module):
    def __init__(self, obs_dim: int, n_actions: int) -> None:
        super().__init__()
        self.actor = make_mlp(obs_dim, n_actions)
        self.critic = make_mlp(obs_dim, 1)

    def forward(self, x: Tensor) -> Any:
        return self.actor(x), self.critic(x)


class Shared(nn.Module):
    """Its layers have names that Slipstream's policy has too."""

    def __init__(self, obs_dim: int, n_actions: int) -> None:
        super().__init__()
        self.net = nn.Linear(obs_dim, 16)
        self.head = nn.Linear(16, n_actions)
        self.v = nn.Linear(16, 1)

    def forward(self, x: Tensor) -> Any:
        x = F.relu(self.net(x), inplace=True)
        return self.v(x).squeeze(), F.softmax(self.head(x), dim=-1)


class WithCategorical(Separate):
    def forward(self, x: Tensor) -> Any:
        return Categorical(logits=self.actor(x)), self.critic(x)


class Clamped(Separate):
    def forward(self, x: Tensor) -> Any:
        return self.actor(x).clamp(-100, 100), self.critic(x)


class Dropped(Separate):
    def __init__(self, obs_dim: int, n_actions: int) -> None:
        super().__init__(obs_dim, n_actions)
        self.actor.insert(2, nn.Dropout(0.1))


class WithNormal(Separate):
    def __init__(self, obs_dim: int, n_actions: int) -> None:
        super().__init__(obs_dim, n_actions)
        self.spread = nn.Parameter(torch.zeros(1, n_actions))

    def forward(self, x: Tensor) -> Any:
        mean = self.actor(x)
        return Normal(mean, self.spread.expand_as(mean).exp()), self.critic(x)


class WithLogStd(Separate):
    def __init__(self, obs_dim: int, n_actions: int) -> None:
        super().__init__(obs_dim, n_actions)
        self.log_std = nn.Parameter(torch.zeros(n_actions))

    def forward(self, x: Tensor) -> Any:
        return self.actor(x), self.log_std.exp(), self.critic(x).squeeze(-1)


class Dueling(Separate):
    def forward(self, x: Tensor) -> Any:
        advantage = self.actor(x)
        return self.critic(x) + advantage - advantage.mean(1, keepdim=True)


def make_q_network(obs_dim: int, n_actions: int) -> nn.Module:
    return make_mlp(obs_dim, n_actions)


class WithCell(nn.Module):
    def __init__(self, obs_dim: int, n_actions: int) -> None:
        super().__init__()
        self.body = nn.Linear(obs_dim, 12)
        self.memory = self.make_memory()
        self.actor = nn.Linear(16, n_actions)
        self.critic = nn.Linear(16, 1)

    def make_memory(self) -> Any:
        return nn.LSTMCell(12, 16)

    def forward(self, x: Tensor, hx: Tensor, cx: Tensor) -> Any:
        hx, cx = self.memory(self.body(x).relu(), (hx, cx))
        return self.actor(hx), self.critic(hx), hx, cx


class OneArgument(WithCell):
    def forward(self, inputs: Any) -> Any:
        x, state = inputs
        hx, cx = self.memory(F.elu(self.body(x)), state)
        return self.critic(hx), self.actor(hx), (hx, cx)


class ReadsItsState(WithCell):
    def forward(self, x: Tensor, state: Any) -> Any:
        hx, cx = self.memory(self.body(x) + state[0][:, :12], state)
        return self.actor(hx), self.critic(cx), (hx, cx)


class DeepGRU(WithCell):
    def make_memory(self) -> Any:
        return nn.GRU(12, 16, num_layers=2, batch_first=True)

    def forward(self, x: Tensor, h: Tensor | None = None) -> Any:
        out, h = self.memory(self.body(x), h)
        return self.actor(out), self.critic(out), h


class DeepLSTM(WithCell):
    def make_memory(self) -> Any:
        return nn.LSTM(12, 16, num_layers=2)

    def forward(self, x: Tensor, state: Any) -> Any:
        out, state = self.memory(self.body(x).unsqueeze(0), state)
        return state, self.actor(out[0]), self.critic(state[0][-1])


class TwoCells(WithCell):
    def make_memory(self) -> Any:
        return nn.ModuleList([nn.GRUCell(12, 9), nn.LSTMCell(9, 16)])

    def forward(self, x: Tensor, states: Any) -> Any:
        first = self.memory[0](self.body(x), states[0])
        second = self.memory[1](first, states[1])
        return self.actor(second[0]), self.critic(second[0]), [first, second]


class Convolutional(nn.Module):
    """For images of 40 x 40 pixels."""

    def __init__(self, num_inputs: int, n_actions: int, divisor: float = 255) -> None:
        super().__init__()
        self.divisor = divisor
        self.conv1 = nn.Conv2d(num_inputs, 16, 8, 4)
        self.conv2 = nn.Conv2d(16, 16, 4, 2)
        self.lstm = nn.LSTMCell(144, 16)
        self.actor = nn.Linear(16, n_actions)
        self.critic = nn.Linear(16, 1)

    def forward(self, x: Tensor, hx: Tensor, cx: Tensor) -> Any:
        x = F.relu(self.conv2(F.relu(self.conv1(x / self.divisor))))
        hx, cx = self.lstm(x.reshape(x.size(0), -1), (hx, cx))
        return self.actor(hx), self.critic(hx), hx, cx
