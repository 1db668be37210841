"""The networks of RND and of Q-ensembles, which are part of a policy's weights.

Their fixed parts get no gradient, but are stored with the rest, so that every worker and checkpoint has them.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor, nn

from slipstream.nets.transfers import download, upload
from slipstream.rollout import Array

EMBEDDING_SIZE = 64  # the size of the target network's embedding
MEMBERS = 10  # of an ensemble


class Novelty(nn.Module):
    """Random network distillation (Burda et al. 2018, arXiv 1810.12894): a predictor learns a fixed target network.

    The prediction error measures novelty. `value` is the value function of the intrinsic reward.
    """

    def __init__(self, torso: Callable[[], Any]) -> None:
        """`torso()` makes a new one."""
        super().__init__()
        self.fixed_torso, self.torso = torso(), torso()
        features = self.torso.out_features
        self.fixed, self.guess, self.value = (nn.Linear(features, n) for n in (EMBEDDING_SIZE, EMBEDDING_SIZE, 1))

    def forward(self, obs: Tensor) -> tuple[Tensor, Tensor]:
        """Mean squared errors and values, both `[N]`, of observations `[N, *shape]`."""
        with torch.no_grad():
            wanted = self.fixed(self.fixed_torso(obs))
        x = self.torso(obs)
        # Only the prediction loss trains the torso: the value loss would make it forget old states.
        return (self.guess(x) - wanted).square().mean(-1), self.value(x.detach()).squeeze(-1)

    def predict(self, seen: Array) -> tuple[Array, Array]:
        """Compute the prediction errors and the intrinsic values of a NumPy array of observations."""
        with torch.no_grad():
            error, value = download(self(upload(seen, self.fixed.weight.device)))
        return error, value

    @torch.enable_grad()
    def learn(self, seen: Array, target: Array, weight: Array) -> float:
        """Add the gradient of the mean error, and of the values' distance from `target [N]`; returns the former."""
        at, wanted, counts = (upload(a, self.fixed.weight.device) for a in (seen, target, weight))
        error, value = self(at)
        loss = error.mean()
        (loss + 0.5 * ((value - wanted).square() * counts).mean()).backward()
        return float(loss.item())


class Members(nn.Module):
    """Each ensemble member's deviation from the mean Q-value (Osband et al. 2018, arXiv 1806.03335).

    Each member has a fixed randomized prior function of magnitude 1, so members disagree on unseen states.
    """

    def __init__(self, features: int, outputs: int, torso: Any) -> None:
        """`features` is the width of the policy's features, and `torso` belongs to the fixed prior."""
        super().__init__()
        self.learned = nn.Linear(features, outputs * MEMBERS)
        self.fixed_torso, self.fixed = torso, nn.Parameter(torch.randn(torso.out_features, outputs * MEMBERS))
        nn.init.zeros_(self.learned.weight)
        nn.init.zeros_(self.learned.bias)

    def forward(self, features: Tensor, obs: Tensor) -> Tensor:
        """Compute the ensemble's outputs `[N, A * MEMBERS]` in the order of `quantile_values`, which centres them."""
        with torch.no_grad():
            x = self.fixed_torso(obs)
            own = x / x.norm(dim=-1, keepdim=True).clamp_min(1e-8) @ self.fixed
        said: Tensor = self.learned(features) + own
        return said
