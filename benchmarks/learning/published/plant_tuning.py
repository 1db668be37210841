"""Tuning the gains of ten PID controllers of TargetGym, beside Optuna's default sampler with the same steps.

    make published
    .venv-published/bin/python -m benchmarks.learning.published.plant_tuning [--seeds 0 1 2] [--steps 100000]

0 is the author's tuned PID and 1 the MPC, in the ten episodes of the author's own test. Both sides search each gain
within a factor of 100, in logarithms, and begin with the author's values. Optuna's trials share their seeds, and there
are about 100 of them where the steps allow that. The figures are of the values found, whatever a verdict says of them.
"""

from __future__ import annotations

import argparse
import functools
import tempfile
from pathlib import Path
from statistics import median
from typing import Any

import numpy as np

import slipstream as ss
from benchmarks.common.figures import about
from benchmarks.learning.published.plants import (
    DEVELOPMENT,
    FIRST_PLANTS,
    PID,
    Plant,
    compile_plant,
    list_gains,
    measure_gain,
    play_episodes,
)
from benchmarks.learning.time_budget import Measurements

FACTOR, OPTUNA_TRIALS = 100, 100


def locate_gain(controller: PID, gain: str) -> tuple[object, str]:
    """Return the owner of a dotted attribute, and its last name."""
    *path, last = gain.split(".")
    return functools.reduce(getattr, path, controller), last


def make_controller(name: str, values: dict[str, Any]) -> PID:
    """Make the author's controller with other gains."""
    controller = PID(name)
    for gain, value in values.items():
        setattr(*locate_gain(controller, gain), np.array(value) if isinstance(value, list) else value)
    return controller


def measure_tuning(name: str, seed: int, steps: int) -> dict[str, Any]:
    """Tune in this process, which has imported the plant already."""
    options: dict[str, Any] = {"total_steps": steps, "seed": seed, "backend": "thread", "workers": 1, "show": "none"}
    with tempfile.TemporaryDirectory() as place:
        env, base = functools.partial(Plant, name), functools.partial(PID, name)
        run = ss.train(env, base=base, tune=list_gains(name), run=f"{place}/run", **options)
    values = run.verdict.tuning.after
    return {"gain": measure_gain(name, make_controller(name, values)), "outcome": run.verdict.outcome, "values": values}


def measure_optuna(name: str, seed: int, steps: int) -> dict[str, Any]:
    """Let TPE choose a factor for each gain, and take its best trial."""
    import optuna

    optuna.logging.set_verbosity(optuna.logging.WARNING)
    env = Plant(name)
    own = {gain: getattr(*locate_gain(PID(name), gain)) for gain in list_gains(name)}
    episodes = max(1, steps // (OPTUNA_TRIALS * compile_plant(name).length))
    seeds = np.random.default_rng(seed).integers(100, 2**31, episodes).tolist()
    used = 0

    def scale(factors: dict[str, float]) -> PID:
        return make_controller(name, {gain: own[gain] * factor for gain, factor in factors.items()})

    study = optuna.create_study(direction="maximize", sampler=optuna.samplers.TPESampler(seed=seed))
    study.enqueue_trial(dict.fromkeys(own, 1.0))
    while used < steps:
        trial = study.ask()
        controller = scale({gain: trial.suggest_float(gain, 1 / FACTOR, FACTOR, log=True) for gain in own})
        played = play_episodes(env, controller, seeds)
        total = sum(episode.total for episode in played)
        used += sum(len(episode.actions) for episode in played)
        study.tell(trial, total if np.isfinite(total) else -1e30)
    return {"gain": measure_gain(name, scale(study.best_params))}


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=DEVELOPMENT, default=FIRST_PLANTS, metavar="PLANT")
    parser.add_argument("--steps", type=int, default=100_000)
    parser.add_argument("--seeds", type=int, nargs="+", default=[0, 1, 2])
    parser.add_argument("--jobs", type=int, default=2, help="no figure depends on the time")
    parser.add_argument("--keep", type=Path, metavar="FILE", help="JSON of results that are not to be measured again")
    arguments = parser.parse_args()
    measurements = Measurements(arguments.keep)
    names = list(arguments.only)
    print(about()["machine"])
    print(f"\n| search | {' | '.join(names)} | median |\n{'| --- ' * (2 + len(names))}|")
    for side, measure in {"`tune`": measure_tuning, "Optuna": measure_optuna}.items():
        seeds = [
            measurements.map(measure, names, seed, arguments.steps, jobs=arguments.jobs) for seed in arguments.seeds
        ]
        gains = [[run["gain"] for run in runs] for runs in zip(*seeds, strict=True)]
        cells = [" · ".join(f"{gain:.2f}" for gain in own) for own in gains]
        print(f"| {side} | {' | '.join(cells)} | {median(map(median, gains)):.2f} |", flush=True)


if __name__ == "__main__":
    main()
