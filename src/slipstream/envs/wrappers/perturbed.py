"""The wrapper between a whole policy and its plant, which perturbs the actuators and the sensors.

    d_t = u_(t - delay),   p_t = lag p_(t-1) + (1 - lag) d_t,   executed = centre + gain (p_t - centre) + offset
    observed = true + bias + noise N(0, 1)

Each actuator has its own lag, gain and offset. Before an episode, u and p equal its first action. The seed of
`reset` decides the sizes and the noise, so all players meet the same ones, and a replay repeats them.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
from gymnasium import spaces

from slipstream.config.run import Run
from slipstream.config.values import Json
from slipstream.envs.columns import name_columns, split_leaves
from slipstream.envs.core.costs import move_cost_to_info
from slipstream.envs.core.spaces import Space, list_leaf_paths, nest_values
from slipstream.envs.plant_scales import PlantScales, count_actuators, list_measured_paths
from slipstream.envs.wrappers.delegate import Delegate, Reset, Stepped
from slipstream.errors import ConfigError, format_one_line, unknown
from slipstream.rollout import Array
from slipstream.verdict.perturbations import (
    ARGUMENTS,
    OF_ACTUATORS,
    OF_SENSORS,
    Ranges,
    Stress,
    get_neutral_size,
    split_name,
)

Sizes = dict[str, float]  # of one episode, by the names of the perturbations
PRIMES = [n for n in range(2, 132) if all(n % factor for factor in range(2, n))]
STRIDES = [(math.sqrt(5) - 1) / 2, *(math.sqrt(prime) % 1 for prime in PRIMES if prime != 5)]
UNCHANGED_FRACTION = 1 / 3
UNCHANGED_STRIDE = 0.324717957244746  # a cubic irrational, so that it is independent of the other strides
NOISE_STREAM = 2**31 + 142  # keeps the noise apart from what the environment draws with the same seed
ACTUATOR_STREAM = 2**31 + 143
OWN_ERRORS = ("lag", "gain", "offset")  # of each actuator


def includes_unchanged_plant(run: Run) -> bool:
    """Tell whether some episodes of training and validation have no perturbation.

    They would falsify the means that constraints limit, and a range without the unchanged plant excludes it.
    """
    if run.constraints or not run.robust:
        return False
    for name, (low, high) in run.robust.items():
        neutral = get_neutral_size(name)
        if neutral is not None and not low <= neutral <= high:
            return False
    return True


def is_unchanged_seed(seed: int) -> bool:
    """Tell whether an episode has no perturbation, where a `Perturber` includes the unchanged plant."""
    return seed * UNCHANGED_STRIDE % 1 < UNCHANGED_FRACTION


class Perturber:
    """Draws the sizes for the environments of one batch. A stress test changes them between its episodes.

    Attributes:
        includes_unchanged: some episodes are of the unchanged plant, which draws from all ranges at once never give.
        opposite: under a stress, the size that some of the actuators have instead.
    """

    def __init__(self, ranges: Ranges, scales: Sequence[float], includes_unchanged: bool = False) -> None:
        """`scales` are those of `PlantScales.to_numbers`."""
        self.ranges = ranges
        self.scales = scales
        self.includes_unchanged = includes_unchanged
        self.opposite: float | None = None

    def apply_stress(self, stress: Stress, bounds: Ranges) -> None:
        """Draw only this stress from now on. No actuator's size leaves the `bounds` of the whole test."""
        self.ranges = stress.to_ranges()
        self.opposite = None
        if stress.name in OWN_ERRORS:
            opposite = 1 / stress.size if stress.name == "gain" else -stress.size * (stress.name == "offset")
            low, high = bounds.get(stress.name, (opposite, opposite))
            self.opposite = min(high, max(low, opposite))

    def draw_sizes(self, seed: int) -> Sizes:
        """Take point `seed` of a Kronecker sequence, so that consecutive seeds are spread evenly over all ranges."""
        if self.includes_unchanged and is_unchanged_seed(seed):
            return {}
        pairs = zip(sorted(self.ranges), STRIDES, strict=False)
        return {name: _interpolate(name, seed * stride % 1, *self.ranges[name]) for name, stride in pairs}

    def draw_actuator_sizes(self, sizes: Sizes, seed: int, count: int) -> dict[str, Array]:
        """Give each actuator its own size of the perturbations without a target, or differences would cancel them.

        One actuator has the size of the episode. Under a stress all have it, or else some others have the opposite.
        """
        drawn = {name: np.full(count, sizes[name], np.float64) for name in OWN_ERRORS if name in sizes}
        if count == 1:
            return drawn
        rng = np.random.default_rng([ACTUATOR_STREAM, seed])
        for name, own in drawn.items():
            others = rng.permutation(count)[1:]
            if self.opposite is None:
                own[others] = [_interpolate(name, rng.random(), *self.ranges[name]) for _ in others]
            elif rng.random() < 0.5:
                own[others[: rng.integers(1, count)]] = self.opposite
        return drawn

    def draw_arguments(self, seed: int) -> Json:
        """Return the arguments of the environment's constructor that are perturbed."""
        sizes = self.draw_sizes(seed)
        return {split_name(name)[1]: size for name, size in sizes.items() if split_name(name)[0] == ARGUMENTS}

    def wrap(self, env: Any) -> Perturbed:
        """Wrap one environment; raises ConfigError if a perturbation does not suit its spaces."""
        return Perturbed(env, self)


