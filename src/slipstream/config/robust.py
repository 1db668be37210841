"""The option `robust`: its spellings, and the limits of its ranges."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress

from slipstream.config.values import Json, read_truth
from slipstream.errors import ConfigError, abbreviate_value, unknown
from slipstream.verdict.perturbations import ARGUMENTS, KINDS, USUAL_RANGES, split_name

MAX_DELAY = 1_000
MAX_PERTURBATIONS = 32
EXAMPLE = "{'delay': (0, 2), 'gain': (0.8, 1.25), 'env_kwargs': {'mass': (0.9, 1.2)}}"
ALLOWED = {
    "delay": f"whole numbers of steps from 0 to {MAX_DELAY:,}",
    "lag": "numbers from 0 to below 1",
    "gain": "positive factors",
    "noise": "standard deviations, which are not negative",
}
IN_OWN_UNITS = "a number is a fraction of at most 1; a size in your own units names its target, as in {}"
TARGETS = {"offset": "{'action_0': 5}", "noise": "{'obs_2': 5}", "bias": "{'obs_2': 5}"}


def normalize_robust(given: object, option: str = "robust") -> Json:
    """Return the range of each perturbation as a list, by its name.

    Raises:
        ConfigError: a name or a range is malformed.
    """
    if given is None or given is False:
        return {}
    if given is True:
        given = USUAL_RANGES
    if not isinstance(given, Mapping):
        raise ConfigError(f"{option}: {abbreviate_value(given)} is neither true nor a dictionary, such as {EXAMPLE}")
    ranges: Json = {}
    for name, sizes in _list_entries(given):
        kind, dot, target = name.partition(".")
        name = kind.lower() + dot + target
        _check_name(name, option)
        if name in ranges:
            raise ConfigError(f"{option}: {name} is given twice")
        ranges[name] = _parse_range(name, sizes, f"{option}.{name}")
    if len(ranges) > MAX_PERTURBATIONS:
        raise ConfigError(f"{option}: {len(ranges)} perturbations are more than the limit of {MAX_PERTURBATIONS}")
    return ranges


def _list_entries(given: Mapping[object, object]) -> Iterator[tuple[str, object]]:
    for kind, sizes in given.items():
        if isinstance(sizes, Mapping):
            yield from ((f"{kind}.{target}", each) for target, each in sizes.items())
        else:
            yield str(kind), sizes


def _check_name(name: str, option: str) -> None:
    kind, target = split_name(name)
    if kind not in KINDS:
        raise ConfigError(f"{unknown(option, kind, KINDS)} An argument of the environment belongs into {ARGUMENTS}")
    if kind == ARGUMENTS and not target:
        raise ConfigError(f"{option}.{name}: needs the names of arguments, as in {EXAMPLE}")
    if kind == "delay" and target:
        raise ConfigError(f"{option}.{name}: a delay holds for all actuators; give one range")


def _parse_range(name: str, sizes: object, where: str) -> list[float]:
    kind, _ = split_name(name)
    ends = _read_ends(name, USUAL_RANGES.get(name) if read_truth(sizes) is True else sizes)
    if ends is None:
        single = "" if kind == ARGUMENTS else ", or the largest size"
        raise ConfigError(
            f"{where}: {abbreviate_value(sizes)} is not a range; give two finite numbers, the lower one first{single}"
        )
    low, high = ends
    is_allowed = {
        "delay": 0 <= low <= high <= MAX_DELAY and low % 1 == high % 1 == 0,
        "lag": 0 <= low <= high < 1,
        "gain": low > 0,
        "noise": low >= 0,
    }
    if not is_allowed.get(kind, True):
        raise ConfigError(f"{where}: {abbreviate_value(sizes)} is not allowed; give {ALLOWED[kind]}")
    if name in TARGETS and max(-low, high) > 1:
        raise ConfigError(f"{where}: {abbreviate_value(sizes)} is too large: {IN_OWN_UNITS.format(TARGETS[name])}")
    if kind == "delay":
        return [int(low), int(high)]
    return [low, high] if kind == ARGUMENTS else [float(low), float(high)]


def _read_ends(name: str, sizes: object) -> tuple[float, float] | None:
    """One number is the largest size, to both sides where there are two."""
    with suppress(TypeError, ValueError, ZeroDivisionError):
        given = sizes.split(":") if isinstance(sizes, str) else sizes
        numbers = [_read_number(each) for each in (given if _is_sequence(given) else [given])]  # type: ignore[attr-defined]
        low, high = _widen_size(name, numbers[0]) if len(numbers) == 1 else numbers
        if low <= high and math.isfinite(high - low):
            return low, high
    return None


def _is_sequence(value: object) -> bool:
    return isinstance(value, Sequence) or bool(getattr(value, "shape", ()))  # a NumPy array is no Sequence


def _read_number(number: object) -> float:
    """A whole number stays one, as an argument of the environment may need that."""
    if isinstance(number, bool):
        raise TypeError
    return int(str(number)) if str(number).strip().lstrip("+-").isdecimal() else float(number)  # type: ignore[arg-type]


def _widen_size(name: str, size: float) -> list[float]:
    kind, target = split_name(name)
    if kind == ARGUMENTS:
        raise ValueError
    if kind == "gain":
        return sorted([size, 1 / size])
    has_two_sides = kind == "offset" or (kind == "bias" and target)
    return [-abs(size), abs(size)] if has_two_sides else [0, size]
