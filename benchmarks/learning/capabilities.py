"""Trains one small task for each capability, and fails if a result lies below its recorded range.

    make capabilities                                             # installs the extras, and runs all tasks
    python -m benchmarks.learning.capabilities [--only arm ...]
    python -m benchmarks.learning.capabilities --record --seeds 1 2 3

Each task has its preset and a number of steps, so the machine's speed does not set its result. Asynchronous runs of one
seed differ, so a range reaches below the lowest recorded result, by a fifth of that one's lead over the baseline.
"""

from __future__ import annotations

import argparse
import json
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from statistics import fmean, median
from typing import NamedTuple

import slipstream as ss
from benchmarks.common.figures import about
from benchmarks.common.local_ray import keep_ray_local
from benchmarks.learning import federated
from slipstream.evaluation.evaluate import measure
from slipstream.policies.loading import make_untrained_policy

RECORDS = Path(__file__).with_suffix(".json")
TOLERANCE = 0.2
EPISODES = 128


class Scores(NamedTuple):
    """Higher is better. The baseline is the untrained policy, unless the task names another."""

    trained: float
    baseline: float


def measure_success(env: str, steps: int, seed: int, run: Path, copies: int = 4) -> Scores:
    """Measure the success rate."""
    policy = ss.load(ss.train(env, total_steps=steps, seed=seed, run=run, verdict=False, show="none"))
    players = policy, make_untrained_policy(policy.run, policy.objects)
    return Scores(*(measure(player, policy.run, EPISODES, copies=copies).success_rate for player in players))


def measure_exploration(seed: int, run: Path) -> Scores:
    """Measure the mean training return in deep sea. The baseline has no bonus."""
    options = {"env_kwargs": {"size": 20}, "total_steps": 60_000, "seed": seed, "verdict": False, "show": "none"}
    runs = [ss.train("deep-sea", algorithm="dqn", explore=way, run=run / way, **options) for way in ("counts", "none")]
    return Scores(*(each.mean_return for each in runs))


def measure_signals(seed: int, run: Path) -> Scores:
    """Measure the negative delay in seconds. The baseline is the fixed plan."""
    ss.train("sumo:junction", total_steps=20_000, seed=seed, run=run, verdict=False, show="none")
    figures = ss.evaluate(run, 2, baselines=True).baselines
    return Scores(-figures["trained policy"]["delay"], -figures["fixed plan"]["delay"])


def measure_federation(seed: int, run: Path) -> Scores:
    """Measure the return on the worst of eight devices."""
    options = {"clients": len(federated.BODIES), "client_env_kwargs": federated.BODIES, "evaluate": 0}
    with keep_ray_local():
        ss.federate(federated.ENV, rounds=20, local_steps=5_000, seed=seed, run=run, say=lambda _: None, **options)
    policy = ss.load(run)
    players = policy, make_untrained_policy(policy.run, policy.objects)
    return Scores(*(min(federated.on_each(player, seed)) for player in players))


TASKS: dict[str, Callable[[int, Path], Scores]] = {
    "arm": partial(measure_success, "FetchReach-v4", 6_000),
    "traffic": measure_signals,
    "hierarchy": partial(measure_success, "PointMaze_Medium-v3", 200_000),
    "exploration": measure_exploration,
    "federated": measure_federation,
    "smax": partial(measure_success, "jaxmarl:smax/2s3z", 3_000_000, copies=64),
}


def compute_floor(recorded: list[Scores]) -> float:
    """Return the lower end of a task's range."""
    lowest = min(each.trained for each in recorded)
    return lowest - TOLERANCE * (lowest - fmean(each.baseline for each in recorded))


def run_task(name: str, seed: int) -> Scores:
    """Train and measure in a temporary directory."""
    with tempfile.TemporaryDirectory() as place:
        return Scores(*(round(score, 3) for score in TASKS[name](seed, Path(place, "run"))))


def main() -> None:
    """Print a row for each task, and exit with the names of those that have failed."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=list(TASKS), default=list(TASKS))
    parser.add_argument("--seeds", type=int, nargs="+", default=[0], help="their median is checked")
    parser.add_argument("--record", action="store_true", help=f"write the results to {RECORDS.name}")
    arguments = parser.parse_args()
    print(about()["machine"])
    print("| task | trained | baseline | floor | minutes |\n" + "| --- " * 5 + "|")
    failed = []
    for name in arguments.only:
        begun = time.monotonic()
        try:
            scores = [run_task(name, seed) for seed in arguments.seeds]
        except ss.SlipstreamError as error:
            failed.append(f"{name}: {error}")
            continue
        records = json.loads(RECORDS.read_text())
        if arguments.record:
            records[name] = scores
            RECORDS.write_text(json.dumps(records) + "\n")
        floor = compute_floor([Scores(*each) for each in records[name]])
        cells = " | ".join(" · ".join(f"{score:.3g}" for score in side) for side in zip(*scores, strict=True))
        print(f"| {name} | {cells} | {floor:.3g} | {(time.monotonic() - begun) / 60:.1f} |", flush=True)
        if not median(each.trained for each in scores) >= floor:
            failed.append(f"{name}: the result lies below {floor:.3g}")
    sys.exit("\n".join(failed) or 0)


if __name__ == "__main__":
    main()
