"""Measures the speed of a configuration by a short run that is thrown away."""

from __future__ import annotations

import json
import math
import statistics
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

from slipstream.config.run import Run, UserObjects
from slipstream.envs import description
from slipstream.evaluation.finished_run import FinishedRun
from slipstream.store.checkpoint import SavedPolicy, list_checkpoints
from slipstream.store.counters import Counter
from slipstream.training.callbacks import Callbacks, Progress
from slipstream.training.session.result import Result
from slipstream.training.trials.trial import Trial

ASSUMED_LEARNING_SECONDS = 1e-3  # for each environment step of an on-policy algorithm
MIN_STEP_SECONDS = 1e-6


@dataclass(frozen=True)
class Pilot:
    """The measurements of a pilot run.

    Attributes:
        speed: steps/s once it was learning.
        overhead: the seconds of its start and its end.
        seconds: of its training.
        step_seconds: of choosing an action and making a step.
        episode_steps: the mean length of its episodes; 0 if none has ended.
        policy: its last one.
    """

    speed: float
    overhead: float
    env: description.Description | None
    run: Run
    seconds: float
    step_seconds: float
    episode_steps: float
    policy: SavedPolicy | None


def fly_pilot(
    train: Callable[[Trial], Result],
    run: Run,
    objects: UserObjects,
    seconds: float,
    deadline: float,
    step_seconds: float,
) -> Pilot:
    """Train for `seconds` after the first batch, and at most until the `deadline`.

    If the workers start so slowly that no two batches are timed, the cost of an environment step, `step_seconds`,
    bounds the speed from below. A step budget that is too large only ends at its deadline; a tiny one wastes the time.
    """
    run = replace(
        run,
        record=False,
        target_return=None,
        evaluate_every=0,
        evaluate_target=None,
        evaluate_patience=0,
        evaluate_env_kwargs={},
        watch=replace(run.watch, tensorboard=False, wandb="", mlflow="", video_every=0, checkpoint_every=0.0),
    )
    warm_up = run.first_step + run.replay.start * run.has_replay  # these steps come without updates, and so much faster
    marks = [(time.monotonic(), 0)]  # the times at which the count of steps has changed

    def should_stop(steps: int, mean_return: float) -> str:
        if len(marks) > 2 and marks[-1][0] - marks[1][0] >= seconds:
            return "the speed is measured"
        if steps > max(warm_up, marks[-1][1]):
            marks.append((time.monotonic(), steps))
        return ""

    def skip_start(progress: Progress) -> None:
        if not progress.context.store.rows[: run.worker_count, Counter.ROLLOUTS].all():
            del marks[1:]

    callbacks = (Callbacks(on_update=skip_start),) if run.cluster else ()  # other nodes join seconds later
    with tempfile.TemporaryDirectory(prefix="slipstream-") as place:
        result = train(Trial("pilot", run, Path(place), objects, should_stop, callbacks, deadline))
        env = description.read_description(json.loads((result.directory / "parts.json").read_bytes())[0]["parts"])
        finished = (
            FinishedRun(result.directory, objects, result.summary) if list_checkpoints(result.directory) else None
        )
    wall = time.monotonic() - marks[0][0]
    steps = max(1, result.steps - run.first_step)
    speed = steps / result.seconds
    if len(marks) > 2:
        speed = (marks[-1][1] - marks[1][1]) / (marks[-1][0] - marks[1][0])
    elif not run.has_replay and (step_seconds or not result.steps):
        speed = max(speed, 1 / (2 * step_seconds + ASSUMED_LEARNING_SECONDS))
    agents = env.agents if env else 1
    return Pilot(
        speed,
        max(wall - result.seconds, wall - steps / speed),
        env,
        run,
        result.seconds,
        max(MIN_STEP_SECONDS, result.summary["step_seconds"] * agents),
        statistics.fmean(finished.state["lengths"] or [0]) if finished else 0.0,
        finished.final_policy if finished else None,
    )


def round_steps(steps: float) -> int:
    """Round down to three significant digits."""
    unit = 10 ** max(0, int(math.log10(max(1, steps))) - 2)
    return max(1, int(steps // unit * unit))
