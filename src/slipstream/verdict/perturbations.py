"""The ways in which a real plant may differ from its simulator, and their names in words.

A perturbation has a name: its kind, as `noise`, or its kind and its target, as `noise.obs_2` or `env_kwargs.mass`.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

Ranges = Mapping[str, Sequence[float]]  # the lowest and the highest size of each perturbation
ARGUMENTS = "env_kwargs"
OF_ACTUATORS = ("delay", "lag", "gain", "offset")
OF_SENSORS = ("noise", "bias")
KINDS = (*OF_ACTUATORS, *OF_SENSORS, ARGUMENTS)
# Those of `robust=True`, whose ends are the stress test. The ones that most often take a win away come first.
USUAL_RANGES: Ranges = {
    "delay": (0, 1),
    "offset": (-0.02, 0.02),
    "gain": (0.8, 1.25),
    "lag": (0.0, 0.5),
    "noise": (0.0, 0.02),
}
NOUNS = {
    "lag": "an actuator lag",
    "gain": "an actuator gain",
    "offset": "an actuator offset",
    "noise": "sensor noise",
    "bias": "a sensor bias",
}
COMBINATION = "combination"  # the name of a stress that has parts
FEW_SCENARIOS = 24  # a shorter list draws too few sizes to show where a cost peaks
MAX_DIVISIONS = 8  # of all ranges together, at whose points such a list is played
SUSPECTS = 3  # of each limit; see `list_suspects`
RELATIVE = ("offset", "noise", "bias")  # without a target, their sizes are fractions


@dataclass(frozen=True)
class Stress:
    """One perturbation of one size, or the combination of several `parts`. Without a name it is the unchanged plant."""

    name: str = ""
    size: float = 0.0
    parts: tuple[Stress, ...] = field(default=(), repr=False)

    @classmethod
    def combine(cls, sizes: Mapping[str, float]) -> Stress:
        """Return the stress that has all of these sizes at once."""
        parts = tuple(cls(name, size) for name, size in sizes.items() if size != get_neutral_size(name))
        if len(parts) > 1:
            return cls(COMBINATION, parts=parts)
        return parts[0] if parts else cls()

    def to_ranges(self) -> Ranges:
        """Return the ranges from which only this size is drawn."""
        return {each.name: (each.size, each.size) for each in self.parts or [self] if each.name}

    def __str__(self) -> str:
        if self.parts:
            return "with " + ", ".join(str(each).removeprefix("with ") for each in self.parts) + " together"
        kind, target = split_name(self.name)
        if not kind:
            return "on the unchanged plant"
        if kind == ARGUMENTS:
            return f"with {target}={self.size:.4g}"
        if kind == "delay":
            return "with one step of delay" if self.size == 1 else f"with {self.size:g} steps of delay"
        return f"with {NOUNS[kind]} of {format_size(self.name, self.size)}" + (f" on {target}" if target else "")


UNCHANGED = Stress()


def split_name(name: str) -> tuple[str, str]:
    """Return a perturbation's kind, and its target if it has one."""
    kind, _, target = name.partition(".")
    return kind, target


def meets_sensors(stresses: Iterable[Stress]) -> bool:
    """Tell whether one of these perturbs the observations."""
    return any(split_name(name)[0] in OF_SENSORS for stress in stresses for name in stress.to_ranges())


def draws_arguments(names: Iterable[str]) -> bool:
    """Tell whether one of these perturbations constructs the environment with another argument."""
    return any(split_name(name)[0] == ARGUMENTS for name in names)


def get_neutral_size(name: str) -> float | None:
    """Return the size that changes nothing; that of an argument is not known here."""
    kind, _ = split_name(name)
    return {"gain": 1.0, ARGUMENTS: None}.get(kind, 0.0)


def format_size(name: str, size: float) -> str:
    """Give a size as a percentage if it is relative."""
    sign = "+" if split_name(name)[0] == "offset" and size > 0 else ""
    return f"{sign}{100 * size:.3g} %" if name in RELATIVE else f"{sign}{size:.4g}"


def format_range(name: str, low: float, high: float) -> str:
    """Give two sizes, or one if they are equal."""
    return " to ".join(dict.fromkeys(format_size(name, size) for size in (low, high)))


def describe_ranges(ranges: Ranges) -> str:
    """Name each perturbation with its range."""
    return ", ".join(
        f"{name.removeprefix(f'{ARGUMENTS}.')} {format_range(name, *ends)}" for name, ends in ranges.items()
    )


def list_ends(ranges: Ranges) -> list[Stress]:
    """List the ends of the ranges that change the plant."""
    ends = (Stress(name, size) for name, sizes in ranges.items() for size in sizes if size != get_neutral_size(name))
    return list(dict.fromkeys(ends))


def list_inner_points(ranges: Ranges, divisions: int) -> list[Stress]:
    """List the points that divide each range evenly, unless an end or the unchanged plant stands for them."""
    points = []
    for name, (low, high) in ranges.items():
        neutral = get_neutral_size(name)
        if divisions == 2 and neutral is not None and low < neutral < high:
            continue
        sizes = [low + (high - low) * index / divisions for index in range(1, divisions)]
        if isinstance(low, int) and isinstance(high, int):
            sizes = list(map(math.floor, sizes))
        points += [Stress(name, size) for size in sizes if low < size and size != neutral]
    return list(dict.fromkeys(points))


def list_stresses(robust: Ranges, is_wanted: bool, has_limits: bool = False, listed: int = 0) -> list[Stress]:
    """List the stresses of a verdict with the options `robust` and `stress`, whatever its spaces and its players.

    A cost may peak within a range, as at a resonance, so limits are also tested there. `listed` is as in `Checks`.
    """
    if not robust:
        return list_ends(USUAL_RANGES) if is_wanted else []
    divisions = max(2, MAX_DIVISIONS // len(robust)) if 0 < listed < FEW_SCENARIOS else 2
    inner = list_inner_points(robust, divisions) if has_limits else []
    return [UNCHANGED, *list_ends(robust), *inner]


def is_asked(stress: Stress, robust: Ranges, is_wanted: bool) -> bool:
    """Tell whether a verdict answers for a stress: one that it plays, or any within the ranges of `robust`."""
    if stress.parts:
        return all(is_asked(each, robust, is_wanted) for each in stress.parts)
    if stress.name in robust:
        low, high = robust[stress.name]
        return low <= stress.size <= high
    return stress in list_stresses(robust, is_wanted)
