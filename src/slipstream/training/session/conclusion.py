"""The last step of a call of `train` or `resume`: the verdict goes into its result, summary and terminal."""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from slipstream.config.files import write_file
from slipstream.errors import Interrupted
from slipstream.store.checkpoint import CLONE
from slipstream.training.evaluation.judge import Allowance, Judge
from slipstream.training.session.result import Result
from slipstream.training.session.stop_signals import catch_stop_signals

TIME_FRACTION = 0.1
SHORT_RUN_SECONDS, MIN_JUDGED_STEPS = 1.0, 10_000  # a tenth of a run of a few seconds would measure nothing
ANNOUNCED_SECONDS = 3.0


def allot_seconds(result: Result) -> float:
    """Return the time that a run's verdict may take."""
    cloned = (result.directory / "checkpoints" / CLONE).exists()  # which has taken seconds, too
    judged = cloned or round(result.steps_per_second * result.seconds) >= MIN_JUDGED_STEPS
    return max(TIME_FRACTION * result.seconds, SHORT_RUN_SECONDS * judged)


def add_verdict(result: Result, allowance: Allowance, show: str, random_returns: Sequence[float] = ()) -> Result:
    """Judge a finished run, and return its result with the verdict.

    Raises:
        Interrupted: a signal has cut the evaluation short; the verdict has the episodes until then.
    """
    judge, shown = Judge(result.directory, result.given, result.summary, random_returns), show in ("auto", "plain")
    if shown and allowance.seconds > ANNOUNCED_SECONDS and not (allowance.refusal or judge.find_refusal()):
        print(f"evaluating the policy, for at most {allowance.seconds:.0f} s", flush=True)
    with catch_stop_signals() as signals:
        verdict = judge.pass_verdict(replace(allowance, should_stop=lambda: bool(signals)))
    summary = result.summary | {"verdict": verdict.to_dict()}
    with suppress(OSError):
        write_file(result.directory / "summary.json", json.dumps(summary, indent=1).encode())
    if shown:
        print(f"\n{verdict}", flush=True)
    if signals:
        raise Interrupted.by(signals[0], f" after training had finished; the policy is in {result.directory}")
    return replace(result, summary=summary)
