"""One cell of the matrix: an environment and a controller through one door, and what the oracle says of the result."""

from __future__ import annotations

import contextlib
import io
import shutil
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import numpy as np

import slipstream as ss
from benchmarks.learning.fair_test import controllers
from benchmarks.learning.fair_test.environments import ENVIRONMENTS, make_environment
from benchmarks.learning.fair_test.oracle import Begin, begin_controller, begin_policy, play_plainly
from slipstream.verdict.statistics.intervals import estimate_margin

ORACLE_EPISODES = 400
EVALUATED_EPISODES = 40
ROUNDING = 1e-4
DOORS = {
    "against": {"total_steps": 8_000},
    "base": {"total_steps": 8_000},
    "budget": {"time_budget": 12},
}


@dataclass
class Cell:
    """What the oracle has found.

    Attributes:
        means: the printed ones; `misses`: those whose interval misses the oracle's; `near_misses`: its mean.
        claim: the outcome of the comparison with the controller, or `refused`, or `untested`.
    """

    env: str
    controller: str
    door: str
    claim: str = "refused"
    means: int = 0
    misses: int = 0
    near_misses: int = 0
    is_false_better: bool = False
    delivers_worse: bool = False
    said: str = field(default="", repr=False)

    @property
    def is_wrong(self) -> bool:
        """Whether anything is false."""
        return bool(self.misses or self.is_false_better or self.delivers_worse)


class Truth:
    """The oracle of one environment."""

    def __init__(self, env: str, folder: Path, **arguments: float) -> None:
        self.kind = ENVIRONMENTS[env]
        self.make = partial(self.kind, str(folder), "test", **arguments)

    def play(self, begin: Begin, printed_episodes: int) -> np.ndarray:
        """The mean of an environment that walks is that of so many episodes."""
        return play_plainly(self.make, begin, printed_episodes if self.kind.WALKS else ORACLE_EPISODES)


def _check_mean(cell: Cell, mean: float, margins: tuple[float, float], truth: np.ndarray) -> None:
    """`margins` are the printed interval's, below and above."""
    gap = truth.mean() - mean
    beyond = max(gap - margins[1], -gap - margins[0]) - ROUNDING * max(1.0, abs(mean))
    own = estimate_margin(truth.tolist())
    cell.means += 1
    cell.misses += bool(beyond > (own if np.isfinite(own) else 0.0))
    cell.near_misses += bool(beyond > 0)


def _get_margins(mean: float, low: float | None, high: float | None, episodes: int) -> tuple[float, float]:
    """One episode is exact; a mean of two without an interval claims nothing."""
    if low is None or high is None:
        return (0.0, 0.0) if episodes == 1 else (np.inf, np.inf)
    return mean - low, high - mean


def _is_no_gain(ours: np.ndarray, theirs: np.ndarray) -> bool:
    return bool(ours.mean() <= theirs.mean() + ROUNDING)


def measure_evaluation(env: str, controller: str, folder: Path) -> Cell:
    """Compare a controller with itself, so that every "better" or "worse" is false."""
    cell = Cell(env, controller, "eval")
    make = controllers.CONTROLLERS[controller]
    truth = Truth(env, folder)
    controllers.forget_state()
    try:
        with contextlib.redirect_stderr(io.StringIO()):
            found = ss.evaluate(make(), EVALUATED_EPISODES, env=truth.make, against=make())
    except ss.ConfigError as error:
        cell.said = str(error)
        return cell
    assert found.against is not None
    cell.said = f"{found.mean:.4g} ({found.low}, {found.high}); {found.against}; {found.remedy} {found.warning}"
    cell.is_false_better = found.against.outcome != "not distinguishable"
    cell.claim = found.against.outcome
    returns = truth.play(begin_controller(controller), found.counted)
    _check_mean(cell, found.mean, _get_margins(found.mean, found.low, found.high, found.counted), returns)
    return cell


def measure_training(env: str, controller: str, door: str, folder: Path, seed: int = 0) -> Cell:
    """Train with a controller as `against` or `base`, and deploy what is delivered."""
    cell = Cell(env, controller, door)
    given = controllers.CONTROLLERS[controller]()
    options = DOORS[door] | {"against" if door == "against" else "base": given}
    if env == "Split":
        options["evaluate_env_kwargs"] = {"part": "test"}
    controllers.forget_state()
    try:
        with contextlib.redirect_stderr(io.StringIO()):
            arguments = {"folder": str(folder)}
            run = ss.train(
                ENVIRONMENTS[env], env_kwargs=arguments, seed=seed, run=folder / "run", show="none", **options
            )
    except ss.ConfigError as error:
        cell.said = str(error)
        return cell
    verdict = run.verdict
    cell.said = str(verdict)
    truth = Truth(env, folder)
    count = verdict.episodes if verdict.fresh else ORACLE_EPISODES
    delivered = truth.play(begin_policy(ss.load(run)), count)
    theirs = truth.play(begin_controller(controller), count)
    cell.claim = "untested"
    if verdict.fresh:
        _check_mean(cell, verdict.mean, _get_margins(verdict.mean, verdict.low, verdict.high, count), delivered)
    for other in verdict.comparisons:
        if other.name in verdict.rules:
            cell.claim = "better" if other.is_won else other.outcome
            cell.is_false_better = other.is_won and _is_no_gain(delivered, theirs)
    cell.delivers_worse = verdict.beats_base and _is_no_gain(delivered, theirs)
    return cell


def train_correction(folder: Path) -> Path:
    """Train one correction of the proportional controller, without a verdict; all environments have its spaces."""
    options = {"base": controllers.proportional, "total_steps": 6_000, "workers": 1, "verdict": False}
    return ss.train(make_environment, run=folder / "correction", show="none", **options).directory


def count_deliveries(env: str, run: Path, folder: Path, errors: float, episodes: int, repeats: int) -> int:
    """Let a fee make the correction's true gain so many standard errors, and count the tests that deliver it."""
    kind = ENVIRONMENTS[env]
    make = partial(make_environment, env, folder=str(folder), part="test")
    count = episodes if kind.WALKS and env != "OwnGenerator" else 2_000
    gains = play_plainly(make, begin_policy(ss.load(run, "last")), count)
    gains -= play_plainly(make, begin_controller("function"), count)
    fee = gains.mean() - errors * gains.std(ddof=1) / np.sqrt(episodes)
    delivered = 0
    for salt in range(1, repeats + 1):
        copy = Path(shutil.copytree(run, folder / f"{env}-{errors}-{salt}"))
        verdict = ss.judge(copy, episodes, env=partial(make, fee=fee, salt=salt), show="none")
        assert ss.load(copy).usage.follows_base != verdict.beats_base
        delivered += verdict.beats_base
    return delivered
