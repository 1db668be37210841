"""Measures the speed of a configuration by a short run that is thrown away, and sizes the validation by it."""

from __future__ import annotations

import json
import math
import statistics
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import numpy as np

from slipstream.config.run import Run, UserObjects
from slipstream.envs import description
from slipstream.errors import SlipstreamError
from slipstream.evaluation.finished_run import FinishedRun
from slipstream.evaluation.fresh_episodes import MAX_COPIES, MAX_EPISODE_STEPS, MAX_PROCESSES
from slipstream.evaluation.players import StoredPolicy
from slipstream.evaluation.validation import CHOICE_FRACTION, Validation, ValidationSet
from slipstream.store.checkpoint import SavedPolicy, list_checkpoints
from slipstream.store.counters import Counter
from slipstream.training.callbacks import Callbacks, Progress
from slipstream.training.race.state import BudgetState
from slipstream.training.session.result import Result
from slipstream.training.session.speed import make_disposable
from slipstream.training.trials.trial import Trial

ASSUMED_LEARNING_SECONDS = 1e-3  # for each environment step of an on-policy algorithm
MIN_STEP_SECONDS = 1e-6
BRACKET_FRACTION, MIN_SECONDS, MAX_SECONDS = 0.008, 0.4, 30.0  # of one validation
ENOUGH_EPISODES, MAX_EPISODES = 48, 512  # for the former a validation may take twice its time
CALL_SECONDS = 1e-4  # of a step of all copies, beyond their own cost
SLOWNESS = 3  # times the planned time, which a slower network or longer episodes may take
START_SECONDS = 2.0  # of the workers, which may import torch
MEASURING_FRACTION = 0.05  # of the budget, for finding the end of an episode
ENDLESS_EPISODES = 4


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
    run = make_disposable(run)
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


def measure_episode_steps(state: BudgetState, pilot: Pilot) -> int:
    """Return the length of a whole episode, by playing one if none has ended yet; 0 if that does not end either."""
    facts = state.plan.facts
    known = max(pilot.episode_steps, facts.length if facts else 0)
    if pilot.policy is None or (known and not state.plan.run.time_limit):
        return int(known)
    seconds = MEASURING_FRACTION * state.ledger.seconds
    steps = min(MAX_EPISODE_STEPS, int(seconds / (pilot.step_seconds + CALL_SECONDS)))
    one = ValidationSet(pilot.run.seed, 1, 1, 1, max(1, steps), seconds + START_SECONDS)
    player = StoredPolicy(pilot.run, state.objects, pilot.policy, deterministic=False)
    with suppress(SlipstreamError):  # the trials report it
        episodes = Validation(pilot.run, state.objects, one, state.runner.stopping.is_set).play(player)
        return max((episode.length for episode in episodes if not episode.cut), default=0)
    return 0


def size_validation_set(state: BudgetState, bracket_seconds: float) -> ValidationSet:
    """Choose as many whole episodes as a small part of a bracket allows. A later bracket adds to those of the last."""
    run = state.plan.run
    ledger = state.ledger
    seconds = float(np.clip(BRACKET_FRACTION * bracket_seconds, MIN_SECONDS, MAX_SECONDS))
    processes = min(run.worker_count, MAX_PROCESSES) if run.waits else 1
    length = ledger.episode_steps
    for_enough = (1 + CHOICE_FRACTION) * ENOUGH_EPISODES * length * ledger.step_seconds / processes
    seconds = float(np.clip(for_enough, seconds, 2 * seconds))
    wanted_copies = seconds / ledger.step_seconds / length / 2 if length else ENDLESS_EPISODES / processes
    copies = int(np.clip(wanted_copies, 1, min(run.copies, MAX_COPIES)))
    if ledger.validation is not None:  # the layout decides the seeds
        processes = ledger.validation.processes
        copies = ledger.validation.copies
    step_seconds = (1 + CHOICE_FRACTION) * (copies * ledger.step_seconds + CALL_SECONDS)
    steps = int(seconds / step_seconds)
    rounds = int(np.clip(steps / length, 1, MAX_EPISODES / copies / processes)) if length else 1
    max_steps = max(1, min(MAX_EPISODE_STEPS, max(2 * length, 2 * steps) if length else steps))
    limit = SLOWNESS * max(seconds, 2 * length * step_seconds) + START_SECONDS
    return ValidationSet(run.seed, max(1, rounds) * copies * processes, processes, copies, max_steps, limit)
