"""Tells the steps of a CSV log from the notes, totals and repeated headers between them."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from slipstream.errors import abbreviate_value

SUMMARIES = {"total", "totals", "grand total", "subtotal", "sum", "mean", "average"}
Row = tuple[int, list[str]]  # a line's number, and its cells


@dataclass
class RowSelection:
    """Selects the rows of one file.

    Attributes:
        numeric: the indices of the columns that hold a step's numbers.
        episode: the index of the column that labels episodes, if there is one.
        left_out: the line and the first cell of each row that is no step, except empty rows and plain comments.
    """

    header: Sequence[str]
    numeric: Sequence[int]
    episode: int | None
    left_out: list[tuple[int, str]] = field(default_factory=list)

    def select_steps(self, rows: Iterable[Row]) -> Iterator[Row]:
        """Yield the rows that are steps."""
        labelled: list[Row] = []  # whole rows that begin with a word such as "total"
        for line, cells in rows:
            is_usual = len(cells) == len(self.header) and cells[0][-1:].isdigit() and cells[0][0] in "-0123456789"
            if not is_usual:
                filled = _list_filled(cells)
                if not filled or (len(filled) == 1 and filled[0][1].startswith("# ")):
                    continue
                if self._is_no_step(filled):
                    self.left_out.append((line, filled[0][1]))
                    continue
                if _is_summary_label(filled[0][1]):
                    labelled.append((line, cells))
                    continue
            if labelled:
                yield from self._select_labelled(labelled, is_last=False)
                labelled = []
            yield line, cells
        yield from self._select_labelled(labelled, is_last=True)

    def describe_left_out(self) -> str:
        """Count the rows that are left out, and name the first."""
        line, cell = min(self.left_out)
        count = "1 row is" if len(self.left_out) == 1 else f"{len(self.left_out):,} rows are"
        return (
            f"{count} left out as a note, a total or a header, beginning with line {line:,} ({abbreviate_value(cell)})"
        )

    def _is_no_step(self, filled: list[tuple[int, str]]) -> bool:
        column, first = filled[0]
        if [cell for _, cell in filled] == list(filter(None, self.header)):
            return True
        if len(filled) == 1 and first[0].isalpha():
            return True
        is_complete = set(self.numeric) <= {index for index, _ in filled}
        if _is_summary_label(first):
            return not is_complete or column in self.numeric
        return first[0] == "#" and not is_complete

    def _select_labelled(self, rows: list[Row], is_last: bool) -> Iterator[Row]:
        """A total stands alone: below the steps, or in the place of an episode's label."""
        for (column, label), group in itertools.groupby(rows, lambda row: _list_filled(row[1])[0]):
            alike = list(group)
            if len(alike) == 1 and (is_last or column == self.episode):
                self.left_out.append((alike[0][0], label))
            else:
                yield from alike


def _list_filled(cells: list[str]) -> list[tuple[int, str]]:
    return [(index, cell.strip()) for index, cell in enumerate(cells) if cell.strip()]


def _is_summary_label(cell: str) -> bool:
    return cell.casefold().rstrip(":") in SUMMARIES