def _interpolate(name: str, fraction: float, low: float, high: float) -> float:
    if low == high:
        return low
    if isinstance(low, int) and isinstance(high, int):
        return low + int(fraction * (high - low + 1))
    if split_name(name)[0] == "gain":
        return float(low * (high / low) ** fraction)
    return low + fraction * (high - low)


def name_features(observations: Space) -> list[str]:
    """Name the features that `PlantScales.deviations` are of."""
    paths = list_measured_paths(observations)
    leaves = [(path, leaf) for path, leaf in list_leaf_paths(observations) if path in paths]
    return [name for path, leaf in leaves for name in name_columns("_".join(map(str, ("obs", *path))), leaf)]


def check_perturbations(names: Sequence[str], observations: Space, actions: Space, option: str = "robust") -> None:
    """Raise ConfigError for a perturbation that these spaces have no place for."""
    for name in names:
        kind, target = split_name(name)
        if kind in OF_ACTUATORS and not count_actuators(actions):
            raise ConfigError(
                f"{option}.{name}: needs continuous actions in one Box, and these are {format_one_line(actions)}; "
                f"noise, bias and {ARGUMENTS} take any actions"
            )
        if kind in OF_SENSORS and not list_measured_paths(observations):
            raise ConfigError(f"{option}.{name}: the observations have no Box of real numbers")
        columns = name_columns("action", actions) if kind in OF_ACTUATORS else name_features(observations)
        if target and kind != ARGUMENTS and not _select_columns(columns, target).any():
            raise unknown(f"{option}.{kind}", target, columns)


def _select_columns(columns: Sequence[str], target: str) -> Array:
    """A target is a column's name, its index, or the key of an entry."""

    def is_meant(column: str) -> bool:
        names = column, column.partition("_")[2]
        return any(name == target or name.rstrip("0123456789") == f"{target}_" for name in names)

    return np.array([is_meant(column) for column in columns], bool)


def _gather_sizes(
    sizes: Mapping[str, float | Array], kind: str, columns: Sequence[str], units: Array | float, neutral: float = 0.0
) -> Array:
    """Return the size for each column. One with a target is in the user's units, and replaces the general one."""
    gathered = np.full(len(columns), sizes.get(kind, neutral), np.float64) * units
    for name, size in sizes.items():
        own_kind, target = split_name(name)
        if own_kind == kind and target:
            gathered[_select_columns(columns, target)] = size
    return gathered


class _Actuators:
    """Those of one episode."""

    def __init__(self, space: spaces.Box, sizes: Mapping[str, float | Array], scales: PlantScales) -> None:
        columns = name_columns("action", space)
        self.space = space
        self.lag = _gather_sizes(sizes, "lag", columns, 1.0).reshape(space.shape)
        self.gain = _gather_sizes(sizes, "gain", columns, 1.0, neutral=1.0).reshape(space.shape)
        offset = _gather_sizes(sizes, "offset", columns, scales.ranges)
        self.shift = (offset + (1 - self.gain.ravel()) * scales.centres).reshape(space.shape)
        self.commands: deque[Array] = deque(maxlen=int(sizes.get("delay", 0)) + 1)
        self.position: Array | None = None
        self.has_changed = False

    def execute(self, action: object) -> Array:
        self.commands.append(np.array(action, np.float64).reshape(self.space.shape))
        delayed = self.commands[0]
        self.position = delayed if self.position is None else delayed + self.lag * (self.position - delayed)
        executed = self.gain * self.position + self.shift
        executed = np.asarray(np.minimum(np.maximum(executed, self.space.low), self.space.high), self.space.dtype)
        self.has_changed = self.has_changed or not np.array_equal(executed, self.commands[-1].astype(executed.dtype))
        return executed


