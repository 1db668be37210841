"""A pickle as data. It is only parsed: nothing that it names is imported, and its calls are not made."""

from __future__ import annotations

import pickletools
from dataclasses import dataclass, field
from typing import Any

MAX_OPCODES = 200_000  # a tensor takes about 30
CONSTANTS: dict[str, Any] = {"NEWFALSE": False, "NEWTRUE": True, "NONE": None, "EMPTY_TUPLE": ()}
VALUES = (
    "GLOBAL",
    "BINUNICODE",
    "SHORT_BINUNICODE",
    "BININT",
    "BININT1",
    "BININT2",
    "LONG1",
    "BINFLOAT",
    "BINBYTES",
    "SHORT_BINBYTES",
    "BYTEARRAY8",
)
TAKEN = {  # items of the stack; 0: up to the mark
    "TUPLE1": 1,
    "TUPLE2": 2,
    "TUPLE3": 3,
    "TUPLE": 0,
    "SETITEM": 2,
    "SETITEMS": 0,
    "APPEND": 1,
    "APPENDS": 0,
    "REDUCE": 2,
    "NEWOBJ": 2,
    "STACK_GLOBAL": 2,
    "BUILD": 1,
}


@dataclass(eq=False)
class Call:
    """A call that unpickling would make, as `module name`, with the state that it would give the result."""

    function: str
    arguments: tuple[Any, ...] = field(repr=False)
    state: Any = field(default=None, repr=False)

    @property
    def name(self) -> str:
        """The name of the function or class, without its module."""
        return self.function.rpartition(" ")[2]


def parse(data: bytes) -> Any:
    """The structure of a pickle. Its parts may be shared or cyclic, so a reader must not walk or print it whole.

    Raises:
        ValueError: it is too long, or holds more than plain values and calls.
    """
    stack: list[Any] = []
    marks: list[int] = []
    memo: dict[object, Any] = {}
    for count, (opcode, argument, _) in enumerate(pickletools.genops(data)):
        if count > MAX_OPCODES:
            raise ValueError(f"its pickle is longer than the limit of {MAX_OPCODES:,} opcodes")
        name = opcode.name
        if name in VALUES or name in CONSTANTS:
            stack.append(CONSTANTS.get(name, argument))
        elif name in ("EMPTY_DICT", "EMPTY_LIST"):
            stack.append({} if name == "EMPTY_DICT" else [])
        elif name == "MARK":
            marks.append(len(stack))
        elif name in ("BINPUT", "LONG_BINPUT", "MEMOIZE"):
            memo[len(memo) if argument is None else argument] = stack[-1]
        elif name in ("BINGET", "LONG_BINGET"):
            stack.append(memo[argument])
        elif name in TAKEN:
            first = len(stack) - TAKEN[name] if TAKEN[name] else marks.pop()
            items = tuple(stack[first:])
            del stack[first:]
            _combine(name, items, stack)
        elif name not in ("PROTO", "FRAME", "BINPERSID", "STOP"):
            raise ValueError(f"its pickle has the opcode {name}")
    return stack[-1]


def _combine(opcode: str, items: tuple[Any, ...], stack: list[Any]) -> None:
    if opcode.startswith("SETITEM"):
        if not all(isinstance(key, str | int) for key in items[::2]):  # hashing nested tuples may never end
            raise ValueError("its pickle has a key that is neither text nor a number")
        stack[-1].update(zip(items[::2], items[1::2], strict=True))
    elif opcode.startswith("APPEND"):
        stack[-1].extend(items)
    elif opcode == "STACK_GLOBAL":
        stack.append(" ".join(item[:200] for item in items))
    elif opcode in ("REDUCE", "NEWOBJ"):
        stack.append({} if items[0] == "collections OrderedDict" else Call(*items))
    elif opcode != "BUILD":
        stack.append(items)
    elif isinstance(stack[-1], Call):  # else a state_dict's version numbers
        stack[-1].state = items[0]
