"""Pong, learning on: Slipstream beside Stable-Baselines3, in turn, and the share of what the machine could do.

Contestants are fresh processes that take turns, so a slow minute of the machine hits all of them. All play
PongNoFrameskip-v4 with the same preprocessing (skip 4, 84x84 grey, stack 4, up to 30 no-ops, rewards clipped) and the
same network (Nature CNN); steps a second are counted from the first step of training to the last, learning included.
Memory is the proportional set size of the whole process tree.

The bound: environment, acting and learning alone, each on one core at the batch sizes of the run, in seconds of a core
for each step. Their sum is what a step must cost; the cores over that sum is what nobody can exceed. The share is a
run's rate over the bound; the rest went to cores that were idle, and to time of cores that was spent otherwise.
The last table says on what, by the run's own clocks.

    pip install 'slipstream-rl[atari,bench]'
    python -m benchmarks.versus.pong  # three turns, about 12 minutes on two quiet cores
    python -m benchmarks.versus.pong --quick  # one turn
    python -m benchmarks.versus.pong --only impala sb3-a2c-1
    python -m benchmarks.versus.pong --sample-factory sf/bin/python --only impala appo sample-factory-1 sample-factory-4

Sample Factory needs NumPy < 2 and so an environment of its own: sample_factory_side.py says how to make it.
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

from benchmarks.common.throughput import (
    GAME,
    Contest,
    Contestant,
    command,
    parts,
    timed,
)

ME = Path(__file__).resolve()
IMPALA = "--algo impala --copies 16 --no-normalize-rewards --net.torso nature --net.core none --algo.rollout-steps 20"
APPO = (
    "--algo appo --workers 2 --copies 16 --split.threads 2 --net.torso nature "
    "--algo.rollout-steps 32 --algo.epochs 4 --algo.minibatches 2"
)
A3C = "--algo a3c --update hogwild --copies 16 --net.torso nature --algo.rollout-steps 20"
PPO = (
    "--algo ppo --update sync --copies 8 --net.torso nature --algo.rollout-steps 128 --algo.epochs 4 "
    "--algo.minibatches 8 --algo.normalize-over minibatch --algo.entropy-schedule constant"
)
OURS = {  # algorithm -> (title, options, steps)
    "impala": ("IMPALA, 2 actors, 1 pass", tuple(IMPALA.split()), 16_000),
    "a3c": ("A3C, hogwild, 2 workers, 1 pass", tuple(A3C.split()), 16_000),
    "appo": ("APPO, 2 actors, learner of 2 threads, 4 passes", tuple(APPO.split()), 10_000),
    "ppo": ("PPO, sync, 2 workers, 4 epochs", tuple(PPO.split()), 10_000),
}
THEIRS = {  # name -> (title, steps)
    "sb3-a2c-1": ("Stable-Baselines3 A2C, 16 copies, 1 thread", 4_000),
    "sb3-a2c-2": ("Stable-Baselines3 A2C, 16 copies, 2 threads", 2_000),
    "sb3-ppo-1": ("Stable-Baselines3 PPO, 8 copies, 4 epochs, 1 thread", 3_072),
    "sb3-ppo-2": ("Stable-Baselines3 PPO, 8 copies, 4 epochs, 2 threads", 3_072),
}
PEERS = {"impala": "sb3-a2c", "a3c": "sb3-a2c", "appo": "sb3-ppo", "ppo": "sb3-ppo"}


def contestants() -> list[Contestant]:
    """Everyone that takes part, in the order of a turn."""
    train = ("-m", "slipstream", "train", GAME, "--json", "--watch.checkpoint-every", "0")
    found = [
        Contestant(name, title, (*train, *options, "--total-steps", str(steps)), True)
        for name, (title, options, steps) in OURS.items()
    ]
    return found + [Contestant(name, title, (str(ME), "--side", name), False) for name, (title, _) in THEIRS.items()]


def sample_factory(python: str) -> list[Contestant]:
    """Its APPO with one and with four passes, on 2 workers with 8 copies each."""
    side = str(ME.parent / "peers" / "sample_factory_side.py")
    return [
        Contestant(
            f"sample-factory-{passes}",
            f"Sample Factory APPO, 2 workers, {passes} pass{'es' * (passes > 1)}",
            (side, "--epochs", str(passes), "--steps", str(12_000 // passes)),
            False,
            python,
        )
        for passes in (1, 4)
    ]


def stable_baselines(name: str, seed: int) -> dict[str, Any]:
    """Train A2C or PPO of Stable-Baselines3 with its published settings for Atari; the last digit is its threads."""
    from benchmarks.versus.peers.stable_baselines_side import games, ppo_from_pixels

    threads = int(name[-1])
    if "ppo" in name:
        return timed(ppo_from_pixels(GAME, seed, threads), THEIRS[name][1])

    import torch
    from stable_baselines3 import A2C

    torch.set_num_threads(threads)
    model = A2C("CnnPolicy", games(GAME, seed, 16), ent_coef=0.01, vf_coef=0.25, seed=seed, device="cpu")
    return timed(model, THEIRS[name][1])


# -- the bound -------------------------------------------------------------------------------------


# -- the tables ------------------------------------------------------------------------------------


def main() -> int:
    """Pong."""
    costs = lambda name: parts(OURS[name][1])  # noqa: E731
    contest = Contest(ME, __doc__ or "", GAME, contestants(), PEERS, costs, stable_baselines, sample_factory)
    return command(contest)


if __name__ == "__main__":
    sys.exit(main())
