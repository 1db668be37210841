"""Games with the derived configuration or their family's preset, beside the untrained policy.

python -m benchmarks.learning.games --parts nim go kuhn leduc
python -m benchmarks.learning.games --parts 2s3z 3s5z --seeds 1   # needs the extra jax

nim        `examples/own_game.py`: the fraction of all defences that the policy beats from the opening position
go         PettingZoo's Go on 5 x 5: score against random play
kuhn       exploitability, with magnetic mirror descent and without the magnet
leduc      exploitability, beside OpenSpiel's NFSP given the same time (pip install dm-tree)
2s3z, 3s5z SMAX: battles won
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import tempfile
from collections.abc import Callable
from functools import cache, partial
from pathlib import Path
from typing import Any

import slipstream as ss
from benchmarks.common.figures import about
from slipstream.envs import factories
from slipstream.evaluation.evaluate import measure
from slipstream.policies.loading import make_untrained_policy
from slipstream.tools.arena.tournament import arena

NIM = f"{Path(__file__).parents[2] / 'examples/own_game.py'}:Nim"
Score = Callable[[ss.Policy], float]


def report(env: str, seeds: int, what: str, score: Score, **options: Any) -> list[ss.Result]:
    """Train with each seed, and print the scores before and after."""
    runs = []
    for seed in range(seeds):
        runs.append(run := ss.train(env, seed=seed, run=tempfile.mkdtemp() + "/run", show="none", **options))
        policy = ss.load(run)
        before = score(make_untrained_policy(policy.run, policy.objects))
        took = f"{run.steps:,} steps in {run.seconds / 60:.1f} minutes"
        print(f"  seed {seed}: {what} {score(policy):.3f}, untrained {before:.3f}; {took}; {run.directory}", flush=True)
    return runs


def defences_beaten(policy: ss.Policy) -> float:
    """The exact probability of winning as the first player against uniform replies; 1 is perfect play."""
    game = factories.Named(NIM)()
    game.reset()

    def after(heaps: tuple[int, ...], heap: int, count: int) -> tuple[int, ...]:
        return tuple(size - count * (i == heap) for i, size in enumerate(heaps))

    @cache
    def wins(heaps: tuple[int, ...]) -> float:
        if not any(heaps):
            return 0.0
        game.heaps = list(heaps)
        left = after(heaps, *game.moves[policy.act({"first": game.observe("first")})["first"]])
        replies = [wins(after(left, heap, count)) for heap, count in game.moves if left[heap] >= count]
        return sum(replies) / len(replies) if replies else 1.0

    return wins(tuple(game.heaps))


def exploitability(policy: ss.Policy) -> float:
    """Exact, by OpenSpiel."""
    return arena([policy, "random"], 2).nash[0] / 2


def kuhn(seeds: int) -> None:
    """The default, and PPO with its entropy alone."""
    report("openspiel:kuhn_poker", seeds, "exploitability", exploitability)
    report("openspiel:kuhn_poker", 1, "without the magnet", exploitability, **{"algo.magnet": 0.0})


def leduc(seeds: int, steps: int = 5_000_000) -> None:
    """NFSP gets as many seconds as each of our runs took."""
    for seed, run in enumerate(
        report("openspiel:leduc_poker", seeds, "exploitability", exploitability, total_steps=steps)
    ):
        command = [
            sys.executable,
            "-m",
            "benchmarks.versus.peers.nfsp_side",
            "leduc_poker",
            str(run.seconds),
            str(seed),
        ]
        found, moves = subprocess.run(command, capture_output=True, text=True, check=True).stdout.split()[-2:]
        print(f"  seed {seed}: NFSP {float(found):.3f} after {int(moves):,} moves", flush=True)


def won(policy: ss.Policy) -> float:
    """Of 256 battles."""
    return measure(policy, policy.run, 256, copies=64).success_rate or 0.0


def battles(name: str, seeds: int) -> None:
    """The preset of SMAX."""
    report(f"jaxmarl:smax/{name}", seeds, "won", won)


PARTS: dict[str, Callable[[int], object]] = {
    "nim": lambda seeds: report(NIM, seeds, "defences beaten", defences_beaten),
    "go": lambda seeds: report(
        "pettingzoo:classic/go_v6",
        seeds,
        "score",
        lambda policy: arena([policy, "random"], 400).score(0, 1),
        env_kwargs={"board_size": 5},
        total_steps=300_000,
    ),
    "kuhn": kuhn,
    "leduc": leduc,
    "2s3z": partial(battles, "2s3z"),
    "3s5z": partial(battles, "3s5z"),
}

if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=list(PARTS))
    parser.add_argument("--seeds", type=int, default=3)
    a = parser.parse_args()
    print(about()["machine"])
    for part in a.parts:
        print(f"\n{part}", flush=True)
        PARTS[part](a.seeds)
