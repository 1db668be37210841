"""The answer of a comparison in words, and the warnings and conditions that a reader needs to judge it."""

from __future__ import annotations

import re
from collections.abc import Sequence
from statistics import median

from slipstream.errors import format_count
from slipstream.tools.compare.ranking import INFEASIBLE, UNDECIDED, WORSE, Standing
from slipstream.tools.compare.statistics import GridResult, Measured
from slipstream.tools.compare.tables import join_with_and, list_opponents, name_measure
from slipstream.tools.compare.target import list_task_differences

UNEQUAL_STEPS = 1.25  # the ratio from which the configurations' steps count as different budgets


def format_title(c: GridResult) -> str:
    """Describe the comparison in one line."""
    seeds = len({run.seed for run in c.runs})
    return f"{c.env}: {format_count(len(c.cells), 'configuration')}, {format_count(seeds, 'seed')} each"


def is_decided(c: GridResult) -> bool:
    """Tell whether the best configuration is shown to be better than any other."""
    return bool(c.ranking[0].feasible) and any(each.outcome in (WORSE, INFEASIBLE) for each in c.ranking)


def state_answer(c: GridResult) -> str:
    """Say which configuration is better than which."""
    best, *others = c.ranking
    if best.mean is None:
        return "No run has a final test, so there is no answer."
    if not best.feasible:
        return "No winner: no configuration is shown to meet its limits."
    violators = [each.name for each in others if each.outcome == INFEASIBLE]
    if not violators:
        return _compare_returns(best, others)
    violation = f"{join_with_and(violators)} {'violates' if len(violators) == 1 else 'violate'} a limit"
    if any(each.outcome in (WORSE, UNDECIDED) for each in others):
        return f"{_compare_returns(best, others).removesuffix('.')}; {violation}."
    return f"{best.name} meets its limits, and {violation}."


def _compare_returns(best: Standing, others: Sequence[Standing]) -> str:
    worse = [each.name for each in others if each.outcome == WORSE]
    undecided = [each.name for each in others if each.outcome == UNDECIDED]
    if not (worse or undecided):
        return f"Only {best.name} has a final test, so nothing is compared."
    if not worse:
        return f"No winner: {best.name} is not distinguishable from {join_with_and(undecided)}."
    rest = f", and not distinguishable from {join_with_and(undecided)}" if undecided else ""
    return f"{best.name} is better than {join_with_and(worse)}{rest}."


def describe_test(c: GridResult) -> str:
    """Say what every run has played; the text is empty if none has."""
    tests = [run.test for run in c.runs if run.test]
    if not tests:
        return ""
    if c.is_game:
        opponents = list_opponents(c)
        games = 2 * tests[0].played // len(opponents)
        played = f"{games:,} games against {'each of ' if len(opponents) > 1 else ''}{join_with_and(opponents)}"
        return f"By the {name_measure(c)} (own return minus the opponent's): every run has played {played}."
    episodes = format_count(min(test.played for test in tests), "fresh episode")
    text = f"By the {name_measure(c)}: every run has played the same {episodes}."
    if c.target_given and c.has_reached_target:
        text += f" Runs stop at a mean return of {c.target:g}, so see also their costs to that target."
    return text


def list_warnings(c: GridResult) -> list[str]:
    """List those of the comparison, and each kind of its runs' warnings once."""
    warnings = []
    tests = [run.test for run in c.runs if run.test]
    if tests and not c.is_game and all(test.is_one_episode for test in tests):
        warnings.append("every run has played one episode again and again, so the result holds for that episode alone")
    steps = {cell: median(own) for cell in c.cells if (own := _list_full_steps(c, cell))}
    if steps and max(steps.values()) > UNEQUAL_STEPS * min(steps.values()):
        budgets = ", ".join(f"{cell} {count:,.0f}" for cell, count in steps.items())
        warnings.append(f"the configurations have trained for different numbers of steps: {budgets}")
    if options := list_task_differences(c.runs):
        warnings.append(f"training has differed in {join_with_and(options)}, so only the final test is of one task")
    if len(c.machines) > 1:
        warnings.append("the runs were NOT all made with the same machine and versions: ratios between them mislead")
    by_kind: dict[tuple[str, str], tuple[str, dict[int, None]]] = {}
    for run in sorted(c.runs, key=lambda run: c.cells.index(run.cell)):
        for text in _list_run_warnings(run):
            kind = run.cell, re.sub(r"-?\d[\d.,]*", "", text)
            by_kind.setdefault(kind, (text, {}))[1][run.seed] = None
    for (cell, _), (text, seeds) in by_kind.items():
        warnings.append(f"{cell}, {'seeds' if len(seeds) > 1 else 'seed'} {', '.join(map(str, seeds))}: {text}")
    return warnings


def _list_full_steps(c: GridResult, cell: str) -> list[float]:
    """A run that has stopped at the common target has not used its budget."""
    return [run.total_steps for run in c.select_runs(cell) if run.test and not (run.reached and c.target_given)]


def _list_run_warnings(run: Measured) -> list[str]:
    texts = list(run.warnings)
    if run.failure is not None:
        texts.append(f"the run has failed: {run.failure.strip().splitlines()[-1][:300]}")
    if run.test and run.test.failed:
        count = f"{run.test.failed} of {run.test.played}"
        texts.append(f"the environment failed in {count} scenarios of the test, first with {run.test.first_error}")
    if run.test and run.test.cut:
        texts.append(f"{run.test.cut} episodes of the test were cut at the step limit (evaluate_time_limit)")
    return texts


def list_conditions(c: GridResult) -> list[str]:
    """List how the comparison was made."""
    lines = [f"Command: {c.command}", f"Configurations: {c.grid}."]
    for m in c.machines:
        versions = ", ".join(f"{k} {v}" for k, v in m["versions"].items())
        lines.append(f"{m['first']} to {m['last']}: {m['cpu']}, {m['cores']} usable cores, {m['system']}; {versions}")
    lines.append("CPU is of all usable cores, and GPU of the busiest one. Memory includes the process that trains.")
    if c.has_reached_target:
        begun = "the run, the start of its workers included" if c.target_given else "training"
        lines.append(f"Seconds to target count from the start of {begun}.")
    return lines
