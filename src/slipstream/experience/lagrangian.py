"""The PID Lagrangian of Stooke et al. 2020 (arXiv 2007.03964), without units and for many workers.

    reward = (r - sum_k s_k w_k c_k) / (1 + sum_k w_k),    w = W0 (exp(u) - 1),    u = max(0, KP e + I + KD de)

The error e is the recent excess of a metric over its target, relative to the limit and squashed into (-1, 1). s is the
standard deviation of the return over that of the metric. The exponential lets w span orders of magnitude.

The state consists of sums, which lie in the store beside the weights, and to which workers add in any order. So recent
means use forward decay (Cormode et al. 2009): an episode at step t has the weight t^p. Likewise dI = KI e dt / t.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

import numpy as np

from slipstream.config.values import METRICS_KEY, Json
from slipstream.errors import ConfigError
from slipstream.rollout import Array
from slipstream.verdict.metrics import TRAINING_ERRORS, Constraint

Gains = tuple[float, float, float]  # KP, KI, KD
GRADUAL_GAINS = 2.0, 4.0, 2.0  # for a policy that follows the multipliers with a lag
IMMEDIATE_GAINS = 0.3, 4.0, 0.0  # for one that follows them almost at once, and would oscillate
W0 = 0.03
FIRST_INTEGRAL = 2.3  # a policy that first learns without a penalty saturates its actions
MAX_CONTROL = 8.0  # w is then about 90
RECENT_POWER, EARLIER_POWER = 24, 8
TIME_UNIT = 1e5  # steps; it keeps the powers within float64
MIN_START_STEPS, START_BATCHES = 10_000, 16  # the time at which a run begins, so that the first changes are gradual
REPLAY_START_STEPS = 4_000  # with a replay buffer a policy learns from fewer steps
STEPS, EPISODES, LENGTH, RETURN, RETURN_SQUARE, RECENT, EARLIER = range(7)  # sums over the run
HEAD = 8  # an even size tells the store that these are plain sums
EXCESS, SQUARE, RECENT_EXCESS, RECENT_SQUARE, EARLIER_EXCESS, EARLIER_SQUARE, INTEGRAL = range(7)  # of each constraint
FIELDS = 8


def count_lagrangian_sums(constraints: int) -> int:
    """Count the float64 of the state."""
    return HEAD + FIELDS * constraints if constraints else 0


def describe_outcome(constraints: Sequence[Constraint], total: float, length: int, info: Json) -> list[float]:
    """Return what `Lagrangian.gather` takes of an episode, from its last `info`."""
    values = info.get(METRICS_KEY, {})
    return [total, length, *(each.metric.read_value(values) for each in constraints)]


class Lagrangian:
    """One process's view of the multipliers.

    Attributes:
        weights: of the reward and of each cost, in the reward that is learned from. They change in place.
        multipliers: by the name of the metric, in units of return for each of its own.
    """

    def __init__(
        self,
        constraints: Sequence[Constraint],
        batch_steps: int,
        gains: Gains = GRADUAL_GAINS,
        has_replay: bool = False,
    ) -> None:
        """`batch_steps` are those that all workers make with one state."""
        for each in constraints:
            if math.isnan(each.limit):
                raise ConfigError(f"constraints.{each.metric.name}: only train measures a controller; give a number")
        self.constraints = constraints
        self.gains = gains
        self.size = count_lagrangian_sums(len(constraints))
        self.start = max(REPLAY_START_STEPS if has_replay else MIN_START_STEPS, START_BATCHES * batch_steps)
        self.weights = np.zeros(1 + len(constraints), np.float32)
        self.multipliers: dict[str, float] = {}
        self.use(np.zeros(self.size))

    def use(self, sums: Array) -> None:
        """Compute the multipliers of a state."""
        state: list[float] = sums[: self.size].tolist()
        self.time = self.start + state[STEPS]
        self.rates = [0.0] * len(self.constraints)  # of the integrals
        shares = 1.0
        weights = [1.0, *self.rates]
        for index, constraint in enumerate(self.constraints):
            own = state[HEAD + FIELDS * index :]
            if not own[SQUARE]:
                continue
            excess_scale = math.sqrt(own[SQUARE] / state[EPISODES])
            errors = _measure_errors(constraint, state, own, excess_scale)
            share, self.rates[index] = _control_share(self.gains, FIRST_INTEGRAL + own[INTEGRAL], *errors)
            cost_scale = max(_compute_deviation(own[EXCESS], own[SQUARE], state[EPISODES]), 0.1 * excess_scale)
            multiplier = share * _measure_return_scale(state) / cost_scale
            self.multipliers[constraint.metric.name] = multiplier
            if constraint.metric.reduction in ("mean", "within"):
                multiplier *= state[EPISODES] / state[LENGTH]
            weights[1 + index] = -constraint.sign * multiplier
            shares += share
        self.weights[:] = [weight / shares for weight in weights]

    def gather(self, steps: int, outcomes: Sequence[Sequence[float]]) -> Array:
        """Return what so many steps add to the state, with the episodes that have ended in them."""
        sums = [0.0] * self.size
        sums[STEPS] = steps
        recent = (self.time / TIME_UNIT) ** RECENT_POWER
        earlier = (self.time / TIME_UNIT) ** EARLIER_POWER
        for total, length, *values in outcomes:
            if not math.isfinite(total + sum(values)):
                continue
            terms = [0.0, 1.0, length, total, total * total, recent, earlier, 0.0]
            for constraint, value in zip(self.constraints, values, strict=True):
                excess = constraint.sign * (value - constraint.limit)
                square = excess * excess
                terms += [excess, square, recent * excess, recent * square, earlier * excess, earlier * square, 0, 0]
            sums = [old + new for old, new in zip(sums, terms, strict=True)]
        sums[HEAD + INTEGRAL :: FIELDS] = [rate * steps / self.time for rate in self.rates]
        return np.array(sums)


def penalize_rewards(rewards: Array, costs: Array, weights: Array) -> Array:
    """Combine rewards `[...]` and costs `[..., constraints]`. A matrix product has other bits on another CPU."""
    return np.asarray(weights[0] * rewards + (weights[1:] * costs).sum(-1))


def _compute_deviation(total: float, squares: float, weight: float) -> float:
    return math.sqrt(max(0.0, squares / weight - (total / weight) ** 2))


def _measure_return_scale(state: list[float]) -> float:
    mean = state[RETURN] / state[EPISODES]
    deviation = _compute_deviation(state[RETURN], state[RETURN_SQUARE], state[EPISODES])
    return max(deviation, 1e-3 * abs(mean)) or 1.0


def _measure_errors(constraint: Constraint, state: list[float], own: list[float], scale: float) -> tuple[float, float]:
    """Return the recent error and an earlier one. `scale` is the run's root mean square excess."""
    excess = own[RECENT_EXCESS] / state[RECENT]
    earlier = own[EARLIER_EXCESS] / state[EARLIER]
    deviation = min(
        _compute_deviation(own[RECENT_EXCESS], own[RECENT_SQUARE], state[RECENT]),
        _compute_deviation(own[EARLIER_EXCESS], own[EARLIER_SQUARE], state[EARLIER]),
    )
    margin = constraint.compute_margin(deviation, TRAINING_ERRORS)
    unit = min(scale, max(abs(constraint.limit), 2 * deviation) or scale)
    return _squash((excess + margin) / unit), _squash((earlier + margin) / unit)


def _control_share(gains: Gains, integral: float, error: float, earlier: float) -> tuple[float, float]:
    """Return w, and the rate of the integral, which stays between 0 and `MAX_CONTROL`."""
    kp, ki, kd = gains
    control = _clip(kp * error + integral + kd * (error - earlier), 0.0, MAX_CONTROL)
    return W0 * math.expm1(control), ki * _clip(error, -integral, MAX_CONTROL - integral)


def _squash(value: float) -> float:
    return value / (1 + abs(value))


def _clip(value: float, low: float, high: float) -> float:
    return min(max(value, low), high)
