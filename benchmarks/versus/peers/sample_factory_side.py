"""Sample Factory's APPO on Pong, for `atari.py --sample-factory PYTHON`, whose environment of its own it needs.

    python -m venv sf && sf/bin/pip install torch==2.13.0 'numpy<2' sample-factory 'ale-py>=0.10'
    python -m benchmarks.versus.pong --sample-factory sf/bin/python

Prints one JSON object: agent steps (not frames) and seconds between its first training iteration and its last.
"""

import argparse
import json
import os
import tempfile
import time
from typing import Any

GAME = "atari_pong"  # its name of PongNoFrameskip-v4
SKIP = 4  # frames a step; it counts frames


def make(*arguments: Any, **more: Any) -> Any:
    """Its own environment, in a process that may not know ale-py's games yet."""
    from ale_py import registration
    from sf_examples.atari.atari_utils import make_atari_env

    registration.register_v0_v4_envs()
    return make_atari_env(*arguments, **more)


def main() -> None:
    """Train for some steps."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--epochs", type=int, default=1)
    parser.add_argument("--steps", type=int, default=10_000)
    parser.add_argument("--seed", type=int, default=0)
    a = parser.parse_args()
    from sample_factory.algo.runners.runner import AlgoObserver
    from sample_factory.envs.env_utils import register_env
    from sample_factory.train import make_runner
    from sf_examples.atari.train_atari import parse_atari_args

    seen: list[tuple[float, int]] = []

    class Clock(AlgoObserver):  # type: ignore[misc]
        """Notes how far it is."""

        def on_training_step(self, runner, training_iteration_since_resume):  # type: ignore[no-untyped-def]
            frames = sum(runner.env_steps.values())
            if frames:
                seen.append((time.monotonic(), frames // SKIP))

    out = os.dup(1)
    os.dup2(2, 1)  # its log does not belong to the answer
    with tempfile.TemporaryDirectory() as place:
        register_env(GAME, make)
        options = {
            "algo": "APPO",
            "env": GAME,
            "experiment": "side",
            "train_dir": place,
            "device": "cpu",
            "seed": a.seed,
            "async_rl": True,
            "num_workers": 2,
            "num_envs_per_worker": 8,
            "worker_num_splits": 2,
            "rollout": 32,
            "batch_size": 256,
            "num_batches_per_epoch": 2,
            "num_epochs": a.epochs,
            "train_for_env_steps": a.steps * SKIP,
        }
        _, runner = make_runner(parse_atari_args([f"--{name}={value}" for name, value in options.items()]))
        runner.register_observer(Clock())
        runner.init()
        runner.run()
    (begun, first), (ended, last) = seen[0], seen[-1]
    os.write(out, json.dumps({"steps": last - first, "seconds": ended - begun}).encode() + b"\n")


if __name__ == "__main__":
    main()
