"""The networks of RND and of UCB, which follow a policy's own parameters in the weights of a run.

Their fixed parts get no gradient, but are stored with the rest, so that every worker and checkpoint has them.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor, nn

from slipstream.nets.transfers import download, upload
from slipstream.rollout import Array

EMBEDDING_SIZE = 64  # the size of the target network's embedding
MEMBERS = 10  # of an ensemble


class Estimator(nn.Module):
    """Its `forward` estimates how new each of `N` rows is, and the value of the intrinsic rewards that follow."""

    value: nn.Linear
    metric: str  # the name of its loss

    def predict(self, **inputs: Array) -> list[Array]:
        """Compute the errors and the intrinsic values of NumPy arrays."""
        with torch.no_grad():
            return download(self(**self._upload_arrays(inputs)))

    @torch.enable_grad()
    def learn(self, **data: Array) -> dict[str, float]:
        """Add the gradient of the mean error, which is returned, and of the values' distance from `target`.

        `data` has the inputs of `forward`, and the `target [N]` and `weight [N]` of each value.
        """
        inputs = self._upload_arrays(data)
        target, weight = inputs.pop("target"), inputs.pop("weight")
        error, value = self(**inputs)
        loss = error.mean()
        (loss + 0.5 * ((value - target).square() * weight).mean()).backward()
        return {self.metric: loss.item()}

    def _upload_arrays(self, arrays: dict[str, Array]) -> dict[str, Tensor]:
        return {name: upload(array, self.value.weight.device) for name, array in arrays.items()}


class Novelty(Estimator):
    """Random network distillation (Burda et al. 2018, arXiv 1810.12894): a predictor learns a fixed target network.

    The prediction error measures novelty. `value` is the value function of the intrinsic reward.
    """

    metric = "distillation_loss"

    def __init__(self, torso: Callable[[], Any]) -> None:
        """`torso()` makes a new one."""
        super().__init__()
        self.fixed_torso, self.torso = torso(), torso()
        features = self.torso.out_features
        self.fixed, self.guess, self.value = (nn.Linear(features, n) for n in (EMBEDDING_SIZE, EMBEDDING_SIZE, 1))

    def forward(self, seen: Tensor) -> tuple[Tensor, Tensor]:
        """Mean squared errors and values, both `[N]`, of observations `[N, *shape]`."""
        with torch.no_grad():
            wanted = self.fixed(self.fixed_torso(seen))
        x = self.torso(seen)
        # Only the prediction loss trains the torso: the value loss would make it forget old states.
        return (self.guess(x) - wanted).square().mean(-1), self.value(x.detach()).squeeze(-1)


class Members(nn.Module):
    """Each ensemble member's deviation from the mean Q-value (Osband et al. 2018, arXiv 1806.03335).

    Each member has a fixed randomized prior function of magnitude 1, so members disagree on unseen states.
    """

    def __init__(self, features: int, outputs: int, torso: Any) -> None:
        """`features` is the width of the features that the members read, and `torso` belongs to the fixed prior."""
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


class Uncertainty(Estimator):
    """The variance of an ensemble about an action in a state (Ciosek et al. 2020, "Conservative uncertainty
    estimation by fitting prior networks"). The members learn to agree on the actions that were taken.
    """

    metric = "ensemble_variance"

    def __init__(self, action_features: int, torso: Callable[[], Any]) -> None:
        """`torso()` makes a new one."""
        super().__init__()
        self.torso = torso()
        self.members = Members(self.torso.out_features, action_features, torso())
        self.value = nn.Linear(self.torso.out_features, 1)

    def forward(self, seen: Tensor, taken: Tensor | None = None) -> tuple[Tensor, Tensor]:
        """Variances and values, both `[N]`, of observations `[N, *shape]` and the features `[N, K]` of actions.

        Without these, the variances are those of each feature, `[N, K]`.
        """
        # A torso starts without biases, so the mean observation would have no features, and no prior.
        seen = seen + 1 / math.sqrt(math.prod(seen.shape[1:]))
        x = self.torso(seen)
        members = self.members(x, seen).view(len(seen), -1, MEMBERS)
        if taken is not None:
            members = (members * taken.unsqueeze(-1)).sum(1)
        variance = (members - members.mean(-1, keepdim=True)).square().mean(-1)
        return variance, self.value(x.detach()).squeeze(-1)