class _Sensors:
    """Those of one episode. A relative bias has a random sign in each feature, or differences would cancel it."""

    def __init__(self, space: Space, columns: Sequence[str], sizes: Sizes, scales: PlantScales, seed: int) -> None:
        self.space = space
        self.rng = np.random.default_rng([NOISE_STREAM, seed])
        signs = self.rng.choice([-1.0, 1.0], len(columns))
        self.bias = _gather_sizes(sizes, "bias", columns, signs * scales.deviations)
        self.noise = _gather_sizes(sizes, "noise", columns, scales.deviations)
        paths = list_measured_paths(space)
        self.is_measured = [path in paths for path, _ in list_leaf_paths(space)]
        self.has_changed = False

    def measure(self, obs: object) -> object:
        errors = self.bias + self.noise * self.rng.standard_normal(len(self.noise))
        if isinstance(self.space, spaces.Box):
            return self._measure_leaf(self.space, obs, errors)
        values = []
        for (leaf, value), is_measured in zip(split_leaves(self.space, obs), self.is_measured, strict=True):
            size = np.size(value) if is_measured else 0
            values.append(self._measure_leaf(leaf, value, errors[:size]) if is_measured else value)
            errors = errors[size:]
        return nest_values(self.space, iter(values))

    def _measure_leaf(self, leaf: Space, value: Any, errors: Array) -> Array:
        measured = _add_errors(leaf, value, errors)
        self.has_changed = self.has_changed or not np.array_equal(measured, value)
        return measured


def _add_errors(leaf: Any, value: object, errors: Array) -> Array:
    """Move no number beyond its bounds, or further beyond them."""
    true = np.asarray(value)
    errors = errors.reshape(true.shape)
    if true.ndim == 2:  # the padding of a table stays
        errors = errors * true.any(1, keepdims=True)
    moved = np.minimum(np.maximum(true + errors, np.minimum(leaf.low, true)), np.maximum(leaf.high, true))
    return np.asarray(moved, true.dtype if true.dtype.kind == "f" else leaf.dtype)


class Perturbed(Delegate):
    """An episode without a perturbation is exactly that of the plant."""

    def __init__(self, env: Any, perturber: Perturber) -> None:
        super().__init__(env)
        self._perturber = perturber
        self._scales = PlantScales.from_numbers(perturber.scales, env.action_space)
        self._features = name_features(env.observation_space)
        self._actuators: _Actuators | None = None
        self._sensors: _Sensors | None = None
        self.has_mixed_errors = False
        self.sizes: Sizes = {}
        if len(self._scales.deviations) != len(self._features):
            raise ConfigError("robust: its scales were measured for other spaces than this environment has")

    @property
    def is_unperturbed(self) -> bool:
        """Whether the errors of this episode have changed no action and no observation so far."""
        parts = [each for each in (self._actuators, self._sensors) if each is not None]
        return bool(parts) and not any(each.has_changed for each in parts)

    def reset(self, **arguments: Any) -> Reset:
        """Begin an episode with the sizes that its seed draws."""
        seed = int(arguments.get("seed") or 0)
        self.sizes = sizes = self._perturber.draw_sizes(seed)
        kinds = {split_name(name)[0] for name in sizes}
        result: Reset = self.env.reset(**arguments)
        self._actuators = None
        self._sensors = None
        self.has_mixed_errors = False
        if kinds.intersection(OF_ACTUATORS):
            own = self._perturber.draw_actuator_sizes(sizes, seed, count_actuators(self.env.action_space))
            self.has_mixed_errors = self._perturber.opposite is not None and any(map(np.ptp, own.values()))
            self._actuators = _Actuators(self.env.action_space, sizes | own, self._scales)
        if not kinds.intersection(OF_SENSORS):
            return result
        self._sensors = _Sensors(self.env.observation_space, self._features, sizes, self._scales, seed)
        return self._sensors.measure(result[0]), result[1]

    def step(self, action: object) -> Stepped:
        """Execute what the actuators make of the action, and return what the sensors measure."""
        result: Stepped = self.env.step(action if self._actuators is None else self._actuators.execute(action))
        if self._sensors is None:
            return result
        obs, reward, terminated, truncated, info = move_cost_to_info(result)
        return self._sensors.measure(obs), reward, terminated, truncated, info
