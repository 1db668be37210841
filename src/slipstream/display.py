"""Lets results show themselves briefly in IPython. `tools/notebook/` has their wording."""

from __future__ import annotations

from typing import Protocol

from slipstream import plugins


class Printer(Protocol):
    """IPython's pretty printer."""

    def text(self, text: str, /) -> None: ...


def show_briefly(value: object, printer: Printer, is_cycle: bool) -> None:
    """Serve as a class's `_repr_pretty_`."""
    printer.text(plugins.load_module("notebook", "summaries").summarize_value(value))
