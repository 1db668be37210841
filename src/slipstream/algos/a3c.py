"""A3C: advantage actor-critic with many actor-learners (Mnih et al. 2016, arXiv 1602.01783).

With the rule `sync` it is A2C. The supervising process reads only `Hyperparameters`; torch is imported
where the loss is computed, so that process starts without it.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal

from slipstream.algos import impala, tensor_loss
from slipstream.config.declarations import check_declared_ranges, option, requires
from slipstream.config.options import HAS_EPSILON, HAS_REPLAYS, HAS_SCHEDULES, USES_RMSPROP
from slipstream.config.ranges import AT_LEAST_ONE, FRACTION, NOT_NEGATIVE, Range
from slipstream.errors import ConfigError
from slipstream.returns import gae, normalized, vtrace
from slipstream.rollout import Array, Rollout
from slipstream.schedule import Shape, scheduled
from slipstream.twins import compiled_twin

if TYPE_CHECKING:
    from torch import Tensor

    from slipstream.nets.policy import Policy
    from slipstream.nets.tensors import RolloutTensors, Terms

DEFAULTS_OF = "a3c"
BONUS = TURNS = True  # see `advantages`
HAS_POLICY_LAG = requires("run.has_policy_lag", "no other worker changes the weights during a rollout")
STORED_ROLLOUTS = Range(1, 10_000, "is not between 1 and 10,000")
SEARCH = {  # search space: (low, high), or a list of choices
    "learning_rate": (1e-4, 1e-2),
    "rollout_steps": [8, 16, 32, 64],
    "gamma": [0.95, 0.98, 0.99, 0.995, 0.999],
    "gae_lambda": [0.9, 0.95, 1.0],
    "entropy": (1e-5, 0.03),
    "value_coefficient": (0.2, 1.0),
    "max_gradient_norm": (0.3, 5.0),
}


@dataclass(frozen=True)
class Hyperparameters:
    """Hyperparameters of A3C."""

    rollout_steps: int = option(16, AT_LEAST_ONE)
    """Steps of each environment in a rollout."""
    gamma: float = option(0.99, FRACTION)
    """Discount factor."""
    gae_lambda: float = option(1.0, FRACTION)
    """Lambda of generalized advantage estimation (GAE); 1 gives n-step returns."""
    optimizer: Literal["adam", "muon", "rmsprop", "sgd"] = option("adam", fixed=True)
    """The optimizer; all workers share its state."""
    learning_rate: float = option(7e-4, NOT_NEGATIVE)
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
    normalize_advantages: bool = False
    """Standardize the advantages."""
    hindsight: int = option(0, NOT_NEGATIVE)
    """Number of HER-relabelled copies that are added to each rollout."""
    fresh_gradients: bool = option(False, acts_if=(HAS_POLICY_LAG,))
    """A worker pulls the newest weights again before it computes a rollout's gradient, and V-trace corrects for the
    older policy that has acted. That removes most of the staleness."""
    replays: int = option(0, NOT_NEGATIVE)
    """Gradients that a worker computes from its stored rollouts after each fresh one, at the newest weights and
    corrected by V-trace. `replay.kind` samples the trajectories, by default by TD error and by age."""
    replay_rollouts: int = option(8, STORED_ROLLOUTS, acts_if=(HAS_REPLAYS,))
    """The latest rollouts that each worker stores for `replays`."""

    def check(self) -> None:
        """Raise ConfigError where a value is out of range."""
        check_declared_ranges(self, "algo.")
        if self.hindsight and self.normalize_advantages:
            raise ConfigError("algo.normalize_advantages: True is incompatible with algo.hindsight")

    @property
    def is_off_policy(self) -> bool:
        """Whether a gradient may be computed with other weights than those that have acted."""
        return self.fresh_gradients or self.replays > 0

    def corrected(self) -> impala.Hyperparameters:
        """The targets for off-policy rollouts: V-trace, which equals the on-policy targets without policy lag."""
        same = ("gamma", "entropy", "entropy_schedule", "schedule_steps", "value_coefficient")
        return impala.Hyperparameters(trace_lambda=self.gae_lambda, **{name: getattr(self, name) for name in same})


@compiled_twin("algos/compiled/policy_gradient.py:differentiate_a3c")
@tensor_loss
def loss(
    hyper: Hyperparameters, policy: Policy, rollout: RolloutTensors, steps: int, horizon: int
) -> tuple[Tensor, Terms]:
    """Compute the loss of one rollout, and its terms for the metrics.

    -log pi(a|s) A - beta H(pi) + c_v (R - V)^2 / 2, the mean over valid rows (Mnih et al. 2016, alg. S3,
    with A and R by GAE, or by V-trace where an older policy has acted).

    Args:
        hyper: hyperparameters.
        policy: the network, holding the weights that have acted, or newer ones if it `is_off_policy`.
        rollout: `[T, B, ...]`.
        steps: global environment steps, for the entropy schedule.
        horizon: steps at which schedules end.
    """

    from slipstream.nets.heads import log_prob_and_entropy
    from slipstream.nets.tensors import compute_explained_variance

    if hyper.hindsight:
        return impala.loss(hyper.corrected(), policy, rollout, steps, horizon)
    r, T = rollout, len(rollout.action)
    (params, value), _ = policy(r.observations(), r.state, r.starts, carry=False)
    log_prob, entropy = log_prob_and_entropy(policy.head, params[:T], r.action, r.mask)
    advantage, target = r.estimate(
        lambda whole, values, own: advantages(hyper, whole, values, policy.networks(whole.obs), own), value, log_prob
    )
    weight = r.valid / max(1, r.samples) * (1 if r.weight is None else r.weight)
    beta = scheduled(hyper.entropy, hyper.entropy_schedule, steps, hyper.schedule_steps or horizon)

    policy_loss = -(log_prob * advantage * weight).sum()
    value_loss = 0.5 * ((target - value[:T]).square() * weight).sum()
    mean_entropy = (entropy * weight).sum()
    total = policy_loss - beta * mean_entropy + hyper.value_coefficient * value_loss
    return total, {
        "loss": total,
        "policy_loss": policy_loss,
        "value_loss": value_loss,
        "entropy": mean_entropy,
        "explained_variance": compute_explained_variance(value[:T], target, r.valid),
    }


def advantages(
    hyper: Hyperparameters,
    rollout: Rollout,
    predicted: Array,
    networks: Sequence[Any] = (slice(None),),
    log_prob: Array | None = None,
) -> tuple[Array, Array]:
    """Advantages A and returns R, both `[T, B]`, from values `[T+1, B]`; `networks` gives each network's columns.

    `log_prob` are those of the actions under the weights that learn. With policy lag, R is V-trace's v and A = v - V,
    which is GAE where the two policies agree.
    """
    r = rollout
    if log_prob is not None and hyper.is_off_policy and r.log_prob is not None:
        trace = vtrace(r, predicted, log_prob, hyper.gamma, hyper.gae_lambda)
        advantage = trace.change
        if hyper.replays:
            r.set_errors(trace.delta)
    else:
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
    target = advantage + predicted[:-1]
    if r.bonus is not None:
        advantage = advantage + r.bonus
    if hyper.normalize_advantages and r.samples > 1:
        advantage = normalized(advantage, r.valid, networks)
    return advantage, target
