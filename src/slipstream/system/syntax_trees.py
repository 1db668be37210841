"""Parses Python source from any thread."""

from __future__ import annotations

import ast
import inspect
import textwrap
import threading
from collections.abc import Callable

from slipstream.system.processes import call_after_fork

# Early releases of CPython 3.11 keep one depth counter for all threads, and raise SystemError if two parse at once.
_lock = threading.RLock()


def parse_text(text: bytes | str) -> ast.Module:
    """Parse source; raises SyntaxError or ValueError."""
    with _lock:
        return ast.parse(text)


def parse_definition(definition: Callable[..., object]) -> ast.Module:
    """Parse the source of a function or a class; raises OSError or TypeError if it has none."""
    with _lock:  # `getsource` parses the module of a class
        return ast.parse(textwrap.dedent(inspect.getsource(definition)))


def _renew_lock() -> None:
    global _lock
    _lock = threading.RLock()


call_after_fork(_renew_lock)
