"""The one function through which Slipstream warns, and the three kinds of warning that exist.

A warning never says that a result may be wrong, that data may be lost, or that something may leak. In such a case the
code does the right thing, or it raises an error with the remedy.
"""

from __future__ import annotations

import inspect
import sys
import warnings
from collections.abc import Callable
from typing import Literal, Protocol

Kind = Literal["speed", "learning", "option"]
"""`speed`: the work takes longer than it must. `learning`: the policy may learn less than it could.
`option`: a consequence of something that the user has asked for."""


class Recipient(Protocol):
    """What takes the warnings of a run in place of Python's `warnings`, as its log does."""

    def __call__(self, level: str, message: str, **fields: object) -> None: ...


def warn(kind: Kind, text: str, to: Recipient | None = None, **fields: object) -> None:
    """Send a warning to a recipient, or else give it as a Python warning at the line of the user's call."""
    if to is not None:
        to("warning", text, kind=kind, **fields)
        return
    warnings.warn(text, stacklevel=_count_own_frames())


def show_on(show: Callable[[str], None]) -> Recipient:
    """Make the recipient that shows each warning as a line, for a place that has no log."""
    return lambda level, message, **fields: show(f"{level}: {message}")


def print_warning(level: str, message: str, **fields: object) -> None:
    """The recipient for a result that holds its warnings too, each of which is shown at every call."""
    print(f"{level}: {message}", file=sys.stderr)


def _count_own_frames() -> int:
    """Count the frames from the caller's up to the first one outside the package."""
    frame = inspect.currentframe()
    count = 0
    while frame is not None and frame.f_globals.get("__name__", "").partition(".")[0] == "slipstream":
        frame = frame.f_back
        count += 1
    return count
