"""An episode of an external environment: checks the program's messages, and has a controller answer them."""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Protocol

import numpy as np

from slipstream.config.values import Json
from slipstream.envs.core import infos
from slipstream.envs.description import Description
from slipstream.errors import ArgumentError, ConfigError, abbreviate_value, format_one_line
from slipstream.experience.streams import Report
from slipstream.policies.masks import check_mask
from slipstream.policies.policy import Policy
from slipstream.rollout import Array

LARGEST = float(np.finfo(np.float32).max)


class Play(Protocol):
    """A controller's side of one episode; `action` is its raw answer to the last message."""

    action: Array

    def advance(self, m: Report) -> None:
        """Record the outcome of the last action."""


class Controller(Protocol):
    """Chooses the actions: random play, the actor of a run, or a trained policy."""

    description: Description

    def open(self, first: Report, total_reward: float, length: int) -> Play:
        """Take over an episode, which another controller may have begun."""

    def release(self, play: Any) -> None:
        """The episode has ended or was abandoned. This takes no lock, as the garbage collector may call it."""


class AgentEpisode:
    """One episode of a program that owns its loop. A call that raises a ConfigError changes nothing.

    Attributes:
        total_reward, length: its return and its steps so far.
    """

    def __init__(self, controller: Callable[[Controller | None], Controller], lock: threading.RLock) -> None:
        """`controller` maps the current controller to the one that handles the next message."""
        self._next, self._lock = controller, lock
        self._controller: Controller | None = None
        self._play: Play | None = None
        self.total_reward, self.length, self._ended = 0.0, 0, False

    def act(self, obs: object, reward: object = None, *, action_mask: object = None, info: Json | None = None) -> Any:
        """Return the action for an observation.

        Args:
            obs: an element of the observation space.
            reward: the reward for the previous action; omitted, or 0, in the first call of an episode.
            action_mask: True for each action that is allowed now.
            info: its numbers become metrics, as those of a Gymnasium environment do.

        Raises:
            ConfigError: a value is not finite or does not fit its space. It is a ValueError too.
            RunFailed: training has failed.
        """
        with self._lock:
            if self._play is None and infos.is_numeric(reward) and not np.asarray(reward).any():
                reward = None
            controller = self._next(self._controller)
            m = self._build_message(controller.description, obs, reward, action_mask, info)
            total, length = self.total_reward + m.reward, self.length + (reward is not None)
            if self._play is not None and controller is self._controller:
                self._play.advance(m)
            else:
                self._play, self._controller = controller.open(m, total, length), controller
            self.total_reward, self.length = total, length
            return self._get_action(controller.description, self._play)

    def _get_action(self, env: Description, play: Play) -> Any:
        return env.decoder.unpack(env.decoder.decode(play.action)[0])

    def end(
        self,
        obs: object,
        reward: object,
        *,
        terminated: bool | None = None,
        truncated: bool = False,
        info: Json | None = None,
    ) -> None:
        """End the episode with the outcome of its last action.

        Args:
            obs: the final observation; it may be None if the episode has terminated.
            reward: the reward for the last action.
            terminated: nothing could follow, which is the default. False: a time limit has cut the episode off.
            truncated: another way to say `terminated=False`.
            info: as in `act`; callbacks get it as `Episode.info`.
        """
        with self._lock:
            if self._controller is None or self._play is None:
                raise ArgumentError(f"end: the episode {'has ended' if self._ended else 'has had no action'}")
            terminal = not truncated if terminated is None else bool(terminated)
            m = self._build_message(self._controller.description, obs, reward, None, info, True, terminal)
            self._play.advance(m)
            self.total_reward, self.length = self.total_reward + m.reward, self.length + 1
            self.abandon()

    def abandon(self) -> None:
        """Abandon the episode, as after a crash of the simulator. Its steps count, and its return does not."""
        play, self._play, self._ended = self._play, None, True
        if play is not None and self._controller is not None:
            self._controller.release(play)

    __del__ = abandon

    def _build_message(
        self,
        env: Description,
        obs: Any,
        reward: object,
        mask: object,
        info: Json | None,
        ends: bool = False,
        terminal: bool = False,
    ) -> Report:
        if self._ended:
            raise ArgumentError("act: the episode has ended; agent.episode() begins another")
        if (reward is None) != (self._play is None):
            why = "is missing for the previous action" if reward is None else "an episode's first observation has none"
            raise ArgumentError(f"reward: {why}")
        if info is not None and not isinstance(info, dict):
            raise ArgumentError(f"info: {abbreviate_value(info)} is not a dictionary")
        try:
            earned = 0.0 if reward is None else infos.as_reward(reward)
            if not -LARGEST < earned < LARGEST:
                raise ConfigError(f"reward: {earned} is not a finite float32")
            rows = _encode_terminal_observation(env, obs) if terminal else _encode_observation(env, obs)
            if (
                mask is None
                and isinstance(obs, dict)
                and infos.has_action_mask(env.observation_space, env.head)
                and not ends
            ):
                mask = obs[infos.MASK]
            allowed = None if mask is None else _encode_mask(env, mask)
        except (ConfigError, OverflowError) as e:
            raise ArgumentError(format_one_line(e, 600).removeprefix("env: ").removeprefix("its ")) from None
        return Report(obs, rows, allowed, earned, terminal, ends and not terminal, info)


def _encode_observation(env: Description, obs: object) -> Array:
    rows = env.encoder.encode(obs)[None]
    if not np.isfinite(env.encoder.view_floats(rows)).all():
        raise ConfigError(f"observation has NaN, or a number that is no finite float32: {abbreviate_value(obs)}")
    return rows


def _encode_terminal_observation(env: Description, obs: object) -> Array:
    """A terminal observation has no value to learn, so it may be a placeholder."""
    with suppress(ConfigError):
        return _encode_observation(env, obs)
    return np.zeros((1, *env.shape), env.dtype)


def _encode_mask(env: Description, mask: object) -> Array:
    if not env.head.choices:
        raise ConfigError("action_mask: is for discrete actions")
    allowed = infos.to_full_mask(mask, env.head, env.action_space).reshape(-1, env.head.outputs).copy()
    if len(allowed) != 1 or infos.find_rows_without_actions(allowed, env.head)[0]:
        raise ConfigError(f"action_mask: {abbreviate_value(mask)} allows no action, or has several rows")
    return allowed


class FrozenController:
    """A controller that acts by a trained policy and learns nothing."""

    def __init__(self, policy: Policy, deterministic: bool = True, is_training: bool = False) -> None:
        """A program that `is_training` is the environment itself, so a step without a mask allows every action."""
        self.policy = policy
        self.description = policy.description
        self.deterministic = deterministic
        self.needs_mask = policy.needs_mask and not is_training

    def open(self, first: Report, total_reward: float, length: int) -> Play:
        """See `Controller.open`."""
        return _TrainedPlay(self, first)

    def release(self, play: Any) -> None:
        """See `Controller.release`."""


class _TrainedPlay:
    def __init__(self, controller: FrozenController, first: Report) -> None:
        self.controller = controller
        self.state: Array | None = None
        self.advance(first)

    def advance(self, m: Report) -> None:
        policy = self.controller.policy
        if not (m.terminated or m.truncated):
            check_mask(m.mask, policy.description.head, self.controller.needs_mask)
        policy.state = self.state
        self.action = policy.choose(m.obs, self.controller.deterministic, m.mask)
        self.state = np.array(policy.state)
