"""The standings of a heat as text: each attempt's score against time, beside the user's rules."""

from __future__ import annotations

from slipstream.training.race.ledger import Attempt, Heat, Ledger
from slipstream.training.race.standings import rank_attempts
from slipstream.watch.digits import format_figure
from slipstream.watch.terminal import format_duration

MAX_ROWS = 12


def format_standings(ledger: Ledger, heat: Heat) -> str:
    """Tabulate the last score of each round in which an attempt has had a turn."""
    members = sorted(rank_attempts(ledger.get_attempts(heat.members)), key=lambda each: each.number != ledger.best)
    rows = [["validation return at", *map(format_duration, heat.round_ends)]]
    for attempt in members[:MAX_ROWS]:
        mark = "*" if attempt.number == ledger.best else " "
        rows.append([f"{mark}{attempt.number:>2} {attempt.name}", *_list_cells(attempt, heat)])
    for name, score in ledger.rules.items():
        rows.append([f"    {name}", *[format_figure(score)] * len(heat.round_ends)])
    first, *widths = (max(map(len, column)) for column in zip(*rows, strict=True))
    lines = ["  ".join([name.ljust(first), *map(str.rjust, cells, widths)]).rstrip() for name, *cells in rows]
    if len(members) > MAX_ROWS:
        lines.append(f"    and {len(members) - MAX_ROWS} more")
    return "\n".join(lines)


def _list_cells(attempt: Attempt, heat: Heat) -> list[str]:
    cells = []
    for begin, end in zip([heat.begin, *heat.round_ends], heat.round_ends, strict=False):
        scores = [score for seconds, score in attempt.history if begin < seconds <= end]
        cells.append(format_figure(scores[-1]) if scores else "")
    if attempt.failure and "" in cells:
        cells[cells.index("")] = "failed"
    return cells
