"""A metric of the user's, and a constraint on it. `config/metrics.py` reads them from the options."""

from __future__ import annotations

import math
from dataclasses import dataclass

USUAL_TEST_EPISODES = 100
TRAINING_ERRORS, CHOICE_ERRORS = 4.0, 3.0  # standard errors of the test, by which each stays within a limit
MAX_ERROR_FRACTION = 0.125  # of the limit
METRIC_ERRORS_KEY = "episode_metric_errors"  # in the last `info` of an episode in which a metric has failed
TRAVEL = "travel"  # the built-in key: |change of the action|, summed over the actuators
MetricValues = dict[str, float | None]  # of one episode; None if `info` never had the key


@dataclass(frozen=True)
class Metric:
    """A figure of an episode.

    Attributes:
        reduction: `sum`, `mean`, `max`, `min`, `last` or `within`, of `key` in `info`; or `function`.
        function: a callable, its name for an import, or its `External`.
    """

    name: str
    reduction: str
    key: str = ""
    low: float = -math.inf
    high: float = math.inf
    function: object = None

    def read_value(self, values: MetricValues) -> float:
        """Return its value in an episode. A missing key counts as zero in a sum and in a mean."""
        value = values.get(self.name, math.nan)
        if value is None:
            return 0.0 if self.reduction in ("sum", "mean") else math.nan
        return value


@dataclass(frozen=True)
class Constraint:
    """sign (mean of the metric - limit) <= 0.

    Attributes:
        is_relative: the limit is `factor` times the controller's mean; `limit` is then that on the training data, once
            it is known.
        test_episodes: from which a verdict will estimate the mean.
    """

    metric: Metric
    limit: float
    sign: int = 1
    is_relative: bool = False
    test_episodes: int = USUAL_TEST_EPISODES
    factor: float = 1.0

    def compute_margin(self, deviation: float, errors: float) -> float:
        """Compute the distance to the limit at which a test will show feasibility, from the episodes' deviation."""
        return errors * min(deviation / math.sqrt(self.test_episodes), MAX_ERROR_FRACTION * abs(self.limit))

    def measure_violation(self, mean: float, deviation: float, errors: float = CHOICE_ERRORS) -> float:
        """Return the excess over the limit less its margin, from 0 for none to 1; twice the limit gives 0.5."""
        excess = self.sign * (mean - self.limit) + self.compute_margin(deviation, errors)
        if not math.isfinite(excess):
            return 1.0
        return excess / (excess + (abs(self.limit) or 1.0)) if excess > 0 else 0.0

    def __str__(self) -> str:
        multiple = "" if self.factor == 1 else f"{self.factor:g} times "
        limit = f"{multiple}the controller's" if self.is_relative else f"{self.limit:g}"
        return f"at {'most' if self.sign > 0 else 'least'} {limit}"


@dataclass(frozen=True)
class Yardstick:
    """What the user measures a policy by, beside other players.

    Attributes:
        target: of the mean return.
        test_scenarios: the length of the test's list, if training knew it.
    """

    metrics: tuple[Metric, ...] = ()
    constraints: tuple[Constraint, ...] = ()
    target: float | None = None
    test_scenarios: int = 0


def explain_metric_error(name: str, error: str) -> str:
    """Word the warning of a metric that has failed in an episode."""
    return f"the metric {name} has no value in an episode, as {error}; its figures leave out all such episodes"


def explain_missing_metrics(names: list[str]) -> str:
    """Say how to give those functions."""
    example = ", ".join(f"{name!r}: ..." for name in names)
    return f"only the run's own program can compute {', '.join(names)}; give metrics={{{example}}} again in Python"
