"""The tensors of a file of `torch.save`, read without torch and without unpickling.

The pickle in it is only parsed. Its calls stay data, and those that describe float32 tensors are looked up.
"""

from __future__ import annotations

import math
import pickletools
from typing import Any, NamedTuple

import numpy as np

from slipstream.config.archives import open_zip, read_entry
from slipstream.store.checkpoint import Arrays

CONSTANTS: dict[str, Any] = {"NEWFALSE": False, "NEWTRUE": True, "NONE": None, "EMPTY_TUPLE": ()}
VALUES = ("GLOBAL", "BINUNICODE", "BININT", "BININT1", "BININT2", "LONG1", "BINFLOAT")
TAKEN = {"TUPLE1": 1, "TUPLE2": 2, "TUPLE3": 3, "SETITEM": 2, "REDUCE": 2}  # items of the stack; others: to the mark
LONGEST_PICKLE = 2**20  # bytes; a tensor takes about 100
SHARING = 8  # tensors may be views of one storage, as those of a shared feature extractor are


class Call(NamedTuple):
    """What unpickling would call."""

    function: str
    arguments: tuple[Any, ...]


def parsed(data: bytes) -> Any:
    """The structure of a pickled dictionary of tensors.

    Raises:
        ValueError: it holds something else.
    """
    if len(data) > LONGEST_PICKLE:
        raise ValueError(f"its pickle is longer than the limit of {LONGEST_PICKLE:,} bytes")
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
            items = tuple(stack[first:])
            del stack[first:]
            if name.startswith("SETITEM"):
                if not all(isinstance(key, str | int) for key in items[::2]):  # hashing nested tuples may never end
                    raise ValueError("its pickle has a key that is neither text nor a number")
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
    archive = open_zip(data, ratio=1)  # torch does not compress
    root = next(name for name in archive.namelist() if name.endswith("data.pkl")).removesuffix("data.pkl")
    found, room = {}, SHARING * len(data)
    for name, value in parsed(read_entry(archive, f"{root}data.pkl")).items():
        if not (isinstance(value, Call) and value.function == "torch._utils _rebuild_tensor_v2"):
            raise ValueError(f"{name} is no tensor")
        (_, kind, key, *_), offset, shape, strides = value.arguments[:4]
        if kind != "torch FloatStorage":
            raise ValueError(f"{name} is not of float32")
        if not (isinstance(key, str) and all(type(n) is int and 0 <= n < 2**40 for n in (offset, *shape, *strides))):
            raise ValueError(f"{name} has no valid shape")
        storage = read_entry(archive, f"{root}data/{key}")
        if len(shape) > 8 or (room := room - max(len(storage), 4 * math.prod(shape))) < 0:
            raise ValueError(f"its tensors are more than {SHARING} times as large as their data")
        if 4 * (offset + sum((n - 1) * stride for n, stride in zip(shape, strides, strict=True)) + 1) > len(storage):
            raise ValueError(f"{name} is larger than its data")
        found[name] = np.ndarray(shape, "<f4", storage, 4 * offset, [4 * s for s in strides]).copy()
    return found
