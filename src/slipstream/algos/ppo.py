"""PPO: proximal policy optimization (Schulman et al. 2017, arXiv 1707.06347), clipped.

Details follow Huang et al. 2022, "The 37 implementation details of PPO". Under `sync` each optimizer step averages all
workers' minibatches: N workers with M samples each form a minibatch of N·M. With policy lag, the ratio is clipped
against the behaviour policy. The `decoupled` objective (Hilton et al. 2021, arXiv 2110.00641) clips it against the
proximal policy, which is the policy before the batch's updates, and corrects by importance weights.

With `magnet` it is magnetic mirror descent (MMD, Sokota et al. 2023, arXiv 2206.05825): the entropy and a KL penalty
towards a slowly moving copy of the policy make self-play converge in games of hidden information, where it would cycle.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal

import numpy as np

from slipstream.algos import tensor_loss, tensor_prepare
from slipstream.algos._minibatches import advantage_sums as advantage_sums
from slipstream.algos._minibatches import into_minibatches as into_minibatches
from slipstream.algos._minibatches import minibatch as minibatch
from slipstream.algos._minibatches import standardize as standardize
from slipstream.config.declarations import check_declared_ranges, option, requires
from slipstream.config.options import HAS_EPSILON, HAS_SCHEDULES, USES_RMSPROP
from slipstream.config.ranges import AT_LEAST_ONE, FRACTION, NOT_NEGATIVE
from slipstream.returns import gae, normalized
from slipstream.rollout import Array, Rollout
from slipstream.schedule import Shape, scheduled
from slipstream.twins import compiled_twin

if TYPE_CHECKING:
    from torch import Tensor

    from slipstream.nets.policy import Policy
    from slipstream.nets.tensors import RolloutTensors, Terms

DEFAULTS_OF = "ppo"  # its presets, and the decisions of `planning/decisions/ppo.py`
BONUS = True  # see `into_minibatches`
TURNS = True  # see `prepare`
LOG_IMPORTANCE = math.log(100)  # the decoupled objective caps pi / mu
LOG_RATIO = 20.0  # and keeps pi / p from overflowing, which leaves w rho = pi / mu as it is
HAS_CHOICES = requires("built.choices", "actions are continuous")
HAS_MEANS = requires("built.deviations", "actions are discrete")
SUITS_GROUPS = (
    requires("run.has_whole_groups", "does not divide copies: {run.copies}, the environments of each worker"),
    requires("run.autoreset", "is incompatible with autoreset: same_step", among=("next_step",)),
)
SEARCH = {  # search space: (low, high), or a list of choices
    "learning_rate": (1e-5, 3e-3),
    "rollout_steps": [32, 64, 128, 256, 512],
    "epochs": [4, 8, 16],
    "minibatches": [2, 4, 8, 16, 32],
    "gamma": [0.95, 0.98, 0.99, 0.995, 0.999],
    "gae_lambda": [0.9, 0.95, 0.98],
    "clip_range": [0.1, 0.2, 0.3],
    "entropy": (1e-5, 0.03),
}


@dataclass(frozen=True)
class Hyperparameters:
    """Hyperparameters of PPO."""

    rollout_steps: int = option(128, AT_LEAST_ONE)
    """Steps of each environment in a rollout."""
    epochs: int = option(4, AT_LEAST_ONE)
    """Number of passes over each rollout or batch."""
    minibatches: int = option(4, AT_LEAST_ONE)
    """Number of minibatches in each epoch; a recurrent policy's are whole environments."""
    gamma: float = option(0.99, FRACTION)
    """Discount factor."""
    gae_lambda: float = option(0.95, FRACTION)
    """Lambda of generalized advantage estimation (GAE); 1 gives n-step returns."""
    optimizer: Literal["adam", "muon", "rmsprop", "sgd"] = option("adam", fixed=True)
    """The optimizer; all workers share its state."""
    learning_rate: float = option(3e-4, NOT_NEGATIVE)
    """Initial learning rate."""
    learning_rate_schedule: Shape = "linear"
    """Decay of the learning rate over environment steps."""
    epsilon: float = option(1e-5, NOT_NEGATIVE, acts_if=(HAS_EPSILON,))
    """The small constant in the denominator of Adam and RMSProp; not the epsilon of epsilon-greedy."""
    rmsprop_decay: float = option(0.99, FRACTION, acts_if=(USES_RMSPROP,))
    """RMSProp's decay rate."""
    clip_range: float = option(0.2, NOT_NEGATIVE)
    """PPO's clipping parameter: the probability ratio is clipped to [1 - clip_range, 1 + clip_range]."""
    clip_schedule: Shape = "constant"
    """Decay of the clip range over environment steps."""
    value_clip: float = option(0.0, NOT_NEGATIVE)
    """Clipping range of the value function; 0: no clipping."""
    target_kl: float = option(0.0, NOT_NEGATIVE)
    """Stop the epochs early when the approximate KL divergence exceeds 1.5 times this value; 0: never."""
    entropy: float = option(0.0, NOT_NEGATIVE)
    """Entropy coefficient."""
    entropy_schedule: Shape = "constant"
    """Decay of the entropy coefficient over environment steps."""
    schedule_steps: int = option(0, NOT_NEGATIVE, acts_if=(HAS_SCHEDULES,))
    """The step at which decaying schedules reach 0; 0: total_steps."""
    value_coefficient: float = option(0.5, NOT_NEGATIVE)
    """Value loss coefficient."""
    max_gradient_norm: float = option(0.5, NOT_NEGATIVE)
    """Global norm to which each gradient is clipped; 0: no clipping."""
    normalize_advantages: bool = True
    """Standardize the advantages."""
    normalize_over: Literal["minibatch", "rollout"] = "minibatch"
    """Whether advantages are standardized in each minibatch or over the rollout, which suits sparse rewards."""
    magnet: float = option(0.0, NOT_NEGATIVE)
    """Coefficient of KL(policy || magnet), where the magnet is a slowly moving copy of the policy (MMD); 0: none."""
    magnet_tau: float = option(0.005, FRACTION, acts_if=(requires("run.algo.magnet", "algo.magnet is 0"),))
    """Polyak coefficient of the magnet, per update."""
    desired_kl: float = option(0.0, NOT_NEGATIVE)
    """Lower the learning rate, down to 1 % of its schedule, while the KL divergence from the behaviour policy at the
    end of a batch exceeds this value, and raise it again below; 0: follow the schedule."""
    decoupled: bool | None = None
    """With policy lag, clip against the policy before the batch's updates and weight by importance, rather than clip
    against the behaviour policy. It suits small steps. Default: no."""
    barrier: float = option(0.0, NOT_NEGATIVE, acts_if=(HAS_CHOICES,))
    """Coefficient of the log barrier KL(uniform || policy), which keeps rarely useful discrete actions in play. It
    decays as the entropy coefficient does."""
    bound_penalty: float = option(0.0, NOT_NEGATIVE, acts_if=(HAS_MEANS,))
    """Coefficient of the squared distance by which the mean of a continuous action lies outside its bounds."""
    group_size: int = option(1, AT_LEAST_ONE, needs=SUITS_GROUPS)
    """So many environments play each seed together, and the luck that they share is subtracted from their advantages
    (common random numbers). It suits returns that are mostly luck. 1: none."""

    def check(self) -> None:
        """Raise ConfigError where a value is out of range."""
        check_declared_ranges(self, "algo.")


