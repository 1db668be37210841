"""The watchdog of the calls of a user's simulator or controller, in whichever process they are made.

A thread looks at the stack of the watched one. A call hangs if the same frame stays there without a heartbeat, so
Slipstream's own work and its waiting never count. A signal then raises an exception where the call stands.
"""

from __future__ import annotations

import dis
import gc
import math
import os
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from types import FrameType

from slipstream.config.options import Limits
from slipstream.envs.core.failures import HEARTBEAT
from slipstream.errors import RunFailed
from slipstream.system.clock import read_clock
from slipstream.system.signals import interrupt_main_thread, interruptible
from slipstream.warning import warn

PACKAGE = Path(__file__).parents[2]
TICK_SECONDS = 0.25
GRACE_SECONDS = 2.0  # in which an interrupted call must end
LENIENCY = 30  # times the default limit, for a simulator that may be slower than any that has been trained
MAX_FAILED_EPISODES = 9  # by hangs in one job; each costs the whole limit, and all players meet a bad seed
MIN_LATE_SECONDS = 2.0  # of a call that is taken to hang at a deadline
LATE_FACTOR = 20  # times the longest call before it
MIN_EARLIER_BEATS = 50  # which include a whole step of any batch, and so show how long that takes
CALLERS = ("slipstream.", "gymnasium.utils.env_checker")  # modules
PROMPTS = ("interaction", "do_wait_suspend", "_input_request")  # functions of pdb, debugpy and Jupyter
_watched = threading.local()
_STACKS_LOCK = threading.Lock()  # or one watchdog would enable the collector for another
Stack = list[FrameType]


class Hang(Exception):
    """Is raised inside a call that hangs, whose episode then fails like any that raises."""


class _Abort(BaseException):
    """The same where nothing may catch it."""


@dataclass(frozen=True)
class Patience:
    """How long a call may take.

    Attributes:
        seconds: `limits.hang_seconds`; 0: for ever.
        is_strict: training has kept this limit. Otherwise the default only tells the user where the call stands.
        fails_episodes: a few hangs fail only their episodes.
        deadline: a time of `read_clock`, which would cut a call and hide that it hangs.
    """

    seconds: float
    is_strict: bool = False
    fails_episodes: bool = False
    deadline: float = math.inf

    @property
    def limit(self) -> float:
        """The seconds after which a call is ended."""
        if self.seconds == Limits.hang_seconds and not self.is_strict:
            return LENIENCY * self.seconds
        return self.seconds or math.inf


def explain_hang(seconds: float, place: str, bound: str = "limits.hang_seconds") -> str:
    """Name a hang, and where the user's code stands."""
    return f"a call has not returned for {seconds:g} s ({bound}): it hangs in {place}"


def name_place(frames: list[traceback.FrameSummary]) -> str:
    """Name the innermost of the frames, which come first, that is the user's own, or else a library's."""
    standard = os.path.dirname(os.__file__)

    def rank(frame: traceback.FrameSummary) -> int:
        if Path(frame.filename).is_relative_to(PACKAGE):
            return 2
        if "-packages" in frame.filename:
            return 1
        return 3 if frame.filename.startswith((standard, "<frozen")) else 0

    frame = min(frames, key=rank)
    return f"{frame.name} ({frame.filename}, line {frame.lineno})"


def _end_own_process(text: str) -> None:
    """Name a call that cannot be interrupted, and end a command or a worker. The user's own program goes on."""
    print(f"error: {text}", file=sys.stderr, flush=True)
    program = Path(sys.argv[0])
    is_own = program.stem == "slipstream" or program.is_relative_to(PACKAGE)
    if is_own and _list_call(list_stacks().get(threading.main_thread().ident, [])):
        os._exit(RunFailed.exit_code)


@contextmanager
def watch_calls(
    patience: Patience, give_up: Callable[[str], None] = _end_own_process, tick: Callable[[], None] = lambda: None
) -> Iterator[None]:
    """Watch the calling thread, unless it is watched already.

    The watchdog's thread calls `tick` at each look, and `give_up` for a call that it cannot end.

    Raises:
        RunFailed: a call hangs.
    """
    if not patience.seconds or vars(_watched).get("is_on"):
        yield
        return
    watchdog = _Watchdog(patience, give_up, tick)
    heartbeat = HEARTBEAT.get()

    def count_heartbeat() -> None:
        watchdog.beats += 1
        heartbeat()

    thread = threading.Thread(target=watchdog.watch, name="slipstream-watchdog", daemon=True)
    thread.start()
    _watched.is_on = True
    HEARTBEAT.set(count_heartbeat)
    try:
        with interruptible(watchdog.raise_pending):
            yield
    except (Hang, _Abort) as error:
        raise RunFailed(str(error)) from None
    finally:
        HEARTBEAT.set(heartbeat)
        _watched.is_on = False
        watchdog.is_over.set()
        thread.join()


