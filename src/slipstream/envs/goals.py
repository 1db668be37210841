"""Environments with goals: what is reached, what is wanted, and the reward that the two make."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, cast

import numpy as np
from gymnasium import spaces
from numpy.typing import NDArray

from slipstream.envs.spaces import Observations, is_picture, leaves, width
from slipstream.errors import ConfigError

Array = NDArray[Any]
REACHED, WANTED = "achieved_goal", "desired_goal"
IN_MAZES = 0.45  # distance at which a goal of gymnasium-robotics' mazes is reached


class Goals:
    """Where the goals are in encoded observations `[..., width]`, and what a step is worth that led to one."""

    def __init__(
        self, encoder: Observations, reward: Callable[[Any, Any, Any], Any],
        terminated: Callable[[Any, Any, Any], Any] | None = None,
    ) -> None:  # fmt: skip
        """`encoder`: of a Dict."""
        self.encoder, self.reward, self.terminated, self.parts = encoder, reward, terminated, places(encoder)
        space: Any = encoder.space
        self.forms = {name: space.spaces[name].shape or () for name in (REACHED, WANTED)}
        self.together = True  # whether the environment computes the rewards of many steps at once

    def reached(self, seen: Array) -> Array:
        """What had been reached in observations `[N, width]`."""
        return np.asarray(self.encoder.numbers(seen)[..., self.parts[REACHED]])

    def wanted(self, seen: Array) -> Array:
        """What is wanted in observations `[N, width]`."""
        return np.asarray(self.encoder.numbers(seen)[..., self.parts[WANTED]])

    def want(self, seen: Array, rows: Array, goals: Array) -> None:
        """Put other goals into some rows of observations."""
        self.encoder.numbers(seen)[rows, self.parts[WANTED]] = goals

    def rewards(self, reached: Array, wanted: Array) -> Array:
        """Rewards `[N]` of steps that led to what was reached, for those who wanted something.

        Raises:
            ConfigError: the environment cannot say.
        """
        a, b = reached.reshape(-1, *self.forms[REACHED]), wanted.reshape(-1, *self.forms[WANTED])
        if self.together:
            try:
                found = np.asarray(self.reward(a, b, {}), np.float32)
                if found.shape == (len(a),):
                    return found
            except Exception:  # whatever it makes of arrays with one dimension more
                pass
            self.together = False
        try:
            return np.array([float(self.reward(x, y, {})) for x, y in zip(a, b, strict=True)], np.float32)
        except Exception as e:
            raise ConfigError(
                f"hindsight: compute_reward(achieved_goal, desired_goal, info) of the environment does not say "
                f"what another goal would have been worth: {type(e).__name__}: {e}. Without hindsight it is not asked"
            ) from e

    def ends(self, reached: Array, wanted: Array) -> Array | None:
        """Whether the episode ends `[N]` with what was reached, for those who wanted something; None if not known."""
        if self.terminated is None:
            return None
        a, b = reached.reshape(-1, *self.forms[REACHED]), wanted.reshape(-1, *self.forms[WANTED])
        try:
            found = np.asarray(self.terminated(a, b, {}))
            if found.shape == (len(a),):
                return found.astype(bool)
        except Exception:  # it takes one at a time
            pass
        return np.array([bool(self.terminated(x, y, {})) for x, y in zip(a, b, strict=True)], bool)


def places(encoder: Observations) -> dict[str, slice]:
    """Where each part of a Dict is in its encoded observations, pictures left out."""
    found, at, space = {}, 0, cast(spaces.Dict, encoder.space)
    for name, part in space.spaces.items():
        size = sum(width(leaf) for leaf in leaves(part) if encoder.parts is None or not is_picture(leaf))
        found[name] = slice(at, at + size)
        at += size
    return found


def has_goals(env: Any) -> bool:
    """Whether an environment's rows say what is reached and what is wanted."""
    space = getattr(getattr(env, "encoder", None), "space", None)
    return isinstance(space, spaces.Dict) and {REACHED, WANTED} <= set(space.spaces)


def places_of_goals(env: Any) -> tuple[slice, slice] | None:
    """Where in an environment's rows is what is reached and what is wanted; None unless both are, of one size."""
    if not has_goals(env):
        return None
    reached, wanted = (places(env.encoder)[name] for name in (REACHED, WANTED))
    return (reached, wanted) if reached.stop - reached.start == wanted.stop - wanted.start else None


def goals_of(env: Any) -> Goals | None:
    """The goals of an environment's rows; None where it has none. Raises as `goals_in`."""
    copies = getattr(env, "envs", None)
    return goals_in(env.encoder, copies[0]) if copies and has_goals(env) else None


def goals_in(encoder: Observations, env: Any) -> Goals:
    """The goals in observations encoded so, with the rewards of a copy of the environment.

    Raises:
        ConfigError: it has no `compute_reward`.
    """
    reward = getattr(env.unwrapped, "compute_reward", None)
    if reward is None:
        raise ConfigError(
            "hindsight: the environment has goals but no compute_reward(achieved_goal, desired_goal, info), "
            "which says what other goals would have been worth; go without hindsight"
        )
    return Goals(encoder, reward, terminated_of(env.unwrapped))


def terminated_of(env: Any) -> Callable[[Any, Any, Any], Any] | None:
    """The environment's `compute_terminated`, if it has one.

    That of gymnasium-robotics' mazes takes one place at a time, which is most of a learner's time where two levels
    learn with hindsight; so here is the same for many.
    """
    theirs: Callable[[Any, Any, Any], Any] | None = getattr(env, "compute_terminated", None)
    if getattr(theirs, "__module__", "").startswith("gymnasium_robotics.envs.maze."):
        return lambda reached, wanted, info: (
            (np.linalg.norm(reached - wanted, axis=-1) <= IN_MAZES) & (not env.continuing_task)
        )
    return theirs