def magnet_update(hyper: Hyperparameters) -> float | None:
    """The Polyak coefficient of the magnet; None if there is none."""
    return hyper.magnet_tau if hyper.magnet else None


@compiled_twin("algos/compiled/ppo.py:prepare")
@tensor_prepare
def prepare(
    hyper: Hyperparameters, policy: Policy, rollout: Rollout, rng: np.random.Generator, magnet: Policy | None = None
) -> dict[str, Array]:
    """Prepare a rollout for minibatching: log-probabilities, values, advantages, targets and order.

    A feed-forward policy gets the valid steps as `[1, samples, ...]`. A recurrent policy gets whole sequences, `[T, B,
    ...]`. `order` holds each minibatch's columns, padded with -1. On a device all arrays are tensors.
    """
    r, T = rollout, len(rollout.action)
    log_prob, predicted = log_probs_and_values(policy, rollout)
    advantage = gae(
        r.reward,
        predicted,
        r.terminated,
        truncated=r.truncated,
        valid=r.valid,
        bootstrap=r.bootstrap,
        has_bootstrap=r.has_bootstrap,
        gamma=hyper.gamma,
        lam=hyper.gae_lambda,
        flip=r.flip,
        waits=r.waits,
    )
    estimates = {"value": predicted[:T], "advantage": advantage, "target": advantage + predicted[:T]}
    estimates |= old_policies(hyper, rollout, log_prob)
    return into_minibatches(
        hyper,
        policy,
        rollout,
        estimates,
        rng,
        None if magnet is None else log_prob - log_probs_and_values(magnet, rollout)[0],
    )


def old_policies(hyper: Hyperparameters, rollout: Rollout, log_prob: Array) -> dict[str, Array]:
    """Return the log-probabilities of the behaviour policy, and `log_prob` as the proximal policy's if that differs."""
    if rollout.log_prob is None or hyper.decoupled is None:  # `complete_run` sets it where PPO has a learner
        return {"log_prob": log_prob}
    return {"log_prob": rollout.log_prob, **({"proximal": log_prob} if hyper.decoupled else {})}


