"""IMPALA: importance-weighted actor-learner (Espeholt et al. 2018, arXiv 1802.01561).

Actors collect rollouts and one learner computes gradients; V-trace corrects for the policy lag. Without lag the loss is
A3C's n-step actor-critic loss.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Literal

from slipstream.algos import tensor_loss
from slipstream.config.declarations import check_declared_ranges, option
from slipstream.config.options import HAS_EPSILON, HAS_SCHEDULES, USES_RMSPROP
from slipstream.config.ranges import AT_LEAST_ONE, FRACTION, NOT_NEGATIVE
from slipstream.errors import ConfigError
from slipstream.returns import Traced, vtrace
from slipstream.rollout import Array, Rollout
from slipstream.schedule import Shape, scheduled
from slipstream.twins import compiled_twin

if TYPE_CHECKING:
    from torch import Tensor

    from slipstream.nets.policy import Policy
    from slipstream.nets.tensors import RolloutTensors, Terms

DEFAULTS_OF = "impala"
SPLIT = True  # separate actors and a learner
BONUS = TURNS = True  # adds the exploration bonus to the advantage; `vtrace` handles agents that wait for their turn
SEARCH = {  # search space: (low, high), or a list of choices
    "learning_rate": (1e-4, 1e-2),
    "rollout_steps": [10, 20, 40],
    "gamma": [0.95, 0.98, 0.99, 0.995, 0.999],
    "trace_lambda": [0.9, 0.95, 1.0],
    "entropy": (1e-5, 0.03),
    "value_coefficient": (0.2, 1.0),
    "max_gradient_norm": (0.3, 5.0),
}


@dataclass(frozen=True)
class Hyperparameters:
    """Hyperparameters of IMPALA."""

    rollout_steps: int = option(20, AT_LEAST_ONE)
    """Steps of each environment in a rollout."""
    gamma: float = option(0.99, FRACTION)
    """Discount factor."""
    rho_bar: float = option(1.0, NOT_NEGATIVE)
    """V-trace's bound on the importance weights of TD errors and of the policy gradient."""
    c_bar: float = option(1.0, NOT_NEGATIVE)
    """V-trace's bound on the importance weights of the trace."""
    trace_lambda: float = option(1.0, FRACTION)
    """V-trace's lambda; 1 is the paper's."""
    optimizer: Literal["adam", "muon", "rmsprop", "sgd"] = option("adam", fixed=True)
    """The optimizer; all workers share its state."""
    learning_rate: float = option(5e-4, NOT_NEGATIVE)
    """Initial learning rate."""
    learning_rate_schedule: Shape = "linear"
    """Decay of the learning rate over environment steps."""
    epsilon: float = option(1e-5, NOT_NEGATIVE, acts_if=(HAS_EPSILON,))
    """The small constant in the denominator of Adam and RMSProp; not the epsilon of epsilon-greedy."""
    rmsprop_decay: float = option(0.99, FRACTION, acts_if=(USES_RMSPROP,))
    """RMSProp's decay rate."""
    entropy: float = option(0.01, NOT_NEGATIVE)
    """Entropy coefficient."""
    entropy_schedule: Shape = "constant"
    """Decay of the entropy coefficient over environment steps."""
    schedule_steps: int = option(0, NOT_NEGATIVE, acts_if=(HAS_SCHEDULES,))
    """The step at which decaying schedules reach 0; 0: total_steps."""
    value_coefficient: float = option(0.5, NOT_NEGATIVE)
    """Value loss coefficient."""
    max_gradient_norm: float = option(0.5, NOT_NEGATIVE)
    """Global norm to which each gradient is clipped; 0: no clipping."""
    hindsight: int = option(0, NOT_NEGATIVE)
    """Number of HER-relabelled copies that are added to each rollout."""

    def check(self) -> None:
        """Raise ConfigError where a value is out of range."""
        check_declared_ranges(self, "algo.")
        if self.rho_bar < self.c_bar:
            raise ConfigError(
                f"algo.c_bar: {self.c_bar} is more than rho_bar {self.rho_bar} (Espeholt et al., sec. 4.1)"
            )


@compiled_twin("algos/compiled/policy_gradient.py:differentiate_impala")
@tensor_loss
def loss(
    hyper: Hyperparameters, policy: Policy, rollout: RolloutTensors, steps: int, horizon: int
) -> tuple[Tensor, Terms]:
    """Compute the loss of one batch of rollouts, and its terms for the metrics.

    -rho log pi(a|s) A - beta H(pi) + c_v (v - V)^2 / 2, the mean over valid rows, with v, rho and A by V-trace
    (Espeholt et al. 2018, sec. 4.2).

    Args:
        hyper: hyperparameters.
        policy: the network, holding the newest weights.
        rollout: `[T, B, ...]`, with the behaviour policy's log-probabilities.
        steps: global environment steps, for the entropy schedule.
        horizon: steps at which schedules end.
    """
    import torch

    from slipstream.nets.heads import log_prob_and_entropy
    from slipstream.nets.tensors import compute_explained_variance

    r, T = rollout, len(rollout.action)
    (params, value), _ = policy(r.observations(), r.state, r.starts, carry=False)
    log_prob, entropy = log_prob_and_entropy(policy.head, params[:T], r.action, r.mask)
    change, delta, carried, rho = r.estimate(partial(_compute_traces, hyper), value, log_prob)
    target = value[:T].detach() + change

    weight = r.valid / max(1, r.samples) * (1 if r.weight is None else r.weight)
    beta = scheduled(hyper.entropy, hyper.entropy_schedule, steps, hyper.schedule_steps or horizon)
    advantage = delta + carried if r.bonus is None else delta + carried + r.bonus
    policy_loss = -(log_prob * (rho * advantage) * weight).sum()
    value_loss = 0.5 * ((target - value[:T]).square() * weight).sum()
    mean_entropy = (entropy * weight).sum()
    total = policy_loss - beta * mean_entropy + hyper.value_coefficient * value_loss
    assert r.log_prob is not None
    log_ratio = torch.where(r.valid, log_prob.detach() - r.log_prob, 0).clamp(-20, 20)
    return total, {
        "loss": total,
        "policy_loss": policy_loss,
        "value_loss": value_loss,
        "entropy": mean_entropy,
        "explained_variance": compute_explained_variance(value[:T], target, r.valid),
        "approx_kl": (log_ratio.exp() - 1 - log_ratio).sum() / max(1, r.samples),
    }


def _compute_traces(hyper: Hyperparameters, rollout: Rollout, value: Array, log_prob: Array) -> Traced:
    """Run V-trace, and keep its TD errors as the priorities with which A3C replays relabelled rollouts."""
    trace = vtrace(rollout, value, log_prob, hyper.gamma, hyper.trace_lambda, hyper.rho_bar, hyper.c_bar)
    rollout.set_errors(trace.delta)
    return trace
