"""The ways in which a real plant may differ from its simulator, and their names in words.

A perturbation has a name: its kind, as `noise`, or its kind and its target, as `noise.obs_2` or `env_kwargs.mass`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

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
RELATIVE = ("offset", "noise", "bias")  # without a target, their sizes are fractions


@dataclass(frozen=True)
class Stress:
    """One perturbation of one size. Without a name it is the unchanged plant."""

    name: str = ""
    size: float = 0.0

    def to_ranges(self) -> Ranges:
        """Return the ranges from which only this size is drawn."""
        return {self.name: (self.size, self.size)} if self.name else {}

    def __str__(self) -> str:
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
    return any(split_name(stress.name)[0] in OF_SENSORS for stress in stresses)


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


def list_middles(ranges: Ranges) -> list[Stress]:
    """List the middle of each range in which neither an end nor the unchanged plant stands for it."""
    middles = []
    for name, (low, high) in ranges.items():
        neutral = get_neutral_size(name)
        is_whole = isinstance(low, int) and isinstance(high, int)
        middle = (low + high) // 2 if is_whole else (low + high) / 2
        if low < middle and (neutral is None or not low < neutral < high):
            middles.append(Stress(name, middle))
    return middles


def list_stresses(robust: Ranges, is_wanted: bool, has_limits: bool = False) -> list[Stress]:
    """List the stresses of a verdict with the options `robust` and `stress`, whatever its spaces and its players.

    A cost may peak within a range, as at a resonance, so limits are also tested in its middle.
    """
    if not robust:
        return list_ends(USUAL_RANGES) if is_wanted else []
    middles = list_middles(robust) if has_limits else []
    return [UNCHANGED, *list_ends(robust), *middles]


def is_asked(stress: Stress, robust: Ranges, is_wanted: bool) -> bool:
    """Tell whether a verdict answers for a stress: one that it plays, or any within the ranges of `robust`."""
    if stress.name in robust:
        low, high = robust[stress.name]
        return low <= stress.size <= high
    return stress in list_stresses(robust, is_wanted)
