"""Twin delayed deep deterministic policy gradient, TD3 (Fujimoto et al. 2018, arXiv 1802.09477).

A deterministic policy with exploration noise, clipped double Q-learning, and target policy smoothing. The policy and
the target networks are updated at every second critic update.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal

import numpy as np

from slipstream.algos import former_names, tensor_loss
from slipstream.algos.sac import PRESETS as SAC
from slipstream.algos.sac import REPLAY, SPLIT, TURNS, check_decay, check_rewards, clip_to_value_range, explore
from slipstream.algos.sac import SEARCH as SAC_SEARCH
from slipstream.config.contracts import Critics
from slipstream.config.ranges import check_ranges
from slipstream.errors import ConfigError
from slipstream.rollout import Array
from slipstream.schedule import Shape

if TYPE_CHECKING:
    from torch import Tensor

    from slipstream.nets.actor_critic import ActorCritic
    from slipstream.nets.tensors import BatchTensors, Terms

DEFAULTS_OF = "td3"
PRESETS: dict[str, dict[str, Any]] = SAC
__all__ = [
    "PRESETS",
    "REPLAY",
    "SPLIT",
    "TURNS",
    "Hyperparameters",
    "critics",
    "explore",
    "loss",
    "target_update",
]
SEARCH = {**SAC_SEARCH, "noise": [0.05, 0.1, 0.2], "policy_every": [1, 2]}
TANH_SATURATION = 4.0  # beyond this, the derivative of tanh is at most about 0.001


@dataclass(frozen=True)
class Hyperparameters:
    """Hyperparameters of TD3."""

    rollout_steps: int = 8
    """Steps of each environment between an actor's weight updates."""
    n_step: int = 1
    """Length of the n-step returns."""
    gamma: float = 0.99
    """Discount factor."""
    tau: float = 0.005
    """Polyak averaging coefficient of the target network; 1 is a hard copy."""
    critics: int = 2
    """Number of Q-networks."""
    layer_norm: bool = False
    """Use layer normalization in the Q-networks, which stabilizes high replay ratios (Hiraoka et al. 2022)."""
    noise: float = 0.1
    """Standard deviation of the Gaussian exploration noise; actions lie in [-1, 1]."""
    target_noise: float = 0.2
    """Standard deviation of the target policy smoothing noise."""
    target_noise_clip: float = 0.5
    """Bound of the target policy smoothing noise."""
    policy_every: int = 2
    """Number of critic updates for each update of the actor and the target networks."""
    random_steps: int = 1_000
    """Environment steps with uniformly random actions at the start."""
    random_share: float = 0.0
    """Fraction of uniformly random actions after random_steps."""
    action_cost: float = 0.0
    """Penalty on the mean square of the actor's outputs before tanh, against saturation."""
    lowest_reward: float | None = None
    """The lowest reward, if known: target Q-values are clipped below at min(it, 0) / (1 - gamma)."""
    highest_reward: float | None = None
    """The highest reward, if known: target Q-values are clipped above at max(it, 0) / (1 - gamma)."""
    optimizer: Literal["adam", "rmsprop", "sgd"] = "adam"
    """The optimizer; all workers share its state."""
    learning_rate: float = 1e-3
    """Initial learning rate."""
    learning_rate_schedule: Shape = "constant"
    """Decay of the learning rate over environment steps."""
    schedule_steps: int = 0
    """The step at which decaying schedules reach 0; 0: total_steps."""
    epsilon: float = 1e-8
    """The optimizer's epsilon."""
    rmsprop_decay: float = 0.99
    """RMSProp's decay rate."""
    max_gradient_norm: float = 0.0
    """Global norm to which each gradient is clipped; 0: no clipping."""
    weight_decay: float = 0.0
    """Decoupled weight decay of the layers' weights (AdamW)."""

    def check(self) -> None:
        """Raise ConfigError where a value is out of range."""
        check_ranges(
            self,
            "algo.",
            at_least_one=("rollout_steps", "n_step", "critics", "policy_every"),
            fractions=("gamma", "rmsprop_decay", "tau", "random_share"),
            not_negative=(
                "learning_rate",
                "epsilon",
                "max_gradient_norm",
                "schedule_steps",
                "noise",
                "target_noise",
                "target_noise_clip",
                "random_steps",
                "action_cost",
                "weight_decay",
            ),
        )
        if self.tau == 0:
            raise ConfigError("algo.tau: 0 would keep the target network as it began; the maximum is 1")
        check_rewards(self.lowest_reward, self.highest_reward)
        check_decay(self.weight_decay, self.learning_rate)


def critics(hyper: Hyperparameters) -> Critics:
    """The specification of the Q-networks and the exploration noise."""
    return Critics(hyper.critics, noise=hyper.noise, layer_norm=hyper.layer_norm)


def target_update(hyper: Hyperparameters, since: int) -> float:
    """The Polyak coefficient of the target network, `since` updates after its last update."""
    return hyper.tau if since >= hyper.policy_every else 0.0


@tensor_loss
def loss(
    hyper: Hyperparameters, policy: ActorCritic, batch: BatchTensors, steps: int, horizon: int, target: ActorCritic
) -> tuple[Tensor, Terms]:
    """Compute the loss of one batch and its metrics, and store the TD errors in the batch.

    Critics: mean of w (Q_i(s, a) - y)^2 / 2, summed over i, y = R + discount min_j Q'_j(s', a'), a' the target policy's
    action with clipped noise (algorithm 1). The actor loss is -Q_1(s, pi(s)) at every second update. In between its
    gradient is zero, and `SharedOptimizer` skips the actor's weights and moments.
    """
    import torch

    from slipstream.nets.tensors import compute_explained_variance

    next_obs, obs = batch.next_obs, batch.obs
    reward, discount, weight = batch.reward, batch.discount, batch.weight
    with torch.no_grad():
        most = hyper.target_noise_clip
        noise = (hyper.target_noise * batch.sample_normal(*batch.action.shape)).clamp(-most, most)
        action = (torch.tanh(target.parameters_of(next_obs).chunk(2, -1)[0]) + noise).clamp(-1, 1)
        y = reward + discount * clip_to_value_range(hyper, target.q_values(next_obs, action)[..., 0].amin(0))
    q = policy.q_values(obs, batch.action)[..., 0]
    error = q - y
    total = critic_loss = (error.square() * weight).mean(1).sum() / 2
    batch.set_errors(error.detach().abs().mean(0))
    terms: Terms = {
        "loss": critic_loss,
        "value_loss": critic_loss,
        "q_value": q.detach().mean(),
        "explained_variance": compute_explained_variance(q[0].detach(), y),
    }
    if batch.version % hyper.policy_every == 0:
        outputs = policy.parameters_of(obs).chunk(2, -1)[0]
        actor_loss = -policy.q_values(obs, torch.tanh(outputs), frozen=True)[0].mean()
        if hyper.action_cost:  # Andrychowicz et al. 2017, appendix A
            actor_loss = actor_loss + hyper.action_cost * outputs.square().mean()
        total = total + actor_loss
        terms |= {"policy_loss": actor_loss, "saturation": (outputs.abs() > TANH_SATURATION).float().mean()}
    return total, terms


def saturation(outputs: Array) -> float:
    """The fraction of the policy's outputs at which the tanh is saturated."""
    return int(np.count_nonzero(np.abs(outputs) > TANH_SATURATION)) / outputs.size


__getattr__ = former_names("td3")
