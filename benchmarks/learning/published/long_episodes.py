"""How a time budget is spent that holds only twenty episodes: the lettuce greenhouse, with slowed steps.

make published
.venv-published/bin/python -m benchmarks.learning.published.long_episodes [--sides base scratch] [--seconds 120]
"""

from __future__ import annotations

import argparse
import tempfile
from functools import partial
from typing import Any

import slipstream as ss
from benchmarks.common.figures import about
from benchmarks.learning.published.simulators import Grower, make_lettuce
from benchmarks.learning.published.slowed import Slowed
from benchmarks.learning.time_budget import Measurements, add_budget_arguments
from slipstream.config.machine import count_usable_cores

EPISODES = 20
SIDES = {"base": {"base": Grower}, "scratch": {}}


def count_episode_steps() -> int:
    """Play one episode of the grower."""
    env = make_lettuce()
    obs, _ = env.reset(seed=0)
    grower = Grower(env)
    steps = 0
    is_over = False
    while not is_over:
        obs, _, terminated, truncated, _ = env.step(grower.act(obs))
        steps += 1
        is_over = terminated or truncated
    return steps


def measure_budget(side: str, seed: int, seconds: float, show: str = "none") -> dict[str, Any]:
    """Train, and count the episodes of training and of the test."""
    steps = count_episode_steps()
    env = partial(Slowed, make_lettuce, seconds * count_usable_cores() / EPISODES / steps)
    with tempfile.TemporaryDirectory() as place:
        run = ss.train(env, time_budget=seconds, seed=seed, run=f"{place}/run", show=show, **SIDES[side])
    return {
        "trained": run.steps / steps,
        "trials": [trial["name"] for trial in run.summary["attempts"]],
        "work": run.summary["work_seconds"],
        "verdict": " ".join(str(run.verdict).splitlines()[:3]),
    }


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--sides", nargs="+", choices=list(SIDES), default=list(SIDES))
    add_budget_arguments(parser)
    arguments = parser.parse_args()
    measurements = Measurements(arguments.keep)
    print(about()["machine"])
    print(f"\n| side | seed | of {EPISODES} episodes, trained | trials | verdict |\n{'| --- ' * 5}|")
    for side in arguments.sides:
        for seed in arguments.seeds:
            run = measurements.map(measure_budget, [side], seed, arguments.seconds)[0]
            cells = side, seed, f"{run['trained']:.1f}", "; ".join(run["trials"]), run["verdict"]
            print(f"| {' | '.join(map(str, cells))} |", flush=True)


if __name__ == "__main__":
    main()
