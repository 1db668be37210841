"""The table of a race's trials that a terminal redraws."""

from __future__ import annotations

from slipstream.training.race.ledger import Bracket, Ledger, TrialRecord
from slipstream.training.race.standings import MAX_ROWS, rank_trials
from slipstream.watch.digits import format_figure
from slipstream.watch.terminal import format_duration

MAX_NAME = 36  # characters, so that a row fits into 80 columns


def format_live_table(ledger: Ledger, bracket: Bracket, running: dict[int, int], now: float) -> str:
    """Tabulate each trial's steps, last validation return and state. `running` has the steps of those that train."""
    position = f"round {min(bracket.round + 1, len(bracket.sizes))} of {len(bracket.sizes)}"
    trials = rank_trials(ledger.get_trials(bracket.numbers))
    trials.sort(key=lambda trial: (trial.number != ledger.best, trial.number not in bracket.survivors))
    rows = [("    trial", "steps", "validation return", "")]
    for trial in trials[:MAX_ROWS]:
        mark = "*" if trial.number == ledger.best else " "
        steps = running.get(trial.number, trial.steps)
        score = "" if trial.score is None else format_figure(trial.score)
        state = "training" if trial.number in running else _describe_state(trial, bracket)
        rows.append((f"{mark}{trial.number:>2} {trial.name}", f"{steps:,}" if steps else "", score, state))
    rows += [(f"    {name}", "", format_figure(score), "") for name, score in ledger.rules.items()]
    width = min(MAX_NAME, max(len(row[0]) for row in rows))
    lines = [f"{format_duration(now)} of {format_duration(ledger.seconds)}, {position}; * has the best checkpoint"]
    lines += [
        f"{name[:width]:<{width}} {steps:>11} {score:>18}  {state}".rstrip() for name, steps, score, state in rows
    ]
    if len(trials) > MAX_ROWS:
        lines.append(f"    and {len(trials) - MAX_ROWS} more")
    return "\n".join(lines)


def _describe_state(trial: TrialRecord, bracket: Bracket) -> str:
    if trial.failure:
        return "failed"
    return "waiting" if trial.number in bracket.survivors else "out"