def log_probs_and_values(policy: Policy, rollout: Rollout | RolloutTensors) -> tuple[Any, Any]:
    """Log-probabilities `[T, B]` of a rollout's actions and values `[T+1, B]` under the current policy."""
    import torch

    from slipstream.nets.heads import log_prob_and_entropy
    from slipstream.nets.tensors import RolloutTensors
    from slipstream.nets.transfers import download

    r = RolloutTensors(rollout, next(policy.parameters()).device) if isinstance(rollout, Rollout) else rollout
    with torch.no_grad():
        (params, value), _ = policy(r.observations(), r.state, r.starts, carry=False)
        log_prob, _ = log_prob_and_entropy(policy.head, params[:-1], r.action, r.mask)
    log_probs, values = (log_prob, value) if r is rollout else download([log_prob, value])
    return log_probs, values


@compiled_twin("algos/compiled/ppo.py:differentiate")
@tensor_loss
def loss(
    hyper: Hyperparameters, policy: Policy, batch: dict[str, Tensor], steps: int, horizon: int
) -> tuple[Tensor, Terms]:
    """Compute the loss of one minibatch, and its terms for the metrics.

    -w min(rho A, clip(rho, 1 - eps, 1 + eps) A) - beta H(pi) + c_v (R - V)^2 / 2, the mean over valid rows (Schulman
    et al. 2017, eqs. 7 and 9). With the proximal policy p and the behaviour policy mu, rho = pi(a|s) / p(a|s) and
    w = p(a|s) / mu(a|s); without policy lag p = mu. `approx_kl` is the mean of (rho - 1) - log rho (Schulman 2020,
    "Approximating KL divergence", k3).

    Args:
        hyper: hyperparameters.
        policy: the network, holding the newest weights pulled.
        batch: the result of `minibatch`, `[T, M, ...]`.
        steps: global environment steps, for the schedules.
        horizon: steps at which schedules end.
    """
    import torch

    from slipstream.nets.heads import log_prob_and_entropy, penalize_saturation
    from slipstream.nets.tensors import compute_explained_variance

    valid = batch["valid"]
    weight = valid / valid.sum().clamp(min=1)
    if "weight" in batch:
        weight = weight * batch["weight"]
    schedule_end = hyper.schedule_steps or horizon

    (params, value), _ = policy(batch["obs"], batch["state"], batch["starts"], carry=False)
    log_prob, entropy = log_prob_and_entropy(policy.head, params, batch["action"], batch.get("mask"))
    advantage = batch["advantage"]
    if hyper.normalize_advantages and hyper.normalize_over == "minibatch":
        advantage = normalized(advantage, valid, policy.networks(batch["obs"]))
    # Invalid steps hold arbitrary values; their ratio must not become 0 * inf.
    old_log_prob = batch["log_prob"]
    if "proximal" in batch:
        current = log_prob.detach()
        behaviour, old_log_prob = (
            old_log_prob.maximum(current - LOG_IMPORTANCE),
            batch["proximal"].clamp(current - LOG_RATIO, current + LOG_RATIO),
        )
        advantage = advantage * torch.where(valid, old_log_prob - behaviour, 0).exp()
    log_ratio = torch.where(valid, log_prob - old_log_prob, 0)
    ratio = log_ratio.exp()
    clip_range = scheduled(hyper.clip_range, hyper.clip_schedule, steps, schedule_end)
    surrogate = torch.minimum(ratio * advantage, ratio.clamp(1 - clip_range, 1 + clip_range) * advantage)
    policy_loss = -(surrogate * weight).sum()

    error = (value - batch["target"]).square()
    if hyper.value_clip > 0:
        clipped_value = batch["value"] + (value - batch["value"]).clamp(-hyper.value_clip, hyper.value_clip)
        error = torch.maximum(error, (clipped_value - batch["target"]).square())
    value_loss = 0.5 * (error * weight).sum()
    mean_entropy = (entropy * weight).sum()
    beta = scheduled(hyper.entropy, hyper.entropy_schedule, steps, schedule_end)
    total = policy_loss - beta * mean_entropy + hyper.value_coefficient * value_loss
    if hyper.barrier or hyper.bound_penalty:
        barrier = scheduled(hyper.barrier, hyper.entropy_schedule, steps, schedule_end)
        penalty = penalize_saturation(policy.head, params, batch.get("mask"), barrier, hyper.bound_penalty)
        total = total + (torch.where(valid, penalty, 0) * weight).sum()
    deviation = ratio.detach() - 1
    return total, {
        "loss": total,
        "policy_loss": policy_loss,
        "value_loss": value_loss,
        "entropy": mean_entropy,
        "explained_variance": compute_explained_variance(batch["value"], batch["target"], batch["valid"]),
        "approx_kl": ((deviation - log_ratio.detach()) * weight).sum(),
        "clip_fraction": ((deviation.abs() > clip_range) * weight).sum(),
    }


def too_far(hyper: Hyperparameters, terms: dict[str, float]) -> bool:
    """Whether the KL divergence has passed its limit, so that the remaining epochs are skipped."""
    return hyper.target_kl > 0 and terms["approx_kl"] > 1.5 * hyper.target_kl
