"""The last step of a call of `train` or `resume`: the verdict goes into its result, summary and terminal."""

from __future__ import annotations

import json
import math
import shutil
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from slipstream.assembly.features import list_features
from slipstream.config.facts import Facts
from slipstream.config.files import load_config, write_file
from slipstream.config.machine import count_usable_cores
from slipstream.config.run import Run, UserObjects
from slipstream.config.scenario_lists import count_listed_episodes
from slipstream.config.values import Json
from slipstream.errors import Interrupted, RunFailed
from slipstream.evaluation.ending import summarize_verdict
from slipstream.evaluation.finished_run import FinishedRun, find_refusal
from slipstream.evaluation.fresh_episodes import VerdictLimits
from slipstream.evaluation.judge import pass_verdict
from slipstream.evaluation.opponents import Opponents
from slipstream.evaluation.protocol.control import Control
from slipstream.evaluation.protocol.duration import Duration
from slipstream.training.session.result import Result
from slipstream.training.session.stop_signals import catch_stop_signals
from slipstream.verdict.result import Verdict
from slipstream.verdict.statistics.claims import MIN_EQUAL_EPISODES
from slipstream.watch.terminal import is_in_notebook, is_interactive

TIME_FRACTION = 0.1
SHORT_RUN_SECONDS = 1.0  # a tenth of a run of a few seconds would measure nothing
MIN_JUDGED_STEPS = 10_000  # a shorter run is a trial of the set-up
CLOSE_SECONDS = 3.0  # a good rule or a target is close to the policy, so that comparison needs more episodes
ANNOUNCED_SECONDS = 3.0
MAX_TEST_SECONDS = 60.0  # or the time of training, if that is longer; `slipstream judge` plays a longer test


def allot_seconds(result: Result, control: Control | None = None) -> float:
    """Return the time that a run's verdict may take. `control` is the experiment before training."""
    run = load_config(result.directory / "config.yaml")
    least = 0.0
    is_trial = round(result.steps_per_second * result.seconds) < MIN_JUDGED_STEPS
    if (
        run.against
        or run.scenarios
        or run.metrics
        or run.constraints
        or (result.solved_at is not None and not is_trial)
    ):
        least = CLOSE_SECONDS
    elif not is_trial:
        least = SHORT_RUN_SECONDS
    for feature in list_features(run):
        least = max(least, feature.get_least_verdict_seconds())
    if _needs_test(result, run):
        needed = _estimate_test_seconds(result, run, control)
        least = max(least, needed if needed <= max(MAX_TEST_SECONDS, result.seconds) else 0.0)
    return max(TIME_FRACTION * result.seconds, least)


def allot_overtime(result: Result, control: Control | None) -> float:
    """Return `VerdictLimits.overtime`, which only a run without a limit of time has, for a test that should fit."""
    run = load_config(result.directory / "config.yaml")
    most = max(MAX_TEST_SECONDS, result.seconds)
    if run.limits.max_seconds or not _needs_test(result, run):
        return 0.0
    return most if _estimate_test_seconds(result, run, control) <= most else 0.0


def _needs_test(result: Result, run: Run) -> bool:
    return bool(Opponents(run, result.given) or run.scenarios or run.constraints)


def _estimate_test_seconds(result: Result, run: Run, control: Control | None) -> float:
    """Estimate the time of the least scenarios that decide a test. Without a control experiment, it includes one."""
    policy_seconds = result.summary.get("step_seconds", 0.0) * result.summary.get("mean_length", 0.0)
    scenarios = max(MIN_EQUAL_EPISODES, count_listed_episodes(run, result.given, "test"))
    if control is None:
        control = Control(episode_seconds=policy_seconds)
        scenarios += 2
    elif control.has_no_end:
        return math.inf
    elif run.time_limit:  # the episodes of training were only parts
        policy_seconds = max(control.episode_seconds, result.summary.get("step_seconds", 0.0) * control.episode_steps)
    processes = min(run.worker_count * run.copies, run.worker_count if run.waits else count_usable_cores())
    return Duration(run, control, policy_seconds or control.episode_seconds, processes).estimate_seconds(scenarios)


def add_verdict(result: Result, limits: VerdictLimits, show: str, facts: Facts | None = None) -> Result:
    """Judge a finished run, and return its result with the verdict; raises as `conclude_run`."""
    return replace(result, summary=conclude_run(result.directory, result.given, result.summary, limits, show, facts))


def conclude_run(
    directory: Path,
    objects: UserObjects,
    summary: Json,
    limits: VerdictLimits,
    show: str,
    facts: Facts | None = None,
) -> Json:
    """Judge a run, and return its summary with the verdict.

    Raises:
        Interrupted: a signal has cut the evaluation short; the verdict has the episodes until then.
        RunFailed: a test that the user has asked for has not got as far as the stored one.
    """
    finished = FinishedRun(directory, objects, summary, facts, limits.horizon)
    is_finished = bool(summary)  # else it was killed, and has no summary
    shown = show in ("auto", "plain")
    if not limits.episodes:  # else the user asks for the test
        limits = replace(limits, refusal=find_refusal(finished.run, finished.objects) or limits.refusal)
    if shown and limits.seconds > ANNOUNCED_SECONDS and not (limits.refusal or limits.episodes):
        print(f"evaluating the policy, for at most {limits.seconds:.0f} s", flush=True)
    with catch_stop_signals() as signals:
        try:
            verdict = pass_verdict(finished, replace(limits, should_stop=lambda: bool(signals)))
        except RunFailed as error:
            if signals:
                raise Interrupted.by(signals[0], f"; {error}") from None
            raise
    summary = summary | {"verdict": verdict.to_dict()}
    if verdict.base:
        summary["learned_policy"] = summary.get("learned_policy", summary.get("policy"))
        summary["policy"] = _describe_delivery(verdict, summary["learned_policy"])
    if is_finished:
        with suppress(OSError):
            write_file(directory / "summary.json", json.dumps(summary, indent=1).encode())
    if is_interactive(show) or (show == "auto" and is_in_notebook()):
        print(f"\n{format_ending(summary)}", flush=True)
    elif shown:
        print(f"\n{verdict}", flush=True)
    if signals:
        raise Interrupted.by(signals[0], f" after training had finished; the policy is in {directory}")
    return summary


def format_ending(summary: Json) -> str:
    """Format the last lines of a run that has a verdict, for the width of the terminal."""
    verdict = Verdict.from_dict(summary["verdict"])
    columns = shutil.get_terminal_size().columns
    return summarize_verdict(verdict, summary.get("policy") or "", columns, summary.get("run", ""))


def _describe_delivery(verdict: Verdict, learned: str) -> str:
    if verdict.delivery == "controller":
        return f"{verdict.base}, unchanged"
    if verdict.is_of_tuned_controller:
        return f"{verdict.base} with the tuned values"
    if verdict.delivery == "proof":
        return f"{verdict.base} with the correction of step {verdict.proven_steps:,}"
    return learned
