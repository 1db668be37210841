"""Whether a win on a plant of TargetGym holds in many further episodes, which a plain loop plays.

    make published
    .venv-published/bin/python -m benchmarks.learning.published.plant_wins [--only cstr] [--episodes 1000]

Each run has a time budget with the PID as `base`. A winner and the PID then play the same seeds. The lead is the mean
difference of their returns, with its 95 % interval. The score is of the author's ten episodes: 0 is the PID, and 1 the
MPC. `--keep FILE` also keeps the runs, in a folder beside that file.
"""

from __future__ import annotations

import argparse
import functools
import itertools
import tempfile
from pathlib import Path
from typing import Any

import numpy as np

import slipstream as ss
from benchmarks.common.figures import about
from benchmarks.learning.published.plant_stress import train_policy
from benchmarks.learning.published.plants import AUTHORS_SEEDS, DEVELOPMENT, PID, Plant, measure_gain, play_episodes
from benchmarks.learning.time_budget import Measurements, add_budget_arguments
from slipstream.verdict.statistics.intervals import estimate_mean

FIRST_SEED = 1_000
HEAD = ["plant", "seed", "outcome", "score", "lead", "episodes behind the PID", "sets of ten behind"]


def play_returns(name: str, player: Any, episodes: int) -> np.ndarray:
    """Return the return of each further episode."""
    seeds = range(FIRST_SEED, FIRST_SEED + episodes)
    return np.array([episode.total for episode in play_episodes(Plant(name), player, seeds)])


def measure_lead(name: str, directory: str, episodes: int) -> dict[str, float]:
    """Compare the policy that a run delivers with the PID."""
    policy = ss.load(directory, base=functools.partial(PID, name))
    leads = play_returns(name, policy, episodes) - play_returns(name, PID(name), episodes)
    interval = estimate_mean(leads.tolist())
    sets = np.array_split(leads, max(1, episodes // len(AUTHORS_SEEDS)))
    return {
        "score": measure_gain(name, policy),
        "mean": interval.mean,
        "low": interval.low,
        "high": interval.high,
        "episodes_behind": float(np.mean(leads < 0)),
        "sets_behind": float(np.mean([each.mean() < 0 for each in sets])),
    }


def format_lead(lead: dict[str, float]) -> list[str]:
    """Return the cells of a winner."""
    interval = f"{lead['mean']:.3g} ({lead['low']:.3g} to {lead['high']:.3g})"
    return [f"{lead['score']:.2f}", interval, f"{lead['episodes_behind']:.0%}", f"{lead['sets_behind']:.0%}"]


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=DEVELOPMENT, default=DEVELOPMENT, metavar="NAME")
    parser.add_argument("--episodes", type=int, default=1_000)
    add_budget_arguments(parser)
    arguments = parser.parse_args()
    measurements = Measurements(arguments.keep)
    print(about()["machine"])
    print(f"\n| {' | '.join(HEAD)} |\n{'| --- ' * len(HEAD)}|")
    leads = []
    with tempfile.TemporaryDirectory() as place:
        folder = Path(f"{arguments.keep}.runs" if arguments.keep else place)
        folder.mkdir(exist_ok=True)
        for name, seed in itertools.product(arguments.only, arguments.seeds):
            (run,) = measurements.map(train_policy, [name], seed, arguments.seconds, "default", str(folder))
            cells = ["", "", "", ""]
            if run["outcome"] == "won":
                leads += measurements.map(measure_lead, [name], run["directory"], arguments.episodes)
                cells = format_lead(leads[-1])
            print(f"| {' | '.join([name, str(seed), run['outcome'], *cells])} |", flush=True)
    confirmed = sum(lead["low"] > 0 for lead in leads)
    refuted = sum(lead["high"] < 0 for lead in leads)
    print(f"\nof {len(leads)} wins, {confirmed} are confirmed and {refuted} refuted")


if __name__ == "__main__":
    main()
