"""A3C and IMPALA with hindsight and without: the share of episodes that reach their goal.

python -m benchmarks.learning.hindsight                                              # bit flipping, 8 bits
python -m benchmarks.learning.hindsight --env FetchReach-v4 --steps 150_000 --seeds 3   # a robot arm (extra robotics)
"""

from __future__ import annotations

import argparse
import tempfile
from typing import Any

import slipstream as ss

FLIPPING = "slipstream/BitFlipping-v0"


def reached(env: str, algorithm: str, hindsight: bool, bits: int, steps: int, seed: int) -> float:
    """Train one run in a directory that is thrown away; the success rate of 200 episodes with the likeliest actions.

    But for the bits, settings are those of the environment's preset.
    """
    options: dict[str, Any] = {} if hindsight else {"algo": {"hindsight": 0}}
    if env == FLIPPING:
        algo = {"hindsight": int(hindsight), "rollout_steps": 2 * bits, "gamma": 0.98, "learning_rate": 1e-3}
        options = {
            "env_kwargs": {"bits": bits},
            "workers": 1,
            "copies": 2,
            "net": {"hidden": (256,), "activation": "relu"},
            "algo": {**algo, "entropy": 0.01},
        }
    with tempfile.TemporaryDirectory() as place:
        run = ss.train(env, algorithm=algorithm, total_steps=steps, seed=seed, run=f"{place}/r", show="none", **options)
        return ss.evaluate(run, episodes=200).success_rate or 0.0


def main() -> None:
    """Print a line for each algorithm, with and without."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--env", default=FLIPPING)
    parser.add_argument("--bits", type=int, default=8)
    parser.add_argument("--steps", type=int, default=100_000)
    parser.add_argument("--seeds", type=int, default=5)
    parser.add_argument("--algorithms", nargs="+", default=["a3c", "impala"])
    a = parser.parse_args()
    print(f"{a.env}, {a.steps:,} steps; share of 200 episodes that reach their goal, seed after seed")
    for algorithm in a.algorithms:
        for hindsight in (False, True):
            rates = [reached(a.env, algorithm, hindsight, a.bits, a.steps, seed) for seed in range(a.seeds)]
            name = "with hindsight" if hindsight else "without"
            print(f"{algorithm:7} {name:14}  {' · '.join(f'{r:.1%}' for r in rates)}", flush=True)


if __name__ == "__main__":
    main()
