"""Loads the compiled kernels for this CPU, and gives each the signature that its C declaration states."""

from __future__ import annotations

import importlib
import os
import platform
import re
import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache, partial
from types import ModuleType
from typing import TYPE_CHECKING

from slipstream.errors import unknown

VARIABLE = "SLIPSTREAM_KERNELS"
"""Names an instruction set to use in place of the fastest, or `none`."""
INSTRUCTION_SETS = ("avx512", "avx2", "portable")  # the fastest first
ARRAYS = {"float": "f", "double": "d", "bool": "?", "uint8_t": "B", "int32_t": "i", "int64_t": "q"}
OTHERS = {"Input": "m", "Output": "m", "Index": "I", "Key": "I", "double": "D"}
STATEMENT = re.compile(r"\s*(OPTIONAL )?(const )?(\w+) (.*?)(?: OF\((.*)\))?\s*")
PARAMETER = struct.Struct("c??B4s")  # `Parameter` of module.c
MATRIX_SLOTS, MAX_SLOTS, MAX_ARRAYS = 5, 48, 20
Calls = list[tuple[Callable[..., float], tuple[object, ...]]]


class Library:
    """The kernels of one instruction set, as attributes. Each takes positional arguments and returns a float."""

    def __init__(self, module: ModuleType, instruction_set: str) -> None:
        neon = instruction_set == "portable" and platform.machine().lower() in ("aarch64", "arm64")
        self.name = "neon" if neon else instruction_set
        self.repeat: Callable[[Calls], float] = module.repeat
        self.step_environments: Callable[..., object] = module.step_environments
        self.play_steps: Callable[..., tuple[object, ...] | None] = module.play_steps
        self.kernels = {
            name: module.bind(instruction_set, name, parameters(declaration))
            for name, declaration in module.declarations(instruction_set)
        }
        vars(self).update(self.kernels)

    def __reduce__(self) -> tuple[Callable[[], Library | None], tuple[()]]:
        """Another process takes its own kernels, if it has any."""
        return get_library, ()

    def __copy__(self) -> Library:
        made = object.__new__(Library)
        vars(made).update(vars(self))
        return made

    @contextmanager
    def record_calls(self, calls: Calls | None = None) -> Iterator[Calls]:
        """Collect the calls of kernels for `repeat`, in place of making them; threads must not share this instance.

        The recorded code may allocate and view arrays, but must compute with kernels alone.
        """
        calls = [] if calls is None else calls
        vars(self).update({name: partial(_record, calls, kernel) for name, kernel in self.kernels.items()})
        try:
            yield calls
        finally:
            vars(self).update(self.kernels)

    if TYPE_CHECKING:

        def __getattr__(self, name: str) -> Callable[..., float]: ...


def _record(calls: Calls, kernel: Callable[..., float], *arguments: object) -> None:
    calls.append((kernel, arguments))


def parameters(declaration: str) -> bytes:
    """The parameters of a kernel as `module.c` takes them; `c/kernel.h` describes the declarations."""
    *statements, sizes = declaration.split(";")
    declared = []
    for statement in statements:
        match = STATEMENT.fullmatch(statement)
        assert match is not None, statement
        optional, constant, kind, names, shape = match.groups()
        array = names.startswith("*")
        writable = (array and not constant) or kind == "Output"
        one = (ARRAYS if array else OTHERS)[kind], writable, bool(optional), re.findall(r"\w+", shape or "")
        declared += [one] * len(names.split(","))
    first = sum(MATRIX_SLOTS if kind == "m" else 1 for kind, *_ in declared)
    slots = {name: first + i for i, name in enumerate(re.findall(r"\w+", sizes)[1:])}
    assert first + len(slots) <= MAX_SLOTS
    assert sum(bool(shape) for *_, shape in declared) <= MAX_ARRAYS
    return b"".join(
        PARAMETER.pack(kind.encode(), writable, optional, len(shape), bytes(slots[name] for name in shape))
        for kind, writable, optional, shape in declared
    )


def find() -> Library | str:
    """The library for this machine, or why there is none.

    Raises:
        ConfigError: the environment variable names no instruction set.
    """
    return _find(os.environ.get(VARIABLE, "").strip().lower())


class MissingInstructions(str):
    """The reason why there are no kernels, where the portable ones would run."""


def get_library() -> Library | None:
    """The library for this machine, if there is one."""
    library = find()
    return library if isinstance(library, Library) else None


@cache
def _find(wanted: str) -> Library | str:
    if wanted not in ("", "none", *INSTRUCTION_SETS):
        raise unknown(VARIABLE, wanted, [*INSTRUCTION_SETS, "none"])
    if wanted == "none":
        return f"{VARIABLE} is none"
    try:
        module = importlib.import_module(f"{__package__}._native")
    except ImportError:
        return "they were not built at installation, which takes GCC or Clang and Python's headers"
    for name in [wanted] if wanted else INSTRUCTION_SETS:
        if module.declarations(name):
            library = Library(module, name)
            if wanted or library.name != "portable":  # without fused multiply-add it is slower than NumPy
                return library
    return MissingInstructions(f"this CPU lacks {wanted or 'AVX2 or NEON'}")
