"""Shows results as text: in aligned columns, and briefly in IPython, for which `tools/notebook/` has the wording."""

from __future__ import annotations

import io
from collections.abc import Container, Sequence
from typing import Protocol

from slipstream import plugins

UNLIMITED_WIDTH = 10**6  # so that rich neither wraps nor cuts a cell


class Printer(Protocol):
    """IPython's pretty printer."""

    def text(self, text: str, /) -> None: ...


def show_briefly(value: object, printer: Printer, is_cycle: bool) -> None:
    """Serve as a class's `_repr_pretty_`."""
    printer.text(plugins.load_module("notebook", "summaries").summarize_value(value))


def align_columns(rows: Sequence[Sequence[str]], right: Container[int] = ()) -> list[str]:
    """Return the lines of a table. The columns whose indices are in `right` are aligned to the right."""
    from rich.console import Console
    from rich.table import Table
    from rich.text import Text

    if not rows:
        return []
    table = Table.grid(padding=(0, 2))
    for row in rows:
        table.add_row(*map(Text, row))  # a plain string would be read as markup
    for index, column in enumerate(table.columns):
        column.justify = "right" if index in right else "left"
    console = Console(file=io.StringIO(), width=UNLIMITED_WIDTH, height=1)
    lines = console.render_lines(table, pad=False)
    return ["".join(segment.text for segment in line).rstrip() for line in lines]
