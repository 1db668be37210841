"""The returns of the user's own loop. It shares no code with Slipstream's evaluation."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from functools import partial
from typing import Any

import numpy as np

from benchmarks.learning.fair_test import controllers
from benchmarks.learning.fair_test.environments import Plain

FIRST_SEED = 10_000
Begin = Callable[[Plain], Callable[[np.ndarray], np.ndarray]]  # gives the actions of one episode


def play_plainly(make: Callable[[], Plain], begin: Begin, episodes: int) -> np.ndarray:
    """Return the returns. Each episode has the controller of a new process, and a new environment unless it walks."""
    returns = np.zeros(episodes)
    env = None
    for number in range(episodes):
        np.random.seed(FIRST_SEED + number)  # noqa: NPY002
        controllers.forget_state()
        env = env or make()
        obs, _ = env.reset(seed=FIRST_SEED + number)
        act = begin(env)
        is_over = False
        while not is_over:
            obs, reward, _, is_over, _ = env.step(np.float32(act(obs)))
            returns[number] += reward
        if not env.WALKS or number == episodes - 1:
            env = env.close()
    return returns


def begin_controller(kind: str) -> Begin:
    """Deploy a controller."""

    def begin(env: Plain) -> Any:
        controller = controllers.CONTROLLERS[kind]()
        act = controller() if inspect.isclass(controller) else controller
        if kind == "wall clock":
            return partial(act, dt=1.0)
        return partial(act, env=env) if kind == "reads the environment" else act

    return begin


def begin_policy(policy: Any) -> Begin:
    """Deploy a loaded policy."""

    def begin(env: Plain) -> Any:
        policy.reset()
        return partial(policy.act, env=env) if policy.needs_base else policy.act

    return begin
