"""What `time_budget` learns with no other option. 0 is random play, and 1 the reference.

    python -m benchmarks.learning.time_budget [--parts test weak workaday waiting] [--seconds S] [--keep FILE]

test        the suite's test tasks in 120 s each, beside Stable-Baselines3 at equal time and at equal steps
weak        nine development tasks in 180 s each, beside one run of the default configuration in the same time
workaday    the environments of defaults/workaday.py in 60 s each
waiting     the same behind the waits of a solver on a server, in 120 s each

A time budget has the machine to itself. Stable-Baselines3 uses one core, so two of its runs share the machine.
The parts test and weak need the suite's requirements.
"""

from __future__ import annotations

import argparse
import json
import math
import statistics
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from multiprocessing import get_context
from pathlib import Path
from typing import Any
from unittest.mock import patch

import gymnasium as gym
import numpy as np

import slipstream as ss
from benchmarks.common.figures import about
from benchmarks.learning.defaults import measure, workaday
from benchmarks.learning.suite import scoring
from benchmarks.learning.suite.portfolio import WEAK_TASKS
from benchmarks.learning.suite.scoring import TASKS
from benchmarks.learning.suite.unseen_tasks import TEST
from benchmarks.system.asynchrony import Waiting
from slipstream.watch.iqm import compute_iqm

SECONDS = {"test": 120, "weak": 180, "workaday": 60, "waiting": 120}
RESAMPLES = 10_000


class Measurements:
    """Makes measurements in other processes, and keeps them in a file so that an interrupted table can be completed."""

    def __init__(self, file: Path | None = None) -> None:
        self.file, self.known = file, json.loads(file.read_text()) if file and file.exists() else {}

    def map(self, function: Callable[..., Any], names: list[str], *arguments: Any, jobs: int = 1) -> list[Any]:
        """Return `function(name, *arguments)` for each name."""
        keys = {name: f"{function.__name__}{(name, *arguments)}" for name in names}
        with ProcessPoolExecutor(jobs, get_context("spawn"), scoring.silence_packages) as pool:
            missing = {key: pool.submit(function, n, *arguments) for n, key in keys.items() if key not in self.known}
            for key, future in missing.items():
                self.known[key] = future.result()
                if self.file:
                    self.file.write_text(json.dumps(self.known, indent=1))
        return [self.known[key] for key in keys.values()]


def add_budget_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the flags that all tables of time budgets have."""
    parser.add_argument("--seconds", type=int, default=120)
    parser.add_argument("--seeds", type=int, nargs="+", default=[0, 1, 2])
    parser.add_argument("--keep", type=Path, metavar="FILE", help="JSON of measurements that are not to be repeated")


def spend_budget(
    env: Any, seed: int, seconds: float, rate: Callable[[ss.Policy], float], **options: Any
) -> dict[str, Any]:
    """Train within a time budget, and rate the policy. A refusal or a failure has the value NaN."""
    with tempfile.TemporaryDirectory() as place:
        begun = time.perf_counter()
        try:
            run = ss.train(env, time_budget=seconds, seed=seed, run=f"{place}/run", show="none", **options)
        except ss.SlipstreamError as error:
            return {"seconds": 0.0, "value": math.nan, "winner": f"failed: {error}".splitlines()[0], "praised": False}
        winner = next(a["name"] for a in run.summary["attempts"] if a["number"] == run.summary["best_attempt"])
        return {
            "seconds": time.perf_counter() - begun,
            "value": rate(ss.load(run)),
            "winner": "the controller" if run.verdict.delivers_base else winner,
            "praised": {other.outcome for other in run.verdict.comparisons} == {"better"},
            "verdict": str(run.verdict),
            "attempts": {a["name"]: [a["steps"], a["failure"] or a["history"]] for a in run.summary["attempts"]},
            "busy": run.summary["busy_fraction"],
        }


def measure_budget(name: str, seed: int, seconds: float) -> dict[str, Any]:
    """Measure the return on a task of the suite."""
    return spend_budget(TASKS[name].make, seed, seconds, partial(scoring.measure_policy, name))


def measure_single_run(name: str, seed: int, seconds: float) -> dict[str, Any]:
    """Measure the same without the portfolio, so that the default configuration has all of the time."""
    with patch("slipstream.training.race.budget.list_candidates", return_value={}):
        return measure_budget(name, seed, seconds)


def measure_workaday(name: str, seed: int, seconds: float, waits: bool) -> dict[str, Any]:
    """Measure the score on an environment of workaday.py."""
    kind = getattr(workaday, name)
    return spend_budget(partial(Waiting, kind) if waits else kind, seed, seconds, partial(measure.score_policy, kind))


def measure_constant_actions(name: str) -> float:
    """Measure the best return of the lowest, the middle and the highest action."""
    space = TASKS[name].make().action_space
    if isinstance(space, gym.spaces.Box):
        low, high = np.nan_to_num(space.low, neginf=-1), np.nan_to_num(space.high, posinf=1)
        actions = [np.asarray(action) for action in (low, (low + high) / 2, high)]
    else:
        count = int(space.n) if isinstance(space, gym.spaces.Discrete) else space.nvec
        actions = [0 * count, count // 2, count - 1]
    return max(scoring.measure_return(name, lambda *_, action=action: action) for action in actions)


def convert_to_scores(returns: list[float], names: list[str], measurements: Measurements) -> np.ndarray:
    """Scale each task's return; a failed run scores as random play."""
    lows = np.array(measurements.map(scoring.measure_random_play, names, jobs=2))
    return np.nan_to_num((np.array(returns) - lows) / ([TASKS[name].reference for name in names] - lows))


