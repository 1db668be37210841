"""The statements of a verdict, of which `print`, the ending of a run and the report each show a selection."""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum, auto
from itertools import groupby
from typing import NamedTuple

LISTED = ("match", "metric")  # each row with one of these labels has a line of its own


class Level(Enum):
    """How prominent a statement is."""

    OUTCOME = auto()
    CAUTION = auto()  # what the user must know beyond the figures
    FIGURE = auto()  # the ending shows it beside its label
    DETAIL = auto()  # only the whole verdict has it


class Row(NamedTuple):
    """One statement.

    Attributes:
        label: its subject. Successive rows with one label form a paragraph.
        text: its wording in the whole verdict; empty where another row says it there.
        short: its wording in the ending of a run; empty if the ending leaves it out.
    """

    label: str
    level: Level
    text: str
    short: str = ""


def make_caution(label: str, text: str) -> Row:
    """Return a caution that has one wording."""
    return Row(label, Level.CAUTION, text, text)


def join_paragraphs(rows: Iterable[Row]) -> list[str]:
    """Join the texts of the rows to lines."""
    lines = []
    for label, group in groupby((row for row in rows if row.text), key=lambda row: row.label):
        texts = [row.text for row in group]
        lines += texts if label in LISTED else [" ".join(texts)]
    return lines


def join_sentences(*sentences: str) -> str:
    """Join those that are not empty."""
    return " ".join(filter(None, sentences))
