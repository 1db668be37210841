"""The plan of a new run: its options, with the source and the reason of each."""

from __future__ import annotations

import dataclasses
from dataclasses import dataclass, field
from enum import StrEnum

from slipstream.config.facts import Access, Facts, Machine
from slipstream.config.registry import shorten_name
from slipstream.config.request import Request
from slipstream.config.run import Run
from slipstream.config.values import Json


class OptionSource(StrEnum):
    """The source of an option's value."""

    DEFAULT = "default"
    DERIVED = "derived"
    PRESET = "preset"
    CONFIGURATION = "configuration"
    INIT = "init"
    FILE = "file"
    ARGUMENT = "argument"


GIVEN = (OptionSource.CONFIGURATION, OptionSource.FILE, OptionSource.ARGUMENT)  # by the user


@dataclass(frozen=True)
class Origin:
    """The source of a value, why it was chosen, and the name of the automatic decision that has chosen it."""

    source: OptionSource
    reason: str = ""
    decision: str = ""


@dataclass(frozen=True)
class Plan:
    """The result of `resolve`, together with its four inputs.

    Attributes:
        run: the options. `run.processes` is the layout of the processes.
        origins: the source and reason of every option, by its dotted name.
        notes: the choices that the user should read at the start of training.
        layout_notes: the same about the workers and their batch.
        warnings: what is wrong, but does not keep the environment from being trained.
    """

    request: Request
    access: Access
    facts: Facts | None
    machine: Machine
    run: Run
    origins: dict[str, Origin] = field(default_factory=dict)
    notes: tuple[str, ...] = ()
    layout_notes: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()

    def describe(self) -> list[str]:
        """Return the algorithm with its source, and the notes."""
        algorithm = f"{shorten_name(self.run.algorithm)}, {self.origins['algorithm'].reason}"
        if self.facts is not None:
            return [f"configuration derived from the environment: {algorithm}", *self.notes, *self.layout_notes]
        source = "the given configuration" if self.request.config else f"the preset of {self.run.env}"
        others = "" if source in algorithm else f"; the other options are from {source}"
        return [f"configuration: {algorithm}{others}", *self.notes, *self.layout_notes]


def list_values(run: Run) -> Json:
    """Return the value of every option by its dotted name."""
    values: Json = {}
    for name, value in vars(run).items():
        if dataclasses.is_dataclass(value):
            values |= {f"{name}.{leaf}": inner for leaf, inner in vars(value).items()}
        else:
            values[name] = value
    return values