class _Watchdog:
    def __init__(self, patience: Patience, give_up: Callable[[str], None], tick: Callable[[], None]) -> None:
        self.patience = patience
        self.give_up = give_up
        self.tick = tick
        self.thread = threading.current_thread()
        self.is_over = threading.Event()
        self.beats = 0
        self.progress: object = None
        self.age = 0.0  # of the present call
        self.longest = 0.0  # of the calls before it
        self.interrupted_at = math.inf  # an age
        self.hangs = 0
        self.has_told = False
        self.pending: tuple[FrameType, BaseException] | None = None  # with the outermost frame of its call

    def watch(self) -> None:
        looked = time.monotonic()
        while not self.is_over.wait(min(TICK_SECONDS, self.patience.seconds / 4)):
            now = time.monotonic()
            elapsed = min(now - looked, 2 * TICK_SECONDS)  # the process may have been suspended
            looked = now
            self.tick()
            if (call := self._find_lasting_call(elapsed)) and not self._treat(call):
                return

    def raise_pending(self, frame: FrameType) -> bool:
        """In the watched thread, raise the exception of a hang; return False if there is none."""
        if self.pending is None:
            return False
        (call, error), self.pending = self.pending, None
        if call in _walk_stack(frame):  # else it has returned just now
            raise error
        return True

    def _find_lasting_call(self, elapsed: float) -> Stack:
        """Return the frames of a call that was there at the last look too."""
        call = _list_call(list_stacks().get(self.thread.ident, []))
        progress = call[-1:], self.beats, len(sys.modules)  # a long import is no hang
        if call and progress == self.progress and not (is_in_debugger() or _asks_user(call[0])):
            self.age += elapsed
            return call
        if math.isinf(self.interrupted_at):
            self.longest = max(self.longest, self.age)
        self.progress = progress
        self.age = 0.0
        self.interrupted_at = math.inf
        return []

    def _treat(self, call: Stack) -> bool:
        """Do what the age of a call demands, and tell whether the watch goes on."""
        patience = self.patience
        if self.age < min(patience.seconds, MIN_LATE_SECONDS):
            return True
        place = name_place([traceback.FrameSummary(f.f_code.co_filename, f.f_lineno, f.f_code.co_name) for f in call])
        text = explain_hang(patience.limit, place)
        left = patience.deadline - read_clock()
        if self.age > self.interrupted_at + 2 * GRACE_SECONDS:
            self.give_up(text)
            return False
        if self.age > self.interrupted_at + GRACE_SECONDS:  # the user's code may have caught the exception
            self._interrupt(call, _Abort(text))
        elif self.age > patience.limit and math.isinf(self.interrupted_at):
            if self.thread is not threading.main_thread() or left < self.age:  # its round might not end in time
                self.give_up(text)
                return False
            self.hangs += 1
            self.interrupted_at = self.age
            goes_on = patience.fails_episodes and self.hangs <= MAX_FAILED_EPISODES
            self._interrupt(call, Hang(text) if goes_on else _Abort(text))
        elif left < 2 * TICK_SECONDS and self._is_unusually_long():
            self.give_up(explain_hang(round(self.age, 1), place, "until the limit of time"))
            return False
        elif patience.seconds < self.age < patience.limit and not self.has_told:
            self.has_told = True
            waiting = f"it is taken to hang after {patience.limit:g} s, and in training at once (limits.hang_seconds)"
            warn("speed", f"a call has stood in {place} for {patience.seconds:g} s; {waiting}")
        return True

    def _is_unusually_long(self) -> bool:
        return self.beats >= MIN_EARLIER_BEATS and self.age > max(MIN_LATE_SECONDS, LATE_FACTOR * self.longest)

    def _interrupt(self, call: Stack, error: BaseException) -> None:
        self.pending = call[-1], error
        interrupt_main_thread()


def _get_module(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))


def _list_call(stack: Stack) -> Stack:
    """List the frames of the user's code that Slipstream has called, from the innermost on; none for its own work."""
    for depth, frame in enumerate(stack):
        if _get_module(frame).startswith(CALLERS):
            called = stack[:depth]
            while called and _get_module(called[-1]).partition(".")[0] in sys.stdlib_module_names:
                called.pop()
            may_call_native_code = _get_module(frame).startswith("slipstream.envs.")
            return called or (stack[: depth + 1] if may_call_native_code else [])
    return []


def _asks_user(frame: FrameType) -> bool:
    """A controller may be a person at the keyboard."""
    return any(each.opname == "LOAD_GLOBAL" and each.argval == "input" for each in dis.get_instructions(frame.f_code))


def is_in_debugger() -> bool:
    """Tell whether any thread waits at a prompt, which holds the others up too."""
    return any(frame.f_code.co_name in PROMPTS for stack in list_stacks().values() for frame in stack)


def _walk_stack(innermost: FrameType) -> Stack:
    return [frame for frame, _ in traceback.walk_stack(innermost)]


def list_stacks() -> dict[int | None, Stack]:
    """List the frames of each thread.

    Python 3.11 may collect garbage while it makes a frame object. A finalizer then lets the frame's thread run on, and
    the object points to freed memory.
    """
    with _STACKS_LOCK:
        was_enabled = gc.isenabled()
        gc.disable()
        try:
            return {thread: _walk_stack(frame) for thread, frame in sys._current_frames().items()}
        finally:
            if was_enabled:
                gc.enable()
