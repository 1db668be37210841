"""The tensors of a file of `torch.save`, read without torch and without unpickling.

The pickle in it is only parsed. Its calls stay data, and those that describe float32 tensors are looked up.
"""

from __future__ import annotations

import pickletools
from io import BytesIO
from typing import Any, NamedTuple
from zipfile import ZipFile

import numpy as np

from slipstream.store.checkpoint import Arrays

CONSTANTS: dict[str, Any] = {"NEWFALSE": False, "NEWTRUE": True, "NONE": None, "EMPTY_TUPLE": ()}
VALUES = ("GLOBAL", "BINUNICODE", "BININT", "BININT1", "BININT2", "LONG1", "BINFLOAT")
TAKEN = {"TUPLE1": 1, "TUPLE2": 2, "TUPLE3": 3, "SETITEM": 2, "REDUCE": 2}  # items of the stack; others: to the mark


class Call(NamedTuple):
    """What unpickling would call."""

    function: str
    arguments: tuple[Any, ...]


def parsed(data: bytes) -> Any:
    """The structure of a pickled dictionary of tensors.

    Raises:
        ValueError: it holds something else.
    """
    stack: list[Any] = []
    marks: list[int] = []
    memo: dict[object, Any] = {}
    for opcode, argument, _ in pickletools.genops(data):
        name = opcode.name
        if name in VALUES or name in CONSTANTS:
            stack.append(CONSTANTS.get(name, argument))
        elif name == "EMPTY_DICT":
            stack.append({})
        elif name == "MARK":
            marks.append(len(stack))
        elif name in ("BINPUT", "LONG_BINPUT"):
            memo[argument] = stack[-1]
        elif name in ("BINGET", "LONG_BINGET"):
            stack.append(memo[argument])
        elif name in TAKEN or name in ("TUPLE", "SETITEMS"):
            first = len(stack) - TAKEN[name] if name in TAKEN else marks.pop()
            items, stack = tuple(stack[first:]), stack[:first]
            if name.startswith("SETITEM"):
                stack[-1].update(zip(items[::2], items[1::2], strict=True))
            elif name == "REDUCE":
                stack.append({} if items[0] == "collections OrderedDict" else Call(*items))
            else:
                stack.append(items)
        elif name == "BUILD":  # a state_dict's version numbers
            stack.pop()
        elif name not in ("PROTO", "BINPERSID", "STOP"):
            raise ValueError(f"its pickle has the opcode {name}")
    return stack[-1]


def tensors(data: bytes) -> Arrays:
    """The tensors of a saved dictionary, by name.

    Raises:
        ValueError: an entry is no float32 tensor.
    """
    archive = ZipFile(BytesIO(data))
    root = next(name for name in archive.namelist() if name.endswith("data.pkl")).removesuffix("data.pkl")
    found = {}
    for name, value in parsed(archive.read(f"{root}data.pkl")).items():
        if not (isinstance(value, Call) and value.function == "torch._utils _rebuild_tensor_v2"):
            raise ValueError(f"{name} is no tensor")
        (_, kind, key, *_), offset, shape, strides = value.arguments[:4]
        if kind != "torch FloatStorage":
            raise ValueError(f"{name} is not of float32")
        storage = archive.read(f"{root}data/{key}")  # NumPy checks that the view stays inside it
        found[name] = np.ndarray(shape, "<f4", storage, 4 * offset, [4 * s for s in strides]).copy()
    return found