def describe_lead(ours: np.ndarray, theirs: np.ndarray, statistic: Callable[[np.ndarray], Any]) -> str:
    """Give the difference of a statistic with its 95 % interval, from a paired bootstrap over the tasks."""
    samples = np.random.default_rng(0).integers(len(ours), size=(RESAMPLES, len(ours)))
    low, high = np.percentile([statistic(ours[tasks]) - statistic(theirs[tasks]) for tasks in samples], [2.5, 97.5])
    return f"{statistic(ours) - statistic(theirs):.2f} ({low:.2f} to {high:.2f})"


def print_table(names: list[str], columns: dict[str, np.ndarray], runs: list[dict[str, Any]]) -> None:
    """Print each task's scores and its delivered trial, the averages, and the longest call."""
    print(f"\n| task | {' | '.join(columns)} | delivered trial |\n{'| --- ' * (len(columns) + 2)}|")
    for name, run, *scores in zip(names, runs, *columns.values(), strict=True):
        print(f"| {name} | {' | '.join(f'{score:.2f}' for score in scores)} | {run['winner']} |")
    for title, statistic in {"interquartile mean": compute_iqm, "mean": np.mean, "median": statistics.median}.items():
        print(f"| {title} | {' | '.join(f'{statistic(scores):.2f}' for scores in columns.values())} | |")
    print(f"\nthe longest call took {max(run['seconds'] for run in runs):.1f} s", flush=True)


def compare_with_peer(names: list[str], seed: int, seconds: float, measurements: Measurements) -> list[np.ndarray]:
    """Print the part test; returns both sides' scores at equal time."""
    from benchmarks.learning.suite.peer import measure_peer

    runs = measurements.map(measure_budget, names, seed, seconds)
    peer_by_steps, peer_by_time = zip(*measurements.map(measure_peer, names, seed, seconds, jobs=2), strict=True)
    returns = {
        f"Slipstream, {seconds:g} s": [run["value"] for run in runs],
        f"SB3, {seconds:g} s": peer_by_time,
        "Slipstream, equal steps": measurements.map(scoring.measure_default, names, seed, jobs=2),
        "SB3, equal steps": peer_by_steps,
        "constant action": measurements.map(measure_constant_actions, names, jobs=2),
    }
    columns = {title: convert_to_scores(values, names, measurements) for title, values in returns.items()}
    print_table(names, columns, runs)
    ours, theirs, *by_steps, constant = columns.values()
    for title, sides in {"time": (ours, theirs), "steps": by_steps}.items():
        print(f"lead at equal {title}: IQM {describe_lead(*sides, compute_iqm)}, mean {describe_lead(*sides, np.mean)}")
    below = ours < np.maximum(0, constant)
    missed = [name for name, run, is_below in zip(names, runs, below, strict=True) if is_below and run["praised"]]
    print(f"{below.sum()} results are below random play or a constant action; the verdict misses {missed or 'none'}")
    return [ours, theirs]


def compare_with_single_run(names: list[str], seed: int, seconds: float, measurements: Measurements) -> None:
    """Print the part weak."""
    sides = {f"time budget, {seconds:g} s": measure_budget, "one default run": measure_single_run}
    runs = [measurements.map(side, names, seed, seconds) for side in sides.values()]
    scores = [convert_to_scores([run["value"] for run in side], names, measurements) for side in runs]
    print_table(names, dict(zip(sides, scores, strict=True)), runs[0])
    print(f"lead of the mean: {describe_lead(*scores, np.mean)}")


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--parts", nargs="+", choices=list(SECONDS), default=list(SECONDS))
    parser.add_argument("--seconds", type=int, help="of each task, instead of the part's own")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--no-peer", action="store_true", help="in the part test, measure only the time budget")
    parser.add_argument("--only", nargs="+", metavar="NAME")
    parser.add_argument(
        "--keep", type=Path, metavar="FILE", help="JSON of the measurements; those in it are not repeated"
    )
    a = parser.parse_args()
    print(about()["machine"])
    measurements = Measurements(a.keep)
    for part in a.parts:
        every = {"test": TEST, "weak": WEAK_TASKS[:9]}.get(part, [kind.__name__ for kind in workaday.ALL])
        names, seconds = [name for name in every if name in (a.only or every)], a.seconds or SECONDS[part]
        if names and part == "test" and a.no_peer:
            runs = measurements.map(measure_budget, names, a.seed, seconds)
            scores = convert_to_scores([run["value"] for run in runs], names, measurements)
            print_table(names, {f"Slipstream, {seconds} s": scores}, runs)
        elif names and part in ("test", "weak"):
            (compare_with_peer if part == "test" else compare_with_single_run)(names, a.seed, seconds, measurements)
        elif names:
            runs = measurements.map(measure_workaday, names, a.seed, seconds, part == "waiting")
            print_table(names, {f"{part}, {seconds} s": np.nan_to_num([run["value"] for run in runs])}, runs)


if __name__ == "__main__":
    main()
