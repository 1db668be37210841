"""The settings of the user's process that a simulator may depend on, and that a new interpreter lacks.

They are those that `multiprocessing` gives a spawned child, and those that such a child gets by executing the script's
top level again. The environment variables and the working directory come with the start of a process.

This file needs the standard library alone, and no setting imports its library unless it differs from the default.
"""

from __future__ import annotations

import importlib
import json
import locale
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any, NamedTuple, SupportsIndex

from slipstream.system.torch_settings import apply_torch_settings, read_torch_settings

VARIABLE = "SLIPSTREAM_PROCESS_STATE"  # brings the state to a `slipstream` command that the user's program starts
DECIMAL_FIELDS = ("prec", "rounding", "Emin", "Emax", "clamp")
ProcessState = dict[str, Any]  # by the names of `SETTINGS`, as JSON holds them


class Setting(NamedTuple):
    """One setting. It has its default for as long as `module` is not imported; `read` returns None for that too."""

    module: str
    read: Callable[[Any], object]
    write: Callable[[Any], None]


class WatchedArguments(list[str]):
    """A `sys.argv` that notes whether anything has read more of it than the program's name."""

    was_read = False

    def __getitem__(self, index: SupportsIndex | slice) -> Any:
        self.was_read |= index != 0
        return super().__getitem__(index)

    def __iter__(self) -> Iterator[str]:
        self.was_read = True
        return super().__iter__()

    def __contains__(self, value: object) -> bool:
        self.was_read = True
        return super().__contains__(value)


def has_read_arguments() -> bool:
    """Tell whether the user's program has arguments, and code in this worker has read them."""
    return isinstance(sys.argv, WatchedArguments) and sys.argv.was_read and len(sys.argv) > 1


def _write_arguments(arguments: list[str]) -> None:
    if not (isinstance(sys.argv, WatchedArguments) and sys.argv == arguments):
        sys.argv = WatchedArguments(arguments)


def _write_script(file: str) -> None:
    sys.modules["__main__"].__file__ = file


def _write_start_method(method: str) -> None:
    with suppress(ValueError):  # a node of another system may lack it
        importlib.import_module("multiprocessing").set_start_method(method, force=True)


def _write_authentication_key(key: str) -> None:
    importlib.import_module("multiprocessing").current_process().authkey = bytes.fromhex(key)


def _read_locale(_: object) -> str | None:
    """Python sets the category of characters by itself."""
    categories = locale.LC_NUMERIC, locale.LC_TIME, locale.LC_COLLATE, locale.LC_MONETARY
    return None if all(locale.setlocale(each) == "C" for each in categories) else locale.setlocale(locale.LC_ALL)


def _write_locale(name: str) -> None:
    with suppress(locale.Error):  # a node may lack it
        locale.setlocale(locale.LC_ALL, name)


def _read_decimal_context(decimal: Any) -> object:
    context = decimal.getcontext()
    fields = {name: getattr(context, name) for name in DECIMAL_FIELDS}
    return fields | {"traps": [signal.__name__ for signal, is_trapped in context.traps.items() if is_trapped]}


def _write_decimal_context(fields: dict[str, Any]) -> None:
    """Each new thread, and each job of a host, begins with a copy of the default context."""
    decimal = importlib.import_module("decimal")
    for context in (decimal.DefaultContext, decimal.getcontext()):
        for name in DECIMAL_FIELDS:
            setattr(context, name, fields[name])
        context.traps = {signal: signal.__name__ in fields["traps"] for signal in context.traps}


def _read_torch_dtype(torch: Any) -> str | None:
    dtype = torch.get_default_dtype()
    return None if dtype is torch.float32 else str(dtype).removeprefix("torch.")


def _write_torch_dtype(name: str) -> None:
    torch = importlib.import_module("torch")
    torch.set_default_dtype(getattr(torch, name))


def _write_jax_precision(_: bool) -> None:
    os.environ["JAX_ENABLE_X64"] = "1"  # JAX reads it at its import, which takes seconds
    if "jax" in sys.modules:
        sys.modules["jax"].config.update("jax_enable_x64", True)


SETTINGS = {
    "arguments": Setting("sys", lambda _: sys.argv.copy(), _write_arguments),
    "script": Setting("__main__", lambda main: vars(main).get("__file__"), _write_script),
    "recursion_limit": Setting("sys", lambda _: sys.getrecursionlimit(), sys.setrecursionlimit),
    "start_method": Setting("multiprocessing", lambda each: each.get_start_method(True), _write_start_method),
    # The proxies of a manager need it.
    "authentication_key": Setting(
        "multiprocessing.managers",
        lambda _: sys.modules["multiprocessing"].current_process().authkey.hex(),
        _write_authentication_key,
    ),
    "locale": Setting("locale", _read_locale, _write_locale),
    "decimal": Setting("decimal", _read_decimal_context, _write_decimal_context),
    "torch": Setting("sys", lambda _: read_torch_settings() or None, apply_torch_settings),
    "torch_dtype": Setting("torch", _read_torch_dtype, _write_torch_dtype),
    "jax_x64": Setting("jax", lambda jax: jax.config.jax_enable_x64 or None, _write_jax_precision),
}


def capture_process_state(*, is_local: bool = True) -> ProcessState:
    """Read the settings of this process. The secret of `multiprocessing` is only for a child that `is_local`."""
    state = {}
    for name, setting in SETTINGS.items():
        with suppress(KeyError, AttributeError):  # the module is not imported, or another thread is importing it
            if (value := setting.read(sys.modules[setting.module])) is not None:
                state[name] = value
    if not is_local:
        state.pop("authentication_key", None)
    return state


def apply_process_state(state: ProcessState) -> None:
    """Give this process these settings, before it imports the user's code."""
    if "torch" not in state:  # a process of a cluster may have served another script
        apply_torch_settings({})
    for name, value in state.items():
        SETTINGS[name].write(value)


def make_thread_initializer() -> Callable[[], None]:
    """Return what gives a new thread those settings of the calling one that each thread has for itself."""
    decimal = sys.modules.get("decimal")
    if decimal is None:
        return lambda: None
    context = decimal.getcontext().copy()
    return lambda: decimal.setcontext(context.copy())


def export_process_state() -> dict[str, str]:
    """Return the environment variable for `inherit_process_state`."""
    return {VARIABLE: json.dumps(capture_process_state(is_local=False), default=str)}


def inherit_process_state() -> None:
    """Take the settings of the program that has started this one, if it has passed them."""
    apply_process_state(json.loads(os.environ.pop(VARIABLE, "{}")))


def list_interpreter_flags() -> list[str]:
    """List this interpreter's flags, such as -O, as `multiprocessing` does. A child needs PYTHONPATH, however."""
    flags: list[str] = subprocess._args_from_interpreter_flags()  # type: ignore[attr-defined]
    return [flag for flag in flags if flag not in ("-I", "-E")]
