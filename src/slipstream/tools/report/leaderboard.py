"""The trials of a time budget, the best first."""

from __future__ import annotations

import math

from slipstream.config.values import Json
from slipstream.tools.report.markup import (
    DASH,
    format_duration,
    format_interval,
    format_number,
    render_part,
    render_table,
)
from slipstream.tools.report.run_files import RunFiles

HEAD = ["trial", "algorithm", "last validation", "95 % interval", "steps", "time", "note"]


def rank_trials(run: RunFiles) -> list[Json]:
    """List the trial of the best checkpoint, and then the others by their feasibility and their last validation."""
    trials = [trial for trial in run.budget.get("trials", []) if trial["steps"] or trial["failure"]]

    def rank(trial: Json) -> tuple[bool, bool, bool, float]:
        score = trial["score"]
        return trial["number"] != run.budget["best"], score is None, bool(trial.get("violation")), -(score or 0.0)

    return [_describe_trial(run, trial) for trial in sorted(trials, key=rank)]


def _describe_trial(run: RunFiles, trial: Json) -> Json:
    score = trial["score"]
    margin = trial.get("margin")
    has_interval = score is not None and margin and math.isfinite(margin)
    notes = [trial["failure"], "not safely feasible" if trial.get("violation") else ""]
    if trial["number"] == run.budget["best"]:
        notes.insert(0, _describe_leader(run))
    return {
        "trial": trial["number"],
        "algorithm": trial["name"],
        "return": score,
        "low": score - margin if has_interval else None,
        "high": score + margin if has_interval else None,
        "steps": trial["steps"],
        "seconds": trial["seconds"],
        "note": "; ".join(filter(None, notes)),
    }


def _describe_leader(run: RunFiles) -> str:
    verdict = run.verdict
    if verdict is None:
        return "best so far"
    if "attempts" not in run.summary:
        return "best, and trained further since"
    if verdict.delivery == "controller":
        return "best, but the controller stays"
    if verdict.delivery == "tuned":
        return "best, but the tuned controller is delivered"
    return "delivered" if verdict.delivery == "final" else "best, but an earlier policy stays"


def format_trial(row: Json) -> list[str]:
    """Format a row of `rank_trials` under `HEAD`."""
    score = [format_number(row["return"]), format_interval(row["low"], row["high"])]
    return [
        str(row["trial"]),
        row["algorithm"],
        *score,
        f"{row['steps']:,}",
        format_duration(row["seconds"]),
        row["note"],
    ]


def render_leaderboard(run: RunFiles) -> str:
    """Tabulate the trials, and below them the user's own players."""
    rows = [format_trial(row) for row in rank_trials(run)]
    players = run.budget.get("rules", {}).items()
    rows += [[DASH, name, format_number(score), DASH, DASH, DASH, ""] for name, score in players]
    about = '<p class="about">The best checkpoint of any validation decides, and its trial comes first.</p>'
    return render_part("tried", render_table(HEAD, rows, "Trials") + about) if rows else ""
