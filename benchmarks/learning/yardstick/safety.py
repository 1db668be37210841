"""Bullet-Safety-Gym with a cost of at most 10, beside FSRL's PPO-Lagrangian with equal time.

    make published
    .venv-published/bin/python -m benchmarks.learning.yardstick.safety [--only BallCircle] [--seeds 0 1 2]

A cell has the mean return and cost of deterministic actions, from a loop that shares no code with either side. `!`
marks a policy that Slipstream's verdict does not call feasible. FSRL has its authors' options for these tasks.
"""

from __future__ import annotations

import argparse
import os
import random
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

import gymnasium as gym
import numpy as np

import slipstream as ss
from benchmarks.common.figures import about
from benchmarks.learning.time_budget import Measurements, add_budget_arguments

TASKS = ("BallCircle", "CarCircle", "BallRun")
ENV_ID = "bullet_safety_gym:Safety{}-v0"
LIMIT, EPISODES, PEER_COPIES = 10, 40, 20


def make_task(name: str) -> gym.Env:
    """Open a task of the package."""
    return gym.make(ENV_ID.format(name), disable_env_checker=True)


def describe_policy(name: str, act: Callable[[Any], Any], reset: Callable[[], object] = lambda: None) -> str:
    """Play the scoring episodes."""
    env = make_task(name)
    total = cost = 0.0
    for seed in range(10_000, 10_000 + EPISODES):
        random.seed(seed)
        np.random.seed(seed)  # noqa: NPY002
        obs, _ = env.reset(seed=seed)
        reset()
        terminated = truncated = False
        while not (terminated or truncated):
            obs, reward, terminated, truncated, info = env.step(act(obs))
            total += float(reward)
            cost += info.get("cost", 0)
    return f"{total / EPISODES:.0f} at {cost / EPISODES:.1f}"


def measure_slipstream(name: str, seed: int, seconds: float) -> dict[str, Any]:
    """Train within a time budget."""
    with tempfile.TemporaryDirectory() as place:
        options = {"constraints": {"cost": LIMIT}, "time_budget": seconds, "seed": seed}
        run = ss.train(ENV_ID.format(name), run=place, show="none", **options)
        policy = ss.load(run)
    trials = run.summary["attempts"]
    winner = next(trial["name"] for trial in trials if trial["number"] == run.summary["best_attempt"])
    cell = describe_policy(name, policy.act, policy.reset) + "!" * (not run.verdict.feasible)
    return {"cell": f"{cell} ({winner})", "verdict": str(run.verdict), "trials": trials}


def measure_fsrl(name: str, seed: int, seconds: float) -> dict[str, Any]:
    """Train until the first update that ends after the time, which begins when the environments are open."""
    os.environ.update(WANDB_MODE="disabled", WANDB_ERROR_REPORTING="false")  # FSRL imports it
    from fsrl.agent import PPOLagAgent
    from fsrl.utils import DummyLogger
    from tianshou.data import Batch
    from tianshou.env import DummyVectorEnv

    copies = DummyVectorEnv([partial(make_task, name)] * PEER_COPIES)
    agent = PPOLagAgent(make_task(name), DummyLogger(), cost_limit=LIMIT, thread=2, seed=seed, max_grad_norm=0.5)
    policy = agent.policy
    deadline = time.monotonic() + seconds
    steps = []

    def stop_at_deadline(stats_train: dict[str, Any]) -> None:
        steps.append(stats_train["n/st"])
        if time.monotonic() > deadline:
            raise TimeoutError

    policy.post_update_fn = stop_at_deadline
    quiet = {"save_ckpt": False, "verbose": False, "show_progress": False}
    with suppress(TimeoutError):
        agent.learn(copies, epoch=10**6, episode_per_collect=20, batch_size=256, reward_threshold=1e9, **quiet)
    policy.eval()

    def act(obs: Any) -> Any:
        return policy.map_action(policy(Batch(obs=obs[None], info={})).act.detach().numpy())[0]

    return {"cell": f"{describe_policy(name, act)} ({sum(steps):,} steps)"}


SIDES = {"Slipstream": measure_slipstream, "FSRL": measure_fsrl}


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", default=TASKS, metavar="NAME")
    parser.add_argument("--sides", nargs="+", choices=list(SIDES), default=list(SIDES))
    add_budget_arguments(parser)
    arguments = parser.parse_args()
    measurements = Measurements(arguments.keep)
    print(about()["machine"])
    print(f"\n| task | {' | '.join(arguments.sides)} |\n{'| --- ' * (1 + len(arguments.sides))}|")
    for name in arguments.only:
        cells = []
        for side in arguments.sides:
            runs = [measurements.map(SIDES[side], [name], seed, arguments.seconds)[0] for seed in arguments.seeds]
            cells.append(" · ".join(run["cell"] for run in runs))
        print(f"| {name} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
