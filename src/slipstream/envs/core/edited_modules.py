"""Finds a module whose file has been edited since this process imported it, as happens in a notebook."""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from contextlib import suppress
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import CodeType, ModuleType

import psutil

CLOCK_SLACK_SECONDS = 2.0  # by which the start of a process may be misjudged


def is_edited(module: ModuleType) -> bool:
    """Tell whether the file lacks one of the module's functions or methods as it was imported."""
    loader = vars(module).get("__loader__")
    if type(loader) is not SourceFileLoader:  # an import hook, such as pytest's, may rewrite the code
        return False
    with suppress(OSError, SyntaxError, ValueError, psutil.Error):  # a worker reports a file that it cannot import
        file = Path(module.__file__ or "")
        if file.stat().st_mtime > psutil.Process().create_time() - CLOCK_SLACK_SECONDS:
            owners = [module, *filter(inspect.isclass, vars(module).values())]
            codes = (f.__code__ for owner in owners for f in vars(owner).values() if inspect.isfunction(f))
            imported = {part for code in codes if code.co_filename == str(file) for part in _describe_code(code)}
            return not imported <= set(_describe_code(compile(file.read_bytes(), file, "exec", dont_inherit=True)))
    return False


def _describe_code(code: CodeType) -> Iterator[object]:
    """Yield the code of a function and of its nested functions, without line numbers."""
    yield code.co_qualname, code.co_code, code.co_names, tuple(c for c in code.co_consts if not inspect.iscode(c))
    for inner in filter(inspect.iscode, code.co_consts):
        yield from _describe_code(inner)
