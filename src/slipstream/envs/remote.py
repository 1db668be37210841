"""An object that holds an environment, in this process or in one of its own, behind the same two methods."""

from __future__ import annotations

import os
import pickle
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Generic, Protocol, TypeVar, cast

import cloudpickle

from slipstream.envs.core.failures import HEARTBEAT
from slipstream.errors import ConfigError, RunFailed, SlipstreamError
from slipstream.system.code_pickler import CodePickler
from slipstream.system.files import wait_for_pipe
from slipstream.system.process_state import export_process_state, inherit_process_state, list_interpreter_flags
from slipstream.system.resources import is_asleep

STARTING_SECONDS, CLOSING_SECONDS = 60.0, 20.0


class Closable(Protocol):
    """An object that can be closed."""

    def close(self) -> None:
        """Release its environment."""


Held = TypeVar("Held", bound=Closable)
Answer = TypeVar("Answer")


class Local(Generic[Held]):
    """The object is in this process."""

    def __init__(self, make: Callable[[], Held]) -> None:
        self.held = make()

    def call(self, method: Callable[[Held], Answer]) -> Answer:
        """Apply a function to the object."""
        return method(self.held)

    def close(self) -> None:
        """Close the object."""
        self.held.close()


class Remote(Generic[Held]):
    """The object is in a new interpreter, which shares no module or class with this one, and ends with it."""

    def __init__(self, make: Callable[[], Held]) -> None:
        self.process = subprocess.Popen(
            [sys.executable, *list_interpreter_flags(), "-c", f"from {__name__} import serve; serve()"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env={**os.environ, **export_process_state(), "PYTHONPATH": os.pathsep.join(filter(None, sys.path))},
        )
        self.hold(make)

    @classmethod
    def prepare(cls, make: Callable[[], Held]) -> Remote[Held]:
        """Start the process and import what `make` needs, without making the object; `hold` does that."""
        return cls(cast(Callable[[], Held], partial(_make_nothing, make)))

    def hold(self, make: Callable[[], Held]) -> None:
        """Make the object; raises as `call`."""
        self._exchange(make, STARTING_SECONDS)

    def call(self, method: Callable[[Held], Answer]) -> Answer:
        """Apply a function to the remote object; its exceptions arrive as SlipstreamError."""
        return cast(Answer, self._exchange(method))

    def _exchange(self, function: object, patience: float = 0.0) -> object:
        """Send a call and wait for its result. A busy process gets `patience` seconds, as it may still be importing."""
        if self.process.returncode is not None:
            raise RunFailed("the environment's process has ended")
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        try:
            CodePickler(self.process.stdin).dump(function)
            self.process.stdin.flush()
            end = time.monotonic() + patience
            while time.monotonic() < end and not wait_for_pipe(self.process.stdout.fileno(), 0.1):
                if not is_asleep(self.process.pid):
                    HEARTBEAT.get()()
            answer = pickle.load(self.process.stdout)
        except (OSError, EOFError):
            answer = RunFailed("the environment's process has ended")
        if isinstance(answer, SlipstreamError):
            self.close()
            raise answer
        return answer

    def close(self) -> None:
        """Close the object, and end its process."""
        if self.process.returncode is None:
            with suppress(subprocess.TimeoutExpired):
                self.process.communicate(timeout=CLOSING_SECONDS)
            self.process.kill()
            self.process.wait()


def _make_nothing(make: object) -> None:
    """Do nothing; unpickling `make` has imported its modules."""


def serve() -> None:
    """Execute the calls of a `Remote` until its pipe closes."""
    inherit_process_state()
    calls, answers = os.fdopen(os.dup(0), "rb"), os.fdopen(os.dup(1), "wb")
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.dup2(2, 1)  # the environment may print
    held: Closable | None = None
    with suppress(KeyboardInterrupt, BrokenPipeError):
        while calls.peek(1):
            try:
                function = pickle.load(calls)
                held, answer = (function(), None) if held is None else (held, function(held))
            except (ConfigError, RunFailed) as error:
                answer = error
            except Exception as error:
                answer = RunFailed(f"{type(error).__name__}: {error}")
            cloudpickle.dump(answer, answers)
            answers.flush()
    if held is not None:
        held.close()
