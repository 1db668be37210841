"""Learning from few steps.

    python -m benchmarks.learning.few_steps [--parts mujoco waits] [--seeds 3] [--only NAME ...]

mujoco: the return of xqc's deterministic policy after 50,000 steps, beside published means on the tasks' v4.
waits: the score of the command with no option after 5,000 steps of simulators that wait, beside PPO's.
"""

from __future__ import annotations

import argparse
from functools import partial

import gymnasium as gym

import slipstream as ss
from benchmarks.common.figures import about
from benchmarks.learning.defaults import workaday
from benchmarks.learning.defaults.measure import at_random, by_policy, mean_return, score, trained
from benchmarks.system.asynchrony import Waiting

PUBLISHED = {  # SAC, DroQ and XQC, from the result files of Palenicek et al. 2025 and Lee et al. 2025
    "Hopper-v5": (530, 1_569, 2_735),
    "Walker2d-v5": (384, 1_114, 2_374),
    "HalfCheetah-v5": (4_212, 6_383, 6_754),
}


def mujoco(seeds: int, only: list[str]) -> None:
    """Returns and minutes of each seed."""

    def measure(run: ss.Result) -> str:
        return f"{ss.evaluate(run, 10).mean:,.0f} ({run.seconds / 60:.0f} min)"

    print("\n| environment | xqc | random play | SAC | DroQ | XQC |\n" + "| --- " * 6 + "|")
    for env in (env for env in PUBLISHED if not only or env in only):
        each = " · ".join(trained(env, 50_000, seed, measure, algorithm="xqc") for seed in range(seeds))
        random, others = (
            mean_return(partial(gym.make, env), at_random, 10),
            " | ".join(f"{v:,}" for v in PUBLISHED[env]),
        )
        print(f"| {env} | {each} | {random:,.0f} | {others} |", flush=True)


def waits(seeds: int, only: list[str]) -> None:
    """Scores of each seed; 0 is random play and 1 the environment's rule."""
    print("\n| environment | no option | PPO, where that is not the default |\n| --- | --- | --- |")
    for kind in (kind for kind in workaday.ALL if not only or kind.__name__ in only):

        def measure(run: ss.Result, kind: type = kind) -> str:
            return f"{score(kind, by_policy(ss.load(run))):.2f} ({run.summary['algorithm']})"

        train = partial(trained, Waiting, 5_000, measure=measure, env_kwargs={"kind": kind})
        default = [train(seed) for seed in range(seeds)]
        ppo = [train(seed, algorithm="ppo") for seed in range(seeds) if "ppo" not in default[0]]
        print(f"| {kind.__name__} | {' · '.join(default)} | {' · '.join(ppo)} |", flush=True)


PARTS = {part.__name__: part for part in (mujoco, waits)}


def main() -> None:
    """Measure and print the tables."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--parts", nargs="+", default=list(PARTS), choices=list(PARTS))
    parser.add_argument("--seeds", type=int, default=3)
    parser.add_argument("--only", nargs="+", default=[], metavar="NAME")
    a = parser.parse_args()
    print(about()["machine"])
    for name in a.parts:
        PARTS[name](a.seeds, a.only)


if __name__ == "__main__":
    main()
