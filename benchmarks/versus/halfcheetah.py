"""HalfCheetah-v5, learning on: Slipstream beside Stable-Baselines3, in turn, with PPO at the same epochs and batches.

Both sides: rollouts of 2,048 steps in all, minibatches of 64 rows, 10 epochs, two layers of 64 units for policy and
for value, observations and rewards normalized. Slipstream's two workers make half of every minibatch each (rule
`sync`). The bound and its share are those of atari.py.

    pip install 'slipstream-rl[mujoco,bench]'
    python -m benchmarks.versus.halfcheetah  # three turns, about 5 minutes on two quiet cores
    python -m benchmarks.versus.halfcheetah --quick  # one turn
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

from benchmarks.common.throughput import Contest, Contestant, command, parts, timed

ME = Path(__file__).resolve()
TASK = "HalfCheetah-v5"
SAME = (
    "--algo.epochs",
    "10",
    "--net.hidden",
    "64",
    "64",
    "--net.activation",
    "tanh",
    "--net.log-std",
    "0",
    "--algo.gamma",
    "0.99",
    "--algo.gae-lambda",
    "0.95",
)
OURS = {  # name -> (title, options)
    "ppo": (
        "PPO, sync, 2 workers x 4 copies",
        ("--algo", "ppo", "--copies", "4", "--algo.rollout-steps", "256", "--algo.minibatches", "32", *SAME),
    ),
    "appo": (
        "APPO, 2 actors x 8 copies",
        (
            "--algo",
            "appo",
            "--copies",
            "8",
            "--algo.rollout-steps",
            "256",
            "--algo.minibatches",
            "32",
            "--split.max-lag",
            "2000",
            *SAME,
        ),
    ),
}
STEPS = {"ppo": 60_000, "appo": 60_000, "sb3-ppo": 20_480}
PEERS = {"ppo": "sb3-ppo", "appo": "sb3-ppo"}


def contestants() -> list[Contestant]:
    """Everyone that takes part, in the order of a turn."""
    train = ("-m", "slipstream", "train", TASK, "--json", "--watch.checkpoint-every", "0")
    found = [
        Contestant(name, title, (*train, *options, "--total-steps", str(STEPS[name])), True)
        for name, (title, options) in OURS.items()
    ]
    theirs = "Stable-Baselines3 PPO, 8 copies, 1 thread", "Stable-Baselines3 PPO, 8 copies, 2 threads"
    return found + [
        Contestant(f"sb3-ppo-{i}", title, (str(ME), "--side", f"sb3-ppo-{i}"), False)
        for i, title in enumerate(theirs, 1)
    ]


def stable_baselines(name: str, seed: int) -> dict[str, Any]:
    """Train PPO of Stable-Baselines3; the last digit of the name is its threads."""
    import torch
    from stable_baselines3 import PPO
    from stable_baselines3.common.env_util import make_vec_env
    from stable_baselines3.common.vec_env import VecNormalize

    torch.set_num_threads(int(name[-1]))

    env = VecNormalize(make_vec_env(TASK, 8, seed=seed))
    model = PPO("MlpPolicy", env, n_steps=256, batch_size=64, n_epochs=10, learning_rate=3e-4, seed=seed, device="cpu")
    return timed(model, STEPS["sb3-ppo"])


def main() -> int:
    """HalfCheetah."""
    costs = lambda name: parts(OURS[name][1], TASK, 2.0)  # noqa: E731
    return command(Contest(ME, __doc__ or "", TASK, contestants(), PEERS, costs, stable_baselines))


if __name__ == "__main__":
    sys.exit(main())
