"""The result of a run, and its summary.json."""

from __future__ import annotations

import dataclasses
import json
import math
import os
import statistics
from collections.abc import Iterable
from contextlib import suppress
from enum import StrEnum
from pathlib import Path
from typing import Any

from slipstream import plugins
from slipstream.assembly.builder import make_builder, make_policy_kind
from slipstream.config.files import write_file
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.config.values import Json, flatten_names
from slipstream.display import show_briefly
from slipstream.store.counters import Counter
from slipstream.training.session.context import Context
from slipstream.verdict.result import Verdict
from slipstream.version import describe_version
from slipstream.watch.episode_metrics import EXTREMES, summarize_extremes

FLOAT_BYTES = 4


class StopCause(StrEnum):
    """A reason for which Slipstream itself stops a trial. The value is for the user, and a summary has the name."""

    ALL_TRIALS = "all trials stop"
    SPEED_IS_KNOWN = "its speed is measured"


def get_stop_cause(summary: Json) -> StopCause | None:
    """Return why Slipstream has stopped a trial, if it has."""
    return StopCause.__members__.get(summary.get("stop_cause", ""))


@dataclasses.dataclass(frozen=True)
class Result:
    """The result of a run; `slipstream.load` and `slipstream.evaluate` accept it in the place of its directory.

    Attributes:
        directory: the run directory.
        steps: environment steps so far, also those before a resume; of a time budget, those of all trials.
        updates: optimizer steps so far.
        episodes: finished training episodes.
        mean_return: the mean over the last `target_window` training episodes; NaN if none has ended.
        solved_at: the step at which that mean reached `target_return`, if fresh episodes confirmed it; else None.
        seconds: wall time of this call's training; of a time budget, all its time before the verdict.
        steps_per_second: environment steps of this call, divided by `seconds`.
        interrupted: the name of the signal that stopped the run, or None.
        summary: the contents of summary.json.
    """

    directory: Path
    steps: int
    updates: int
    episodes: int
    mean_return: float
    solved_at: int | None
    seconds: float
    steps_per_second: float
    interrupted: str | None
    summary: Json = dataclasses.field(repr=False)
    given: UserObjects = dataclasses.field(default_factory=UserObjects, repr=False, compare=False)
    """The run's Python objects, so that `slipstream.evaluate` need not be given them again."""

    @property
    def verdict(self) -> Verdict | None:
        """The measured quality of the policy; None for a finished run of a version without verdicts."""
        return Verdict.from_dict(self.summary["verdict"]) if "verdict" in self.summary else None

    @property
    def trials(self) -> list[Json]:
        """A row for each trial of a time budget, the best first. It prints as a table, and pandas takes it."""
        rows: list[Json] = plugins.load_module("notebook", "summaries").list_trials(self.directory)
        return rows

    def plot(self, *names: str | Iterable[str]) -> Any:  # matplotlib is optional
        """Plot the learning curve, and one episode of the policy beside the controller; return the matplotlib figure.

        `names` choose the panels, among the run's metrics and the episode's columns. It needs the extra `notebook`.
        """
        return plugins.load_module("notebook", "figures").plot_run(self.directory, flatten_names(names))

    def report(self, out: str | os.PathLike[str] | None = None) -> Path:
        """Write the HTML report, by default into the run directory, and return its path. A notebook also shows it."""
        return Path(plugins.load_module("notebook", "figures").show_report(self.directory, out))

    _repr_pretty_ = show_briefly

    def __fspath__(self) -> str:
        return str(self.directory)


def from_summary(summary: Json, objects: UserObjects, interrupted: str | None = None) -> Result:
    """The result that a summary describes."""
    figures = {name: summary[name] for name in ("steps", "updates", "episodes", "solved_at", "seconds")}
    return Result(
        Path(summary["run"]),
        **figures,
        mean_return=math.nan if summary["mean_return"] is None else summary["mean_return"],
        steps_per_second=summary["steps_per_second"],
        interrupted=interrupted,
        summary=summary,
        given=objects,
    )


def summarize(context: Context, peak_memory: float) -> Result:
    """Write the summary of a segment that has ended."""
    run, episodes, seconds = context.run, context.meter.episodes, context.seconds
    version, steps = context.store.progress()
    summary = {
        "run": str(context.directory),
        "env": run.env,
        "algorithm": run.algorithm,
        "policy": make_policy_kind(run).describe(context.parts.description, context.objects.torso is not None),
        "update": run.update,
        "workers": run.workers,
        "seed": run.seed,
        "steps": steps,
        "steps_asked": run.total_steps,
        "updates": version,
        "episodes": episodes.count,
        "mean_return": episodes.mean if episodes.returns else None,
        "episodes_in_mean": len(episodes.returns),
        "solved_at": episodes.solved_at,
        "seconds_to_solved": None,  # until the target is confirmed
        "seconds": seconds,
        "steps_per_second": (steps - context.first_step) / seconds,
        "peak_memory_mib": round(peak_memory, 1),
        "parameters": context.parts.parameters,
        "restarts": sum(seat.restarts for seat in context.supervisor.seats),
        **context.meter.summarize_run(),
        **({"mean_return_of": episodes.get_agent_returns()} if episodes.agents else {}),
        **({} if episodes.success_rate is None else {"success_rate": episodes.success_rate}),
        **({"ended": str(context.stop_reason)} if context.stop_reason else {}),
    }
    if isinstance(context.stop_reason, StopCause):
        summary["stop_cause"] = context.stop_reason.name
    if run.compress != "none" and not run.has_owner:
        gradients = int(context.store.rows[:, Counter.LEARNED].sum())
        summary["bytes_up_uncompressed"] = FLOAT_BYTES * context.store.layout.weights * gradients
    if episodes.metrics:
        summary["mean_metrics"] = episodes.metrics.compute_means()
        summary[EXTREMES] = summarize_extremes(episodes.metrics)
    summary["slipstream"] = describe_version()
    summary["step_seconds"] = context.step_seconds
    summary["mean_length"] = statistics.fmean(episodes.lengths or [0])
    summary["work_seconds"] = _sum_work_seconds(context)
    builder = make_builder(run)
    summary |= builder.summarize()
    if not builder.can_replay:
        summary["can_replay"] = False
    for service in context.services:
        summary |= service.summary()
    with suppress(OSError):
        write_file(context.directory / "summary.json", json.dumps(summary, indent=1).encode())
    return from_summary(summary, context.objects, context.signal)


def _sum_work_seconds(context: Context) -> dict[str, float]:
    """Sum the times of all processes in this segment."""
    rows = context.store.rows
    collecting = float(rows[: context.run.worker_count, Counter.T_COLLECT].sum())
    stepping = collecting
    if make_builder(context.run).times_environments:
        stepping = float(rows[:, Counter.T_ENVIRONMENT].sum())
    updating = float(rows[:, [Counter.T_GRADIENT, Counter.T_APPLY]].sum())
    return {"steps": stepping, "acting": max(0.0, collecting - stepping), "updates": updating}
