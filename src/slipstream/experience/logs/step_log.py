"""Logs the steps of all trials of a time budget, and reads them for one that learns off-policy.

A file is float32 rows of an observation, the action and the reward that led to it, and the kind of the row.
"""

from __future__ import annotations

import base64
import math
import os
import secrets
from contextlib import suppress
from pathlib import Path
from typing import Any

import numpy as np

from slipstream.envs.core.costs import move_cost_to_info
from slipstream.envs.core.spaces import make_observation_encoder
from slipstream.envs.wrappers.delegate import Delegate, Reset, Stepped
from slipstream.rollout import Array

RESET, STEP, TERMINATION = 0, 1, 2
ROWS_PER_WRITE = 64
MAX_FILE_BYTES = 2**24  # a reader takes no more than that of all files


class StepLog(Delegate):
    """Appends an environment's steps to a file of its own. A full disk only ends the log."""

    ONLY_OBSERVES = True  # so an environment has the same fingerprint without it

    def __init__(self, env: Any, folder: Path, source: int) -> None:
        """`source` is the number of the trial that has these steps in its own replay buffer."""
        super().__init__(env)
        self._encoder = make_observation_encoder(env.observation_space)
        self._action_size = math.prod(env.action_space.shape)
        self._width = math.prod(self._encoder.shape) + self._action_size + 2
        self._file = folder / f"{source}-{self._width}-{secrets.token_hex(6)}.steps"
        self._rows = np.zeros((ROWS_PER_WRITE, self._width), np.float32)
        self._count = 0
        self._written = 0

    def reset(self, **arguments: object) -> Reset:
        """Begin an episode."""
        obs, info = self.env.reset(**arguments)
        self._add(obs, 0.0, 0.0, RESET)
        return obs, info

    def step(self, action: Any) -> Stepped:
        """Make a step."""
        chosen = np.array(action)  # the environment may change it in place
        result: Stepped = move_cost_to_info(self.env.step(action))
        obs, reward, terminated, truncated, _ = result
        self._add(obs, chosen, reward, TERMINATION if terminated else STEP)
        if terminated or truncated:
            self._write()
        return result

    def _add(self, obs: object, action: object, reward: object, kind: int) -> None:
        row = self._rows[self._count]
        end = self._width - self._action_size - 2
        try:
            row[:end] = np.ravel(self._encoder.encode(obs))
            row[end:-2] = np.ravel(action)  # type: ignore[call-overload]
            row[-2] = np.sum(reward)  # type: ignore[call-overload]
        except Exception:  # training reports such a value, or excuses it in a terminal observation
            row[:] = np.nan
        row[-1] = kind
        self._count += 1
        if self._count == ROWS_PER_WRITE:
            self._write()

    def _write(self) -> None:
        data = self._rows[: self._count].tobytes()
        self._count = 0
        if data and self._written < MAX_FILE_BYTES:
            self._written += len(data)
            try:
                with open(self._file, "ab") as file:
                    file.write(data)
            except OSError:
                self._written = MAX_FILE_BYTES


def pack_rows(rows: Array) -> str:
    """Return the rows of a log as text."""
    return f"{rows.shape[1]}:{base64.b64encode(rows.astype('<f4').tobytes()).decode()}"


def _unpack_rows(text: str) -> Array:
    width, _, numbers = text.partition(":")
    return np.frombuffer(base64.b64decode(numbers), "<f4").reshape(-1, int(width))


def read_logged_steps(
    folder: Path, skipped_source: int, features: int, most_bytes: int, bounds: Array | None = None, packed: str = ""
) -> dict[str, Array] | None:
    """Return the newest steps of the other sources as the arrays of demonstrations; None if there are none.

    The `packed` rows come first. A step whose action exceeds the reader's `bounds` is left out, and a new
    episode begins after it.
    """
    parts = [_unpack_rows(packed)] if packed else []
    with suppress(OSError):
        for file in sorted(folder.glob("*.steps"), key=os.path.getmtime, reverse=True):
            source, width, _ = file.stem.split("-")
            if int(source) != skipped_source and most_bytes > 0:
                numbers = np.fromfile(file, np.float32, min(most_bytes, file.stat().st_size) // 4)
                parts.append(numbers[: len(numbers) // int(width) * int(width)].reshape(-1, int(width)))
                most_bytes -= numbers.nbytes
    if not parts:
        return None
    rows = np.concatenate(parts)
    episodes = np.cumsum(rows[:, -1] == RESET)
    is_spoiled = np.isin(episodes, episodes[~np.isfinite(rows).all(1)])
    rows = rows[~is_spoiled]
    if bounds is not None:
        rows[(np.abs(rows[:, features:-2]) > bounds).any(1), -1] = RESET
    is_step = rows[:, -1] != RESET
    if not is_step.any():
        return None
    starts = np.flatnonzero(~is_step)
    ends = np.append(starts[1:], len(rows)) - 1
    return {
        "obs": rows[:, :features],
        "action": rows[is_step, features:-2],
        "reward": rows[is_step, -2],
        "terminated": rows[ends, -1] == TERMINATION,
        "length": ends - starts,
    }
