"""The sides that import Slipstream, or the benchmark of its users' networks."""

from __future__ import annotations

import time
import traceback
from pathlib import Path
from typing import Any

import numpy as np

import slipstream as ss
from benchmarks.system.gpu.records import RUN, Record, has_reached
from benchmarks.system.gpu.sides import Json, report

GRACE_SECONDS = 10  # by which a run goes on if its lines give no speed yet


def train(env: str, seconds: float, options: Json, stop_at: float | None = None, own_network: bool = False) -> Json:
    """Train for `seconds` from the first update, or until the mean of training is `stop_at`; return the summary.

    A callback stops the run, because `limits.max_seconds` would count the start and change the plan.
    """
    first_update: list[float] = []

    def stop_in_time(progress: Any) -> None:
        if progress.steps and not first_update:
            first_update.append(time.monotonic())
        is_over = first_update and time.monotonic() > first_update[0] + seconds
        if is_over and (Record(Path()).compute_speed() or time.monotonic() > first_update[0] + seconds + GRACE_SECONDS):
            progress.stop()
        if stop_at is not None and has_reached(progress.metrics, stop_at):
            progress.stop()

    if own_network:
        from benchmarks.versus.own_network import ActorCritic

        options = options | {"network": ActorCritic}
    options = {"verdict": False, "target_return": None} | options
    return ss.train(env, run=RUN, show="none", on_update=stop_in_time, **options).summary


def compare(cases: list[tuple[str, Json]], device: str, max_error: float) -> Json:
    """Report the largest error of each case, and return the algorithms that differ by more or fail."""
    from benchmarks.system.lockstep import compare_updates

    wrong = []
    for env, options in cases:
        try:
            errors = compare_updates(env, options, device).values()
            text = f"{np.max(list(errors)):.1e}"
            agrees = all(error < max_error for error in errors)
        except Exception:
            text = "".join(traceback.format_exc(-3))
            agrees = False
        report(f"- {options['algorithm']} on {env}: {text}")
        if not agrees:
            wrong.append(options["algorithm"])
    return {"wrong": wrong}


def run_textbook(seconds: float, device: str) -> Json:
    """Return the speed of the script from which the user's network comes."""
    from benchmarks.versus.own_network import ROLLOUT_STEPS, WORKERS, measure_textbook

    return {"speed": measure_textbook(seconds, device), "note": f"{WORKERS} threads x 1 game x {ROLLOUT_STEPS} steps"}
