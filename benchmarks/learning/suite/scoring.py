"""Plays the same episodes of a task with every policy."""

from __future__ import annotations

import os
import tempfile
import warnings
from collections.abc import Callable
from typing import Any

import gymnasium as gym

import slipstream as ss
from benchmarks.learning.suite import tasks
from benchmarks.learning.suite.unseen_tasks import TEST

TASKS = tasks.DEVELOPMENT | TEST
MAX_EPISODE_STEPS = 3_000
Act = Callable[[gym.Env, Any, Any], Any]  # gets the environment, its observation and its action mask


def silence_packages() -> None:
    """Keep the tasks' packages from opening windows and from warning."""
    os.environ.update(MPLBACKEND="Agg", SDL_VIDEODRIVER="dummy", MUJOCO_GL="disable")
    warnings.simplefilter("ignore")


def measure_return(name: str, act: Act, reset: Callable[[], None] = lambda: None) -> float:
    """Average the returns of the task's episodes."""
    env, episodes, total = TASKS[name].make(), TASKS[name].episodes, 0.0
    env.action_space.seed(0)
    for episode in range(episodes):
        obs, info = env.reset(seed=1000 + episode)
        reset()
        for _ in range(MAX_EPISODE_STEPS):
            obs, reward, terminated, truncated, info = env.step(act(env, obs, info.get("action_mask")))
            total += float(reward)
            if terminated or truncated:
                break
    env.close()
    return total / episodes


def measure_random_play(name: str) -> float:
    """Measure the return that scores 0."""
    return measure_return(name, lambda env, _, mask: env.action_space.sample(mask))


def measure_policy(name: str, policy: ss.Policy) -> float:
    """Measure the return of a policy as it is delivered."""
    return measure_return(name, lambda _, obs, mask: policy.act(obs, action_mask=mask), policy.reset)


def measure_default(name: str, seed: int, **options: Any) -> float:
    """Train with the task's steps, and measure the policy's return."""
    task = TASKS[name]
    with tempfile.TemporaryDirectory() as place:
        run = ss.train(task.make, total_steps=task.steps, seed=seed, run=f"{place}/run", show="none", **options)
        return measure_policy(name, ss.load(run))
