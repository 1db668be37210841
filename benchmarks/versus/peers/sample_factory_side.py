"""Sample Factory's APPO, for `versus.sample_factory`, `versus.pong` and `learning.atari`, in its own environment:

    python -m venv sf && sf/bin/pip install torch==2.13.0 'numpy<2' sample-factory 'ale-py>=0.10' mujoco imageio

Prints one JSON object. Its steps are the agent's, not frames, between the first training iteration and the last.
The settings start from Sample Factory's own examples, and are the fastest of four or five that we tried on two cores.
"""

import argparse
import json
import math
import os
import statistics
import tempfile
import time
from typing import Any

PONG = "atari_pong"  # its name of PongNoFrameskip-v4
SKIP = 4  # frames a step; it counts frames
SETTINGS = {
    PONG: "async_rl=True num_workers=2 num_envs_per_worker=8 worker_num_splits=2 rollout=32 batch_size=256 "
    "num_batches_per_epoch=2",
    "CartPole-v1": "use_rnn=False recurrence=1 with_vtrace=False batch_size=512 reward_scale=0.1 serial_mode=True "
    "async_rl=False num_workers=1 num_envs_per_worker=32 worker_num_splits=1 batched_sampling=True "
    "encoder_mlp_layers=64 learning_rate=3e-3 num_epochs=4 num_batches_per_epoch=2",
    "mujoco_halfcheetah": "num_workers=2 num_envs_per_worker=32 worker_num_splits=1",
}


def make_pong(*arguments: Any, **more: Any) -> Any:
    """Make its own environment, in a process that may not know ale-py's games yet."""
    from ale_py import registration
    from sf_examples.atari.atari_utils import make_atari_env

    registration.register_v0_v4_envs()
    return make_atari_env(*arguments, **more)


def configure(env: str, options: list[str]) -> Any:
    """Register the environment, and parse the options as its example does."""
    from sample_factory.envs.env_utils import register_env

    if env == PONG:
        from sf_examples.atari.train_atari import parse_atari_args

        register_env(PONG, make_pong)
        return parse_atari_args(options)
    if env.startswith("mujoco"):
        from sf_examples.mujoco.train_mujoco import parse_mujoco_cfg, register_mujoco_components

        register_mujoco_components()
        return parse_mujoco_cfg(options)
    from sf_examples.train_gym_env import make_gym_env_func, parse_custom_args

    register_env(env, make_gym_env_func)
    return parse_custom_args(options)


def main() -> None:
    """Train for some steps, or until the mean return of the last 100 episodes has reached the target."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--env", choices=list(SETTINGS), default=PONG)
    parser.add_argument("--epochs", type=int)
    parser.add_argument("--steps", type=int, default=10_000)
    parser.add_argument("--target", type=float)
    parser.add_argument("--seconds", type=float, default=math.inf, help="of training, after which it is stopped")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--set", nargs="*", default=[], metavar="NAME=VALUE", help="other settings")
    a = parser.parse_args()
    from sample_factory.algo.runners.runner import AlgoObserver
    from sample_factory.train import make_runner

    skip = SKIP if a.env == PONG else 1
    seen: list[tuple[float, int]] = []
    result: dict[str, Any] = {"solved_at": None, "mean_return": None}

    class Clock(AlgoObserver):  # type: ignore[misc]
        """Notes how far it is, and stops it at the target."""

        def on_training_step(self, runner: Any, training_iteration_since_resume: int) -> None:
            steps = sum(runner.env_steps.values()) // skip
            if not steps or result["solved_at"]:
                return
            seen.append((time.monotonic(), steps))
            returns = runner.policy_avg_stats.get("reward", [()])[0]
            if returns:
                result["mean_return"] = statistics.fmean(returns)
            if len(returns) == runner.cfg.stats_avg and a.target is not None and result["mean_return"] >= a.target:
                result["solved_at"] = steps
            if result["solved_at"] or seen[-1][0] - seen[0][0] > a.seconds:
                runner.cfg.train_for_env_steps = 0

    out = os.dup(1)
    os.dup2(2, 1)  # its log does not belong to the answer
    with tempfile.TemporaryDirectory() as place:
        options = ["algo=APPO", f"env={a.env}", "experiment=side", f"train_dir={place}", "device=cpu", f"seed={a.seed}"]
        options += [*SETTINGS[a.env].split(), f"train_for_env_steps={a.steps * skip}", *a.set]
        options += [f"num_epochs={a.epochs}"] if a.epochs else []
        _, runner = make_runner(configure(a.env, [f"--{option}" for option in options]))
        runner.register_observer(Clock())
        runner.init()
        runner.run()
    (begun, first), (ended, last) = seen[0], seen[-1]
    result |= {"steps": last - first, "seconds": ended - begun, "first_step_clock": begun}
    result["steps_per_second"] = result["steps"] / result["seconds"]
    os.write(out, json.dumps(result).encode() + b"\n")


if __name__ == "__main__":
    main()
