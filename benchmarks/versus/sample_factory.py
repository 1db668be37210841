"""The time to a return on CartPole and HalfCheetah, beside Sample Factory 2, in turns.

    python -m benchmarks.versus.sample_factory sf/bin/python  # peers/sample_factory_side.py says how to make it

Both sides stop when the mean return of their last 100 training episodes reaches the target. "Training" is the time from
the first step to that point, and the wall time is that of the whole command. `versus.pong` has the speeds on Pong.
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path
from typing import NamedTuple

from benchmarks.common.figures import about, median_and_range
from benchmarks.common.time_to_target import Contestant, every_seed, one_run, table, values

SIDE = str(Path(__file__).resolve().parent / "peers" / "sample_factory_side.py")


class Race(NamedTuple):
    """The arguments of both sides, and the return at which they stop."""

    ours: str
    theirs: str
    target: float


RACES = {
    "cartpole": Race("CartPole-v1", "--env CartPole-v1 --steps 2000000", 475),
    "halfcheetah": Race("HalfCheetah-v4 --total-steps 1000000", "--env mujoco_halfcheetah --steps 2000000", 1000),
}


def list_contestants(race: Race, python: str) -> list[Contestant]:
    """List Slipstream with its default options, and Sample Factory."""
    train = f"-m slipstream train {race.ours} --target-return {race.target} --no-verdict --json".split()
    side = SIDE, *race.theirs.split(), "--target", str(race.target)
    return [
        Contestant("slipstream", "Slipstream", tuple(train), ours=True),
        Contestant("sample-factory", "Sample Factory", side, python=python),
    ]


def main() -> None:
    """Measure and print the tables."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("python", help="an interpreter that has Sample Factory")
    parser.add_argument("--races", nargs="+", choices=list(RACES), default=list(RACES))
    parser.add_argument("--seeds", type=int, default=5)
    a = parser.parse_args()
    print(about()["machine"])
    for name in a.races:
        everyone = list_contestants(RACES[name], str(Path(a.python).absolute()))
        runs = [one_run(who, seed) for seed in range(a.seeds) for who in everyone]
        for run in runs:
            if "error" in run:
                sys.exit(run["error"])
        print(f"\n{name}, until {RACES[name].target:,.0f}\n", *table(runs, everyone), "", sep="\n")
        for who in everyone:
            print(f"- {who.title}, training, s: {median_and_range(values(runs, who.name, 'training_seconds'), '.1f')}")
        print(*every_seed(runs, everyone), sep="\n", flush=True)


if __name__ == "__main__":
    main()
