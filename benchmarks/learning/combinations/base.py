"""Whether the tutorial's network starts as the PI controller of README's tank, and then beats it.

    python -m benchmarks.learning.combinations.base [--only base cloning] [--seeds 0 1 2] [--raw]

The first return is that of the policy before RL, in the same episodes as the controller's beside it. The last three
columns are of the verdict. The observations are normalized, unless `--raw` is given.
"""

from __future__ import annotations

import argparse
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import slipstream as ss
from examples.tutorial.net import ActorCritic
from examples.tutorial.tank import PI, Tank

OPTIONS = {"network": ActorCritic, "workers": 1, "backend": "thread", "stress": False, "show": "none"}
METHODS = {
    "base": {"base": PI, "total_steps": 30_000, "residual.noise": 0.1},
    "cloning": {"init": PI, "total_steps": 50_000},
}
EPISODES = 10


def play_episodes(begin: Callable[[], Callable[[Any], Any]]) -> float:
    """Return the mean return in a plain loop; `begin` returns what acts in a new episode."""
    env = Tank()
    total = 0.0
    for seed in range(EPISODES):
        obs, _ = env.reset(seed=seed)
        act = begin()
        is_over = False
        while not is_over:
            obs, reward, _, is_over, _ = env.step(act(obs))
            total += reward
    return total / EPISODES


def measure_run(method: str, seed: int, is_raw: bool, place: Path) -> str:
    """Train one run, and return its row."""
    options = OPTIONS | METHODS[method] | {"seed": seed, "normalize_observations": not is_raw}
    verdict = ss.train(Tank, run=place / "run", **options).verdict
    if "base" in options:
        ss.train(Tank, run=place / "start", **options | {"total_steps": 0, "verdict": False})
        policy = ss.load(place / "start", "last")
    else:
        policy = ss.load(place / "run" / "checkpoints" / "clone")

    def begin_policy() -> Callable[[Any], Any]:
        policy.reset()
        return policy.act

    (compared,) = verdict.comparisons
    first = f"{play_episodes(begin_policy):.4f} | {play_episodes(PI):.4f}"
    gain = f"{compared.difference:+.2f} ({compared.low:.2f} to {compared.high:.2f})"
    return f"| {method} | {seed} | {first} | {compared.mean:.2f} | {gain} | {verdict.outcome} |"


def main() -> None:
    """Print a row for each method and seed."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", nargs="+", choices=list(METHODS), default=list(METHODS))
    parser.add_argument("--seeds", nargs="+", type=int, default=[0, 1, 2])
    parser.add_argument("--raw", action="store_true")
    arguments = parser.parse_args()
    print("| method | seed | first return | controller | its test | gain | outcome |\n" + "| --- " * 7 + "|")
    for method in arguments.only:
        for seed in arguments.seeds:
            with tempfile.TemporaryDirectory() as place:
                print(measure_run(method, seed, arguments.raw, Path(place)), flush=True)


if __name__ == "__main__":
    main()
