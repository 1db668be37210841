"""The tables of a race: the one that a terminal redraws, and the standings at the end of a bracket."""

from __future__ import annotations

from itertools import pairwise

from slipstream.digits import format_figure
from slipstream.display import align_columns
from slipstream.training.race.scheduling.ledger import Bracket, Ledger, TrialRecord
from slipstream.training.race.scheduling.standings import rank_trials
from slipstream.watch.terminal import format_duration

MAX_ROWS, MAX_COLUMNS = 12, 5
INFEASIBLE = "(not safely feasible)"  # at its last validation
MAX_NAME = 36  # characters, so that a row fits into 80 columns


def format_live_table(ledger: Ledger, bracket: Bracket, running: dict[int, int], now: float) -> str:
    """Tabulate each trial's steps, last validation return and state. `running` has the steps of those that train."""
    position = f"round {bracket.round + 1}"
    trials = rank_trials(ledger.get_trials(bracket.numbers))
    trials.sort(key=lambda trial: (trial.number != ledger.best, trial.number not in running))
    rows = [("    trial", "     steps", "validation return", "")]  # room for the steps to grow in place
    for trial in trials[:MAX_ROWS]:
        mark = "*" if trial.number == ledger.best else " "
        steps = running.get(trial.number, trial.steps)
        score = "" if trial.score is None else format_figure(trial.score)
        score = f"{INFEASIBLE} {score}" if trial.violation else score
        state = "training" if trial.number in running else _describe_state(trial, bracket)
        rows.append((f"{mark}{trial.number:>2} {trial.name}", f"{steps:,}" if steps else "", score, state))
    rows += [(f"    {name}", "", format_figure(score), "") for name, score in ledger.rules.items()]
    lines = [f"{format_duration(now)} of {format_duration(ledger.seconds)}, {position}; * has the best checkpoint"]
    lines += align_columns([[name[:MAX_NAME], *cells] for name, *cells in rows], right=(1, 2))
    if len(trials) > MAX_ROWS:
        lines.append(f"    and {len(trials) - MAX_ROWS} more")
    return "\n".join(lines)


def _describe_state(trial: TrialRecord, bracket: Bracket) -> str:
    if trial.failure:
        return "failed"
    if trial.awaits_validation:
        return "validating"
    if trial.done:
        return "done"
    return "waiting" if trial.number in bracket.waiting else "paused"


def format_standings(ledger: Ledger, bracket: Bracket) -> str:
    """Tabulate the last score of each trial in equal parts of a bracket that has ended."""
    columns = min(MAX_COLUMNS, len(bracket.round_ends))
    seconds = bracket.round_ends[-1] + 0.1 - bracket.begin  # the history has rounded times
    times = [bracket.begin + seconds * index / columns for index in range(columns + 1)]
    trials = sorted(rank_trials(ledger.get_trials(bracket.numbers)), key=lambda each: each.number != ledger.best)
    rows = [["validation return at", *map(format_duration, times[1:])]]
    for trial in trials[:MAX_ROWS]:
        mark = "*" if trial.number == ledger.best else " "
        rows.append([f"{mark}{trial.number:>2} {trial.name}", *_list_cells(trial, times)])
        rows[-1][0] += f" {INFEASIBLE}" if trial.violation else ""
    for name, score in ledger.rules.items():
        rows.append([f"    {name}", *[format_figure(score)] * columns])
    lines = align_columns(rows, right=range(1, columns + 1))
    if len(trials) > MAX_ROWS:
        lines.append(f"    and {len(trials) - MAX_ROWS} more")
    return "\n".join(lines)


def _list_cells(trial: TrialRecord, times: list[float]) -> list[str]:
    cells = []
    for begin, end in pairwise(times):
        scores = [score for seconds, score in trial.history if begin < seconds <= end]
        cells.append(format_figure(scores[-1]) if scores else "")
    if trial.failure and "" in cells:
        cells[cells.index("")] = "failed"
    return cells
