"""The two sets of tasks, and the score of a policy: (return - naive) / (reference - naive), on the same episodes."""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from typing import Any

import numpy as np

import slipstream as ss
from benchmarks.learning.demanding import development_control, development_operations, unseen_control, unseen_operations
from benchmarks.learning.demanding.task import Array, Task

FAMILIES: dict[str, tuple[type[Task], type[Task]]] = {  # the development task and the test task
    "unstable plant": (development_control.BallBeam, unseen_control.Drone),
    "dead times": (development_control.Distillation, unseen_control.PaperMachine),
    "inventory": (development_operations.LostSales, unseen_operations.SpareParts),
    "queues": (development_operations.CrissCross, unseen_operations.CallCentre),
    "choosing a row": (development_operations.Deliveries, unseen_operations.PrintShop),
    "an action for each row": (development_operations.CarPark, unseen_operations.Freezers),
    "returns that are mostly luck": (development_control.Futures, unseen_control.Tickets),
    "rare catastrophes": (development_control.Reservoir, unseen_control.Island),
    "navigation": (development_control.Crowd, unseen_control.Rover),
    "rare investments": (development_operations.Expansion, unseen_operations.Harbour),
}
DEVELOPMENT = {task.__name__: task for task, _ in FAMILIES.values()}
TEST = {task.__name__: task for _, task in FAMILIES.values()}
TASKS = DEVELOPMENT | TEST
FIRST_SEED = 10_000
Act = Callable[[Any, Any, Any], Any]  # gets the environment, its observation and its action mask


def play_task(name: str, act: Act, reset: Callable[[], None] = lambda: None, episodes: int = 0) -> Array:
    """Return the returns of a task's scoring episodes. This loop shares no code with Slipstream's evaluation."""
    env: Any = TASKS[name]()
    returns = np.zeros(episodes or env.EPISODES)
    for episode in range(len(returns)):
        obs, _ = env.reset(seed=FIRST_SEED + episode)
        reset()
        terminated = truncated = False
        while not (terminated or truncated):
            mask = env.action_masks() if hasattr(env, "action_masks") else None
            obs, reward, terminated, truncated, _ = env.step(act(env, obs, mask))
            returns[episode] += reward
    return returns


def play_rule(name: str, rule: str, episodes: int = 0) -> Array:
    """Return the returns of `naive` or `reference`."""
    return play_task(name, lambda env, obs, _: getattr(env, rule)(obs), episodes=episodes)


def play_policy(name: str, policy: ss.Policy, episodes: int = 0) -> Array:
    """Return the returns of a policy as it is delivered."""
    return play_task(name, lambda _, obs, mask: policy.act(obs, action_mask=mask), policy.reset, episodes)


@cache
def measure_rules(name: str) -> tuple[float, float]:
    """Measure the mean returns that score 0 and 1."""
    return float(play_rule(name, "naive").mean()), float(play_rule(name, "reference").mean())


class NaiveRule:
    """A task's naive rule as a user's controller. It has a task of its own for the rule's state."""

    def __init__(self, name: str) -> None:
        self.task = TASKS[name]()

    def reset(self) -> None:
        self.task.memo = None

    def __call__(self, obs: Any) -> Any:
        return self.task.naive(obs)
