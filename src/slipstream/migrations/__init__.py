"""Lifts what any release has stored to today's form. No other package knows the history of a format.

A stored file states its format, and its reader calls `lift` after verifying the checksum. That happens in memory, so
opening writes nothing, and a run whose files have different formats opens too.
"""

from __future__ import annotations

import copy
import importlib
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal

from numpy.typing import NDArray

from slipstream.errors import ConfigError, abbreviate_value

FORMAT = 6
"""Of all files that are written today.

1: release 0.1, whose config.yaml has no number. 2: release 0.2. 3: release 0.3, with typed `env_kwargs` and the
environment's description. 4: releases 0.4 to 0.10, which only their keys tell apart. 5: every kind of file has the
number, and no option selects an earlier release's arithmetic (0.11). 6: no `split.double_buffer`.
"""
STEPS = {5: "format_5", 6: "format_6"}  # the package that lifts data to each format; the first takes any earlier one

Json = dict[str, Any]  # plain data of any shape, which is what a migration works on
Arrays = dict[str, NDArray[Any]]
Kind = Literal["config", "options", "checkpoint", "segment", "policy", "ledger", "race", "verdict", "record", "margins"]


@dataclass
class Stored:
    """The contents of one file.

    Attributes:
        related: what other files of its run say about it; see `siblings.py`.
    """

    values: Json
    arrays: Arrays = field(default_factory=dict)
    related: Json = field(default_factory=dict)


def lift(kind: Kind, stored: Stored, where: str | Path) -> Stored:
    """Return data in today's form. It reads no file, and leaves its argument as it is.

    Raises:
        ConfigError: only a newer version can read the data; `where` names it.
        ValueError: it is damaged.
    """
    if not isinstance(stored.values, dict):
        raise ValueError(f"{where} holds no mapping")
    number = stored.values.get("format", 1)
    check_format(number, where)
    if number == FORMAT:
        return stored
    lifted = Stored(copy.deepcopy(stored.values), dict(stored.arrays), stored.related)
    for target, package in STEPS.items():
        if number < target:
            steps: dict[Kind, Callable[[Stored], None]] = importlib.import_module(f"{__name__}.{package}").STEPS
            try:
                if kind in steps:
                    steps[kind](lifted)
            except (LookupError, TypeError, AttributeError) as error:
                raise ValueError(f"{where} is not of format {number}: {error!r}") from error
            lifted.values["format"] = target
    return lifted


def lift_values(kind: Kind, values: Json, where: str | Path) -> Json:
    """Call `lift` for a file that has no arrays, and needs no other file."""
    return lift(kind, Stored(values), where).values


def check_format(number: object, where: str | Path) -> None:
    """Raise ConfigError for a format that only a newer version can read."""
    if not isinstance(number, int) or not 1 <= number <= FORMAT:
        raise ConfigError(
            f"{where}: is of format {abbreviate_value(number)}, this version reads up to {FORMAT}; a "
            f"newer Slipstream opens it"
        )
