"""Finds out when a vectorized environment resets a copy: by its declaration, by its `info`, or by a probe."""

from __future__ import annotations

import copy
import random
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from typing import Any

import numpy as np
from gymnasium.vector import AsyncVectorEnv, AutoresetMode, SyncVectorEnv

from slipstream.envs.core.costs import move_cost_to_info
from slipstream.envs.core.infos import as_rewards
from slipstream.envs.core.instances import copy_of, pickle_environment, unwrap_environment
from slipstream.envs.core.rows import map_leaves, select_rows, stack_rows
from slipstream.envs.core.tensors import TensorBridge
from slipstream.errors import USER_ERRORS, ConfigError, format_one_line
from slipstream.rollout import Array

FINAL_KEYS = ("final_obs", "final_observation", "terminal_observation")
MAX_PROBED_STEPS = 2_000  # of one play
OTHER_ACTIONS = 4  # that are tried in the step after an end


class ResetMode:
    """The autoreset mode of one vectorized environment. It matters only once an episode has ended.

    Attributes:
        known: None until then, unless the environment declares it.
    """

    def __init__(self, env: Any, is_exclusive: bool = False) -> None:
        self.known = _read_declared_mode(env)
        self.is_exclusive = is_exclusive
        self.is_probed = False

    def find(self, env: Any, tensors: TensorBridge, info: dict[str, Any], ended: Array) -> AutoresetMode:
        """Return the mode, after a step with this `info`; raises ConfigError if it is needed and cannot be found."""
        if self.known is None and any(key in info for key in FINAL_KEYS):
            self.known = AutoresetMode.SAME_STEP
        if self.known is None and ended.any():
            if self.is_exclusive:
                raise _refuse("an exclusive environment is not probed")
            self.known = _probe_mode(env, tensors, ended)
            self.is_probed = True
        return self.known or AutoresetMode.NEXT_STEP  # until an episode ends, all modes are alike

    def check_resets(self, reward: Array, resetting: Array) -> None:
        """Raise ConfigError if a step that the probe has taken for a reset earns something."""
        if self.is_probed and reward[resetting].any():
            raise _refuse("the step after an episode's end has a reward only at times")


def _read_declared_mode(env: Any) -> AutoresetMode | None:
    inner = unwrap_environment(env)
    if isinstance(inner, SyncVectorEnv | AsyncVectorEnv):  # in Gymnasium 1.1 those of one class share their metadata
        return AutoresetMode(inner.autoreset_mode)
    declared = env.metadata.get("autoreset_mode")
    return None if declared is None else AutoresetMode(declared)


def _refuse(reason: str) -> ConfigError:
    return ConfigError(
        f"env: the vectorized environment has no metadata['autoreset_mode'], and {reason}; declare "
        "gymnasium.vector.AutoresetMode.SAME_STEP if it resets a copy within its last step, NEXT_STEP if in the step "
        "after that, or DISABLED"
    )


@dataclass
class _Play:
    """The steps of some rows, until one of them ends an episode.

    Attributes:
        course: all observations, and the rewards after the first step.
        ended: the rows that have ended in the last step.
    """

    first_rewards: Array = field(default_factory=lambda: np.zeros(0))
    course: list[bytes] = field(default_factory=list)
    steps: int = 0
    ended: Array = field(default_factory=lambda: np.zeros(0, bool))


class _Probe:
    """Plays on copies of the environment, which itself stays as it is."""

    def __init__(self, env: Any, tensors: TensorBridge, rows: Array) -> None:
        self.data = pickle_environment(env)
        self.tensors = tensors
        self.rows = rows
        self.space = copy.deepcopy(env.single_action_space)

    def play(self, first_action: int = 0, is_fresh: bool = False) -> _Play:
        """Play random actions, of which only the first depends on the number `first_action`."""
        env = copy_of(self.data)
        unwrap_environment(env).closed = True  # else its finalizer may close what it shares with the original
        play = _Play()
        with _keep_global_generators():
            if is_fresh:
                env.reset(seed=0)
            self.space.seed(0)
            first = self._draw_actions(first_action)
            self.space.seed(0)
            while play.steps < MAX_PROBED_STEPS and not play.ended.any():
                actions = stack_rows([self.space.sample()] * len(self.rows)) if play.steps else first
                self._step(env, actions, play)
        return play

    def _draw_actions(self, number: int) -> Any:
        """The other rows always get the same action, and ours get the `number`th distinct one that is drawn."""
        drawn = [self.space.sample() for _ in range(20 * OTHER_ACTIONS)]
        distinct = list({repr(action): action for action in drawn}.values())
        return stack_rows([distinct[number % len(distinct) if is_ours else 0] for is_ours in self.rows])

    def _step(self, env: Any, actions: Any, play: _Play) -> None:
        obs, reward, terminated, truncated, _ = move_cost_to_info(self.tensors.step(env, actions))
        rewards = np.ravel(as_rewards(reward))[self.rows]
        if play.steps:
            play.course.append(rewards.tobytes())
        else:
            play.first_rewards = rewards
        map_leaves(lambda leaf: play.course.append(leaf.tobytes()), select_rows(obs, self.rows))
        play.ended = np.ravel(np.logical_or(terminated, truncated))[self.rows]
        play.steps += 1


def _probe_mode(env: Any, tensors: TensorBridge, ended: Array) -> AutoresetMode:
    """Find whether the step after these ends belongs to the next episodes; raises ConfigError in any doubt."""
    try:
        mode = _read_mode(_Probe(env, tensors, ended))
    except USER_ERRORS as error:
        raise _refuse(f"the probe of a copy has raised {type(error).__name__}: {format_one_line(error)}") from error
    if mode is None:
        raise _refuse("a probe could not tell when it resets")
    return mode


def _read_mode(probe: _Probe) -> AutoresetMode | None:
    usual = probe.play()
    if usual.steps == 1 or probe.play().course != usual.course:  # it may never reset; its copies share a state
        return None
    idle_steps = _count_steps_between(probe, usual)
    if idle_steps == 0:
        return AutoresetMode.SAME_STEP
    if any(probe.play(number).course != usual.course for number in range(1, 1 + OTHER_ACTIONS)):
        has_begun_anew = usual.ended.any() and idle_steps != 1
        return AutoresetMode.SAME_STEP if has_begun_anew else None  # a reset would have ignored the action
    return None if usual.first_rewards.any() else AutoresetMode.NEXT_STEP


def _count_steps_between(probe: _Probe, usual: _Play) -> int | None:
    """Count the steps between two episodes; None unless all copies have episodes of one length."""
    if len(probe.rows) == 1 or not (probe.rows.all() and usual.ended.all()):
        return None
    fresh = probe.play(is_fresh=True)
    return usual.steps - fresh.steps if fresh.ended.all() else None


@contextmanager
def _keep_global_generators() -> Iterator[None]:
    """Each play gets the same random numbers, and the environment's own episodes lose none."""
    with ExitStack() as stack:
        stack.callback(random.setstate, random.getstate())
        stack.callback(np.random.set_state, np.random.get_state(legacy=False))  # noqa: NPY002
        if (torch := sys.modules.get("torch")) is not None:
            stack.callback(torch.set_rng_state, torch.get_rng_state())
        yield
