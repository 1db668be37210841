"""Plays a scenario with fixed random actions, so that two episodes differ only by their options."""

from __future__ import annotations

import copy
from collections.abc import Iterator
from typing import Any

from slipstream.config.user_code.argument_values import copy_argument
from slipstream.config.values import Json
from slipstream.envs.core.failures import HEARTBEAT


def play_randomly(env: Any, seed: int, options: Json) -> Iterator[tuple[Any, ...]]:
    """Yield the first observation in a tuple, and then what each step returns. It raises what the environment does."""
    actions = copy.deepcopy(env.action_space)
    actions.seed(0)
    yield (env.reset_with_options(seed, copy_argument(options))[0],)
    while True:
        HEARTBEAT.get()()
        step = env.step(actions.sample())
        yield step
        if step[2] or step[3]:
            return
