"""The last step of a call of `train` or `resume`: the verdict goes into its result, summary and terminal."""

from __future__ import annotations

import json
import shutil
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from slipstream.assembly.features import list_features
from slipstream.config.files import load_config, write_file
from slipstream.errors import Interrupted
from slipstream.evaluation.finished_run import FinishedRun
from slipstream.evaluation.fresh_episodes import VerdictLimits
from slipstream.evaluation.judge import pass_verdict
from slipstream.evaluation.verdict import summarize_verdict
from slipstream.training.session.result import Result
from slipstream.training.session.stop_signals import catch_stop_signals
from slipstream.watch.terminal import is_interactive

TIME_FRACTION = 0.1
SHORT_RUN_SECONDS = 1.0  # a tenth of a run of a few seconds would measure nothing
MIN_JUDGED_STEPS = 10_000  # a shorter run is a trial of the set-up
CLOSE_SECONDS = 3.0  # a good rule or a target is close to the policy, so that comparison needs more episodes
ANNOUNCED_SECONDS = 3.0


def allot_seconds(result: Result) -> float:
    """Return the time that a run's verdict may take."""
    run = load_config(result.directory / "config.yaml")
    least = 0.0
    is_trial = round(result.steps_per_second * result.seconds) < MIN_JUDGED_STEPS
    if run.against or (result.solved_at is not None and not is_trial):
        least = CLOSE_SECONDS
    elif not is_trial:
        least = SHORT_RUN_SECONDS
    for feature in list_features(run):
        least = max(least, feature.get_least_verdict_seconds())
    return max(TIME_FRACTION * result.seconds, least)


def add_verdict(result: Result, limits: VerdictLimits, show: str, random_returns: Sequence[float] = ()) -> Result:
    """Judge a finished run, and return its result with the verdict.

    Raises:
        Interrupted: a signal has cut the evaluation short; the verdict has the episodes until then.
    """
    finished = FinishedRun(result.directory, result.given, result.summary, random_returns)
    shown = show in ("auto", "plain")
    if shown and limits.seconds > ANNOUNCED_SECONDS and not (limits.refusal or finished.find_refusal()):
        print(f"evaluating the policy, for at most {limits.seconds:.0f} s", flush=True)
    with catch_stop_signals() as signals:
        verdict = pass_verdict(finished, replace(limits, should_stop=lambda: bool(signals)))
    summary = result.summary | {"verdict": verdict.to_dict()}
    if verdict.delivers_base:
        summary["policy"] = f"{verdict.base}, unchanged"
    with suppress(OSError):
        write_file(result.directory / "summary.json", json.dumps(summary, indent=1).encode())
    if is_interactive(show) and "attempts" in summary:
        columns = shutil.get_terminal_size().columns
        print(f"\n{summarize_verdict(verdict, str(summary['policy']), columns)}", flush=True)
    elif shown:
        print(f"\n{verdict}", flush=True)
    if signals:
        raise Interrupted.by(signals[0], f" after training had finished; the policy is in {result.directory}")
    return replace(result, summary=summary)
