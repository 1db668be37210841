"""Truncated quantile critics (TQC, Kuznetsov et al. 2020, arXiv 2005.04269): SAC with distributional critics.

The target drops the largest of the pooled quantiles, which reduces overestimation.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from slipstream.algos import sac, tensor_loss
from slipstream.algos.sac import (
    PRESETS,
    REPLAY,
    SPLIT,
    TURNS,
    clip_to_value_range,
    compute_temperature,
    explore,
    improve,
    target_update,
)
from slipstream.config.contracts import Critics
from slipstream.config.declarations import option
from slipstream.config.ranges import AT_LEAST_ONE, NOT_NEGATIVE
from slipstream.errors import ConfigError
from slipstream.twins import compiled_twin

if TYPE_CHECKING:
    from torch import Tensor

    from slipstream.nets.actor_critic import ActorCritic
    from slipstream.nets.tensors import BatchTensors, Terms

__all__ = [
    "PRESETS",
    "REPLAY",
    "SEARCH",
    "SPLIT",
    "TURNS",
    "Hyperparameters",
    "critics",
    "explore",
    "loss",
    "target_update",
]
DEFAULTS_OF = "tqc"
SEARCH = {**sac.SEARCH, "dropped": [0, 2, 5]}


@dataclass(frozen=True)
class Hyperparameters(sac.Hyperparameters):
    """Hyperparameters of TQC."""

    quantiles: int = option(25, AT_LEAST_ONE, fixed=True)
    """Number of quantiles of each critic."""
    dropped: int = option(2, NOT_NEGATIVE)
    """Number of top quantiles per critic that are dropped from the pooled target."""

    def check(self) -> None:
        """Raise ConfigError where a value is out of range."""
        super().check()
        if self.dropped >= self.quantiles:
            raise ConfigError(f"algo.dropped: {self.dropped} leaves none of the {self.quantiles} quantiles")
        if self.chosen:
            raise ConfigError(
                f"algo.chosen: {self.chosen} is an option of sac; tqc controls overestimation with algo.dropped"
            )


def critics(hyper: Hyperparameters) -> Critics:
    """The specification of the quantile Q-networks."""
    return Critics(hyper.critics, hyper.quantiles, layer_norm=hyper.layer_norm)


@compiled_twin("algos/compiled/tqc.py:differentiate")
@tensor_loss
def loss(
    hyper: Hyperparameters, policy: ActorCritic, batch: BatchTensors, steps: int, horizon: int, target: ActorCritic
) -> tuple[Tensor, Terms]:
    """The loss of one batch as in `sac.loss`, with quantile critics.

    Each critic is trained by quantile regression (eq. 11) on the pooled target quantiles without the largest (eq. 9).
    """
    import torch

    from slipstream.nets import heads
    from slipstream.nets.actor_critic import draw
    from slipstream.nets.tensors import compute_explained_variance

    alpha = compute_temperature(hyper, policy)
    reward, discount, weight = batch.reward, batch.discount, batch.weight
    next_obs = batch.next_obs
    later, now = batch.sample_normal(2, *batch.action.shape)
    with torch.no_grad():
        action, log_prob = draw(policy.parameters_of(next_obs), later)
        pooled = target.q_values(next_obs, action).transpose(0, 1).flatten(1).sort(-1).values
        kept = clip_to_value_range(hyper, pooled[:, : pooled.shape[1] - hyper.dropped * hyper.critics])
        kept = kept - alpha * log_prob.unsqueeze(-1)
        y = reward.unsqueeze(-1) + discount.unsqueeze(-1) * kept
    q = policy.q_values(batch.obs, batch.action)
    critic_loss = (heads.quantile_loss(q, y.expand(len(q), -1, -1)) * weight).mean(1).sum()
    expected, mean = q.detach().mean(-1), y.mean(-1)
    batch.set_errors((expected - mean).abs().mean(0))
    actor_loss, terms = improve(hyper, policy, batch, alpha, now, average=True)
    return critic_loss + actor_loss, {
        "loss": critic_loss,
        "value_loss": critic_loss,
        "q_value": expected.mean(),
        "explained_variance": compute_explained_variance(expected[0], mean),
        **terms,
    }
