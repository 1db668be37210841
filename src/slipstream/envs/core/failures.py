"""Environments that raise or are slow: how often they are recreated, and the heartbeat between their calls."""

from __future__ import annotations

import time
from bdb import BdbQuit
from collections.abc import Callable
from contextvars import ContextVar

from slipstream.errors import ConfigError

HEARTBEAT: ContextVar[Callable[[], None]] = ContextVar("heartbeat", default=lambda: None)
"""Is called before each environment is made, reset or stepped. It may raise `Stopped`."""

STEPS_PER_FAILURE, SECONDS_PER_FAILURE = 1_000, 60.0  # of work, for each of which one failure is forgiven
FIRST_WAIT, LONGEST_WAIT = 0.05, 3.0  # seconds; the wait doubles with each failure in a row
DEBUGGER = (
    "env: its debugger has quit, as it does at once in a worker process, which has no terminal. To stop at a "
    "breakpoint() in your own process, train with backend='thread', workers=1, show='none' (--backend thread)"
)


class Stopped(BaseException):
    """The run has stopped, so the worker leaves its rollout and closes its environments."""


class EnvFailures:
    """The recent failures of a batch of environments.

    Attributes:
        steps: that have succeeded; the batch counts them.
        listener: gets the copy, the seed and the error of each failed episode. It accounts for them, so only an
            environment that cannot be recreated and reset reaches the limit.
    """

    def __init__(self) -> None:
        self.steps = self.steps_before = self.in_a_row = 0
        self.recent, self.when = 0.0, time.monotonic()
        self.listener: Callable[[int, int, Exception], None] | None = None

    def forget(self) -> None:
        """Forgive the failures so far, as the environment has recovered."""
        self.recent = 0.0
        self.steps_before = self.steps - 1  # its reset counts as work

    def absorb_failure(self, error: Exception, limit: int) -> bool:
        """Count a failure; if it is within the limit, wait as long as a simulator may need to restart.

        Raises:
            ConfigError: the error is a debugger's.
        """
        if isinstance(error, BdbQuit):
            raise ConfigError(DEBUGGER) from None
        worked, now = self.steps - self.steps_before, time.monotonic()
        forgiven = worked / STEPS_PER_FAILURE + (now - self.when) / SECONDS_PER_FAILURE if worked else 0.0
        self.recent, self.in_a_row = max(0.0, self.recent - forgiven) + 1, 0 if worked else self.in_a_row + 1
        self.steps_before = self.steps
        if self.recent > limit:
            return False
        # an environment that has never worked has a bug, unless it cannot reach its simulator
        if self.in_a_row and (self.steps or isinstance(error, ConnectionError | TimeoutError)):
            for _ in range(min(2 ** (self.in_a_row - 1), round(LONGEST_WAIT / FIRST_WAIT))):
                HEARTBEAT.get()()
                time.sleep(FIRST_WAIT)
        self.when = time.monotonic()
        return True
