"""The objectives of a search: a high return, or a short time to a score."""

from __future__ import annotations

import math
import re
from dataclasses import dataclass
from typing import Literal

from slipstream.errors import ConfigError, unknown
from slipstream.evaluation.matches.strength import measure_strength
from slipstream.training.session.result import Result

MISS_PENALTY = 2.0  # a run that misses the score counts this multiple of its length, and more the farther it is off


@dataclass(frozen=True)
class Metric:
    """`score` is none for the return. With `by_matches` the lead over fixed opponents takes the return's place."""

    score: float | None = None
    by_matches: bool = False

    @property
    def direction(self) -> Literal["minimize", "maximize"]:
        """Optuna's name for the direction of optimization."""
        return "maximize" if self.score is None else "minimize"

    @property
    def unit(self) -> str:
        """The unit of the metric."""
        if self.by_matches:
            return "lead in matches"
        return "mean return" if self.score is None else f"seconds to {self.score:g}"

    def score_run(self, result: Result) -> float:
        """The value of a whole run."""
        if self.by_matches:
            return measure_strength(result.directory, result.given, seed=0)
        mean = result.mean_return if math.isfinite(result.mean_return) else -1e9
        if self.score is None:
            return mean
        reached = result.summary["seconds_to_solved"]
        if reached is not None:
            return float(reached)
        missing = min(1.0, max(0.0, self.score - mean) / (abs(self.score) + abs(mean) + 1e-9))
        return result.seconds * (MISS_PENALTY + missing)

    def on_the_way(self, mean_return: float) -> float:
        """The intermediate value that the pruner uses, in the same direction."""
        return mean_return if self.score is None else -mean_return


def parse_metric(text: str) -> Metric:
    """Parse the metric `return` or `wall-time-to SCORE`.

    Raises:
        ConfigError: there is no such metric.
    """
    if text == "return":
        return Metric()
    words = re.fullmatch(r"(wall[-_]time[-_]to)[\s:=]+(\S+)", text)
    try:
        if words:
            return Metric(float(words[2]))
    except ValueError:
        raise ConfigError(
            f"metric: {words[2] if words else text!r} is not a number, such as wall-time-to 475"
        ) from None
    if text.startswith("wall"):
        raise ConfigError("metric: wall-time-to needs a score, such as wall-time-to 475")
    raise unknown("metric", text, ["return", "wall-time-to SCORE"])
