"""Where a search looks: a range or a list of values for each option, as algorithms state them and users write them."""

from __future__ import annotations

import json
import math
import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from slipstream.config.checks import check_resumed
from slipstream.config.files import run_from_dict, run_to_dict
from slipstream.config.registry import find_algorithm
from slipstream.config.run import Run
from slipstream.config.values import flat, nested
from slipstream.errors import ConfigError

if TYPE_CHECKING:
    import optuna
    from numpy.random import Generator

FORM = "a range such as 1e-5..1e-2, or a list of values"
ANEW = 0.05  # chance that a perturbed value is any
WIDE = 10  # times the lowest: from there on sizes count, not differences


@dataclass(frozen=True)
class Range:
    """Any number from `low` to `high`, whole if both are."""

    low: float
    high: float

    @property
    def whole(self) -> bool:
        """Whether it is of whole numbers."""
        return isinstance(self.low, int) and isinstance(self.high, int)

    @property
    def log(self) -> bool:
        """Whether sizes count, not differences."""
        return self.low > 0 and self.high >= WIDE * self.low

    def with_value(self, value: Any) -> Range:
        """Wide enough for a value, too; but 0, which has no size, is as good as the lowest."""
        if not isinstance(value, int | float) or (self.log and value <= 0):
            return self
        return Range(min(self.low, value), max(self.high, value))

    def nearest(self, value: Any) -> Any:
        """Of this range, as Optuna keeps it."""
        return min(max(value, self.low), self.high)

    def draw(self, rng: Generator) -> Any:
        """Any of them."""
        if self.log:
            return self._kept(math.exp(rng.uniform(math.log(self.low), math.log(self.high))))
        return self._kept(rng.uniform(self.low, self.high))

    def perturbed(self, value: Any, rng: Generator) -> Any:
        """One that is a fifth larger or smaller, or now and then any."""
        if rng.random() < ANEW:
            return self.draw(rng)
        return self._kept(value * (1.2 if rng.random() < 0.5 else 0.8))

    def _kept(self, value: float) -> Any:
        value = min(max(value, self.low), self.high)
        return round(value) if self.whole else float(value)

    def suggest(self, trial: optuna.Trial, name: str) -> Any:
        """One of them for a trial."""
        if self.whole:
            return trial.suggest_int(name, int(self.low), int(self.high), log=self.log)
        return trial.suggest_float(name, self.low, self.high, log=self.log)


@dataclass(frozen=True)
class Choice:
    """One of some values."""

    values: tuple[Any, ...]

    def with_value(self, value: Any) -> Choice:
        """With a value among them."""
        return self if value in self.values else Choice((*self.values, value))

    def nearest(self, value: Any) -> Any:
        """Of these, as Optuna keeps it."""
        return json.dumps(value if value in self.values else self.values[0])

    def draw(self, rng: Generator) -> Any:
        """Any of them."""
        return self.values[int(rng.integers(len(self.values)))]

    def perturbed(self, value: Any, rng: Generator) -> Any:
        """The same or one beside it, or now and then any."""
        if rng.random() < ANEW or value not in self.values:
            return self.draw(rng)
        at = self.values.index(value) + int(rng.integers(-1, 2))
        return self.values[min(max(at, 0), len(self.values) - 1)]

    def suggest(self, trial: optuna.Trial, name: str) -> Any:
        """One of them for a trial."""
        return json.loads(str(trial.suggest_categorical(name, [json.dumps(v) for v in self.values])))


def ranges_of(run: Run, provided: dict[str, Any], widen: bool = True) -> dict[str, Range | Choice]:
    """What is searched, by the dotted names of options: what users give, else what the algorithm states.

    With `widen` the algorithm's are made wide enough for what the run has now, which is the first to be tried.

    Raises:
        ConfigError: a range is empty, or there is no such option.
    """
    stated = provided or find_algorithm(run.algorithm).SEARCH
    if not stated:
        raise ConfigError(f"ranges: {run.algorithm!r} states none (SEARCH); give some with --ranges, each {FORM}")
    options = flat(run_to_dict(run))
    found: dict[str, Range | Choice] = {}
    for name, value in stated.items():
        name = name.replace("-", "_")
        whole = name if name in options else f"algo.{name}"
        range_ = parsed(name, value)
        ends = [range_.low, range_.high] if isinstance(range_, Range) else range_.values
        # as the option has them (0..1 of a float is no choice of two); says what is wrong with a name or a value
        ends = [flat(run_to_dict(run_from_dict(nested({whole: end}), run)))[whole] for end in ends]
        range_ = Range(*ends) if isinstance(range_, Range) else Choice(tuple(ends))
        found[whole] = range_.with_value(options[whole]) if widen and not provided else range_
    return found


def changeable(run: Run) -> dict[str, Range | Choice]:
    """What the algorithm states of options that a run may change when it goes on.

    Raises:
        ConfigError: there is none.
    """
    found = {}
    for name, range_ in ranges_of(run, {}, widen=False).items():
        values = [range_.low, range_.high] if isinstance(range_, Range) else range_.values
        try:
            for value in values:
                check_resumed(run, run_from_dict(nested({name: value}), run))
        except ConfigError:
            continue
        found[name] = range_
    if not found:
        raise ConfigError(f"population: {run.algorithm!r} states no range of what a run may change on its way (SEARCH)")
    return found


def parsed(name: str, value: Any) -> Range | Choice:
    """A range as Python, YAML and people write it.

    Raises:
        ConfigError: it is none, or empty.
    """
    if isinstance(value, str) and (ends := re.fullmatch(r"\s*(\S+?)\s*\.\.\s*(\S+)\s*", value)):
        try:
            value = tuple(number(end) for end in ends.groups())
        except ValueError:
            raise ConfigError(f"ranges: {name}: {value!r} is not {FORM}") from None
    if isinstance(value, tuple) and len(value) == 2:
        low, high = value
        if not low < high:
            raise ConfigError(f"ranges: {name}: nothing lies between {low} and {high}; write the lower end first")
        return Range(low, high)
    if isinstance(value, list) and value:
        return Choice(tuple(value))
    raise ConfigError(f"ranges: {name}: {value!r} is not {FORM}")


def number(text: str) -> int | float:
    """`10_000` and `1e-3` as numbers."""
    return int(text) if re.fullmatch(r"[+-]?[\d_]+", text) else float(text)
