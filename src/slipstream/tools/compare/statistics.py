"""The measurements of a comparison, and the statistics of its training over seeds; ranking.py has the final tests.

Statistics are those of Agarwal et al. 2021 (arXiv 2108.13264, "Deep RL at the edge of the statistical precipice"):
the interquartile mean and its stratified-bootstrap 95 % interval. The strata are the tasks; a comparison has one
environment, so the seeds of a cell are resampled within that cell.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

import numpy as np
from numpy.typing import NDArray

from slipstream.config.values import Json
from slipstream.tools.compare.final_test import FinalTest
from slipstream.tools.compare.ranking import Standing, rank_configurations
from slipstream.watch.iqm import bootstrap_iqm, compute_iqm

Array = NDArray[np.float64]
UNREACHED_COST = 1e30  # stands for a target that was not reached: large, yet finite, so that quantiles can interpolate
MOVED = {"": "", "_down": "down", "_up": "up", "_trajectories": "trajectories"}  # what is moved: its short title
TO_TARGET = {"steps": "environment steps", "seconds": "wall seconds", "updates": "updates"}
FIGURES = (
    "peak_return",
    "success_rate",
    "steps_per_second",
    *(f"bytes{k}_per_update" for k in MOVED),
    *(f"gb{k}_per_hour" for k in MOVED),
    "peak_memory_mib",
    "cpu",
    "gpu",
    "staleness_mean",
    "staleness_p99",
    "dropped_stale",
    "wait_share",
    "torn_share",
)


@dataclass(frozen=True)
class Measured:
    """The measurements of one run.

    Attributes:
        reached: it ended well, at the target.
        failure: why it failed, or None.
        steps, seconds, updates: to the target; of a run that did not reach it, what it used.
        figures: numbers by the keys of FIGURES; None where unknown.
        curve: `steps`, `wall` (seconds of training), `updates`, `return` and the `episodes` it is the mean of.
            A game has no return.
        phases: seconds of each phase, all workers together.
        total_steps, total_seconds: of its whole training.
        scores: in a game, the `steps`, the `wall` and the `score` of its matches in training, by the opponent.
        options: all of them, as it was trained; `given`: the keywords of a call in Python.
        test: None if the run or its test has failed.
    """

    cell: str
    seed: int
    directory: str
    reached: bool
    failure: str | None
    steps: float
    seconds: float
    updates: float
    figures: dict[str, float | None]
    curve: dict[str, list[float]]
    phases: dict[str, float]
    staleness_histogram: list[int]
    total_steps: float = 0.0
    total_seconds: float = 0.0
    scores: dict[str, dict[str, list[float]]] = field(default_factory=dict)
    options: dict[str, str] = field(default_factory=dict)
    given: dict[str, str] = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)
    test: FinalTest | None = None


@dataclass(frozen=True)
class GridResult:
    """The runs of a comparison, with their options and machines.

    Attributes:
        target: mean return to reach; None if no run has learned anything that could be one.
        target_given: it was asked for, or the preset's; else it was found by `choose_common_target`.
    """

    env: str
    target: float | None
    command: str
    directory: str
    grid: str
    cells: list[str]
    runs: list[Measured]
    machines: list[Json]
    target_given: bool = True
    is_game: bool = False

    @cached_property
    def ranking(self) -> list[Standing]:
        """The configurations by their final tests, the best first."""
        return rank_configurations({cell: [run.test for run in self.select_runs(cell)] for cell in self.cells})

    @property
    def has_reached_target(self) -> bool:
        """Whether any run has; otherwise all figures to the target would be lower bounds."""
        return self.target is not None and any(run.reached for run in self.runs)

    def select_runs(self, cell: str) -> list[Measured]:
        """The runs of a cell, failed ones included."""
        return [r for r in self.runs if r.cell == cell]

    def to_dict(self) -> Json:
        """Plain values: the ranking, every run, and the statistics of every cell."""
        cells = {c: {k: s and dataclasses.asdict(s) for k, s in summarize_cell(self, c).items()} for c in self.cells}
        ranking = [dataclasses.asdict(standing) for standing in self.ranking]
        return {"ranking": ranking, **dataclasses.asdict(self), "statistics": cells}


@dataclass(frozen=True)
class Statistic:
    """Median, interquartile mean and its 95 % interval over `n` runs; `open_*`: only a lower bound is known."""

    n: int
    median: float
    iqm: float
    low: float | None
    high: float | None
    open_median: bool = False
    open_iqm: bool = False
    open_low: bool = False
    open_high: bool = False


def bootstrap_interval(x: Array) -> tuple[Any, Any] | None:
    """95 % percentile-bootstrap interval of the IQM over axis 0 of `x` `[runs, ...]`; None for a single run."""
    return bootstrap_iqm(x) if len(x) > 1 else None


def summarize_runs(values: Sequence[float], censored: Sequence[bool] = ()) -> Statistic | None:
    """Compute statistics over runs; return None if there are no runs.

    A censored run is one whose true value is known to be more than the one given. It is counted with that value;
    a statistic that would change were the true value beyond all bounds is marked open: it is a lower bound.
    """
    if not len(values):
        return None
    x = np.array(values, float)
    least = _compute_estimates(x)
    most = _compute_estimates(np.where(censored, UNREACHED_COST, x)) if any(censored) else least
    is_open = [a is not None and b is not None and b - a > 1e-9 * max(1.0, abs(a)) for a, b in zip(least, most)]  # noqa: B905
    median, mean, low, high = least
    assert median is not None
    assert mean is not None
    return Statistic(len(x), median, mean, low, high, *is_open)


def _compute_estimates(x: Array) -> list[float | None]:
    ends = bootstrap_interval(x) or (None, None)
    return [float(np.median(x)), float(compute_iqm(x)), *(None if e is None else float(e) for e in ends)]


def summarize_cell(c: GridResult, cell: str) -> dict[str, Statistic | None]:
    """Compute a cell's statistics by key. Without a target, those that need one are None."""
    runs = c.select_runs(cell)
    out: dict[str, Statistic | None] = {}
    for key in TO_TARGET:
        values = [getattr(r, key) for r in runs]
        out[f"{key}_to_target"] = None if c.target is None else summarize_runs(values, [not r.reached for r in runs])
    for key in FIGURES:
        out[key] = summarize_runs([v for r in runs if (v := r.figures.get(key)) is not None])
    return out
