"""What a time budget with `base` delivers on twenty plants of TargetGym, where 0 is the author's PID and 1 the MPC.

    make published
    .venv-published/bin/python -m benchmarks.learning.published.plant_races [--seeds 0 1 2] [--seconds 120]
        [--alone MBPG LQR ...] [--step-ms 0.3 1 3]

Each policy plays the ten episodes of the author's own test. `--alone` adds columns for single candidates, with half of
the time. `--step-ms` adds columns for races of a plant whose steps are slowed.
The time includes the workers' imports.
"""

from __future__ import annotations

import argparse
import tempfile
from functools import partial
from statistics import median
from typing import Any
from unittest.mock import patch

import slipstream as ss
from benchmarks.common.figures import about
from benchmarks.learning.published.plants import DEVELOPMENT, PID, Plant, get_spec, measure_gain
from benchmarks.learning.published.slowed import Slowed
from benchmarks.learning.time_budget import Measurements, add_budget_arguments

SCRATCH = {"residual": {"form": "none"}}
FAMILIES: dict[str, dict[str, Any]] = {
    "MBPG": {"algorithm": "mbpg"},
    "MBPG-scratch": {"algorithm": "mbpg"} | SCRATCH,
    "LQR": {"algorithm": "lqr"},
    "MBPG-no-errors": {"algorithm": "mbpg", "error_features": False} | SCRATCH,
    "PPO-no-errors": {"algorithm": "ppo", "error_features": False},
    "SAC-no-errors": {"algorithm": "sac", "error_features": False},
    "PPO": {"algorithm": "ppo"},
    "PPO-scratch": {"algorithm": "ppo"} | SCRATCH,
    "SAC": {"algorithm": "sac"},
    "CMA-ES": {"algorithm": "cmaes"},
}


def measure_race(name: str, seed: int, seconds: float, step_ms: float = 0.0, **options: Any) -> dict[str, Any]:
    """Train with the default options, and measure what is delivered."""
    get_spec(name)  # a user's script has imported its packages before it trains
    env = partial(Slowed, partial(Plant, name), step_ms / 1e3) if step_ms else partial(Plant, name)
    with tempfile.TemporaryDirectory() as place:
        options |= {"time_budget": seconds, "seed": seed, "run": f"{place}/run", "show": "none"}
        run = ss.train(env, base=partial(PID, name), **options)
        gain = measure_gain(name, ss.load(run))
    trials = run.summary["attempts"]
    winner = next(trial["name"] for trial in trials if trial["number"] == run.summary["best_attempt"])
    return {
        "gain": gain,
        "delivered": {"controller": "the controller", "tuned": "tuned gains"}.get(run.verdict.delivery, winner),
        "stresses": [each.outcome for each in run.verdict.stresses],
        "verdict": str(run.verdict),
        "work": run.summary["work_seconds"],
        "trials": {trial["name"]: [trial["steps"], trial["failure"] or trial["history"]] for trial in trials},
    }


def measure_family(name: str, seed: int, seconds: float, family: str) -> dict[str, Any]:
    """Measure the same for one candidate, which has all cores."""
    with patch("slipstream.training.race.budget.list_candidates", return_value={}):
        return measure_race(name, seed, seconds, **FAMILIES[family])


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=DEVELOPMENT, default=DEVELOPMENT, metavar="NAME")
    parser.add_argument("--alone", nargs="+", choices=list(FAMILIES), default=[])
    parser.add_argument("--step-ms", nargs="+", type=float, default=[])
    add_budget_arguments(parser)
    arguments = parser.parse_args()
    measurements = Measurements(arguments.keep)
    seconds = arguments.seconds
    columns: dict[str, tuple[Any, ...]] = {"race": (measure_race, seconds)}
    columns |= {f"{each:g} ms a step": (measure_race, seconds, each) for each in arguments.step_ms}
    columns |= {f"{each} alone": (measure_family, seconds // 2, each) for each in arguments.alone}
    print(about()["machine"])
    print(f"\n| plant | {' | '.join(columns)} | delivered by the race |\n{'| --- ' * (2 + len(columns))}|")
    medians, wins = [], []
    for name in arguments.only:
        runs = [
            [measurements.map(measure, [name], seed, *further)[0] for seed in arguments.seeds]
            for measure, *further in columns.values()
        ]
        medians.append(median(run["gain"] for run in runs[0]))
        wins += [run["delivered"] != "the controller" for run in runs[0]]
        cells = [" · ".join(f"{run['gain']:.2f}" for run in column) for column in runs]
        print(f"| {name} | {' | '.join(cells)} | {' · '.join(run['delivered'] for run in runs[0])} |", flush=True)
    print(f"\nthe race: {sum(wins)} wins in {len(wins)} runs; median {median(medians):.2f}; lowest {min(medians):.2f}")


if __name__ == "__main__":
    main()
