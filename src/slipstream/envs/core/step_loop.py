"""Many steps of a `Copies` in one call to C, with recorded kernel calls that choose the actions and store the results.

The Python code that steps environments is the definition. The loop in `nets/kernels/c/step_loop.h` repeats its common
case with the same bits, and returns any other step to it from the row where it has stopped.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from slipstream.envs.core import infos
from slipstream.envs.core.failures import HEARTBEAT
from slipstream.envs.core.sync_vector import MAX_HISTORY_STEPS, BegunStep, Copies
from slipstream.errors import USER_ERRORS
from slipstream.nets.kernels.library import Calls
from slipstream.rollout import Array

STEP, KEY, ROW, VALID_STEPS, ACTING_NANOSECONDS = range(5)  # of `StepLoop.position`
MAX_INFO_KEYS = 64
MAX_PAUSE = 255  # steps


class Program(NamedTuple):
    """The work around each step of the environments.

    Attributes:
        before: kernel calls that choose the actions; they may read `StepLoop.step` and `StepLoop.key`.
        decode: returns the environments' actions, in a new array.
        after: kernel calls that store the observations, `StepLoop.rewards` and `StepLoop.flags`.
        draw_key: returns the next key of random numbers.
    """

    before: Calls
    decode: Callable[[], Array]
    after: Calls
    draw_key: Callable[[], int] | None = None


class StepLoop:
    """Steps the first `rows` environments of a batch.

    Attributes:
        flags: `[4, rows]`: terminated, truncated, valid and starts of the last step.
        info_keys: the keys of `info` that the loop knows, each with its row of `info_sums`: a sum and a count.
    """

    def __init__(self, copies: Copies, rows: int, *, keeps_episodes: bool) -> None:
        """With `keeps_episodes`, the batch begins episodes by itself, and keeps their actions, as in `Copies.step`."""
        self.copies = copies
        self.rows = rows
        self.keeps_episodes = keeps_episodes
        self.position = np.zeros(5, np.int64)
        self.step = self.position[STEP : STEP + 1]
        self.key = self.position[KEY : KEY + 1]
        self.rewards = np.zeros(rows)
        self.flags = np.zeros((4, rows), bool)
        self.none_ended = np.zeros(rows, bool)
        self.info_keys: dict[str, int] = {}
        self.info_sums = np.zeros((MAX_INFO_KEYS, 2))
        self.acting_seconds = 0.0  # in `Program.before`, during the last `play`
        self.pause = 0  # the steps that are left to Python after the loop has failed at its first
        self.paused_steps = 0

    @staticmethod
    def suits(env: object) -> bool:
        """Tell whether a batch has plain arrays as its observations and actions."""
        if type(env) is not Copies or env.kernels is None:
            return False
        return bool(env.encoder.as_is) and not env.masked

    @property
    def resets(self) -> bool:
        """Whether the loop ends and begins episodes."""
        return self.keeps_episodes and self.copies.group_size == 1 and not self.copies.same_step

    def take_turn(self) -> bool:
        """Tell whether the loop plays the next step."""
        copies = self.copies
        if self.paused_steps:
            self.paused_steps -= 1
            return False
        if copies.kept_info is not None or copies.infos.listener or copies.failures:
            return False
        return self.resets or not (self.keeps_episodes and np.count_nonzero(copies.ended))

    def play(self, program: Program, first: int, end: int, seconds: float) -> tuple[int, BegunStep | None]:
        """Play from step `first` until `end`, or for `seconds`. Return the next step, and its part that is done."""
        copies = self.copies
        assert copies.kernels is not None
        heartbeat = HEARTBEAT.get()
        heartbeat()
        self.position[:] = first, 0, -1, 0, 0
        ended = copies.ended if self.keeps_episodes else self.none_ended
        arrays = copies.obs[: self.rows], self.rewards, self.flags, ended, self.info_sums, self.position
        history = copies.histories, MAX_HISTORY_STEPS if self.keeps_episodes else 0
        begin_episode = self._begin_episode if self.resets else None
        store_mask = None if copies.mask is None else copies.store_mask
        callbacks = program.draw_key, program.decode, begin_episode, store_mask, heartbeat
        error: Exception | SystemExit | None = None
        try:
            unread = copies.kernels.play_steps(
                program.before, program.after, arrays, copies.envs, *history, self.info_keys, *callbacks, end, seconds
            )
        except USER_ERRORS as raised:
            if self.position[ROW] < 0:
                raise
            unread, error = (), raised
        step, _, row, valid_steps, nanoseconds = self.position.tolist()
        self.acting_seconds = nanoseconds / 1e9
        copies.recent.steps += valid_steps
        if step > first:
            self.pause = 0
        if unread is None:
            return step, None
        if unread:
            self._learn_info_keys(unread[0])
        if step == first:  # each attempt costs as much as a short step
            self.paused_steps = self.pause
            self.pause = min(2 * self.pause + 1, MAX_PAUSE)
        return step, BegunStep(self.rewards[:row].tolist(), self.flags[:, :row], unread, error)

    def _begin_episode(self, row: int) -> bool:
        """Reset an environment, and return False if that has brought the batch's first mask."""
        before = self.copies.mask
        self.copies._begin(row)
        return self.copies.mask is before

    def _learn_info_keys(self, result: object) -> None:
        if not (isinstance(result, tuple) and len(result) == 5 and isinstance(result[4], dict)):
            return
        for key in result[4]:
            # Success counts only at an episode's end, whose `info` Python reads.
            is_plain = type(key) is str and (key != infos.MASK or self.copies.mask is not None)
            if is_plain and len(self.info_keys) < MAX_INFO_KEYS:
                self.info_keys.setdefault(key, len(self.info_keys))

    def take_info_sums(self) -> infos.Sums:
        """Return the sums and counts of the numbers in `info` since the last call."""
        sums = self.info_sums[: len(self.info_keys)]
        found = {
            key: (total, count)
            for key, (total, count) in zip(self.info_keys, sums.tolist(), strict=True)
            if count and key not in infos.LEFT_OUT
        }
        sums[:] = 0
        return found
