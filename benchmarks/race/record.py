"""Record the learning curve of each candidate of a time budget, on one core and to the end of its schedules.

    make published
    .venv-published/bin/python -m benchmarks.race.record [--only NAME ...]

The curves go to curves/, and only missing ones are recorded. A trial is paused and validated as in a race, but gets no
steps of other trials. Each core records one task at a time; pinning needs Linux.
"""

from __future__ import annotations

import argparse
import json
import multiprocessing
import os
import tempfile
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from dataclasses import replace
from itertools import pairwise
from queue import SimpleQueue
from statistics import median
from unittest.mock import patch

import slipstream as ss
from benchmarks.common.figures import about
from benchmarks.learning.demanding.scoring import DEVELOPMENT
from benchmarks.learning.published.simulators import SIMULATORS
from benchmarks.race.recordings import CURVES
from slipstream.config.values import Json
from slipstream.evaluation.validation import ValidationSet
from slipstream.planning.portfolio import list_candidates
from slipstream.processes.simulator_pool import close_pool
from slipstream.training.callbacks import Callbacks
from slipstream.training.opening import open_run
from slipstream.training.race import pilot
from slipstream.training.race.budget import TimeBudget
from slipstream.training.race.scheduling.messages import TimeSlice, Train, Validate
from slipstream.training.race.scheduling.proposals import Proposer
from slipstream.training.race.scheduling.timetable import Strategy, Timetable
from slipstream.training.race.setting import describe_setting
from slipstream.training.race.validator import Validator
from slipstream.training.segments import Segments

SEED = 7
WITH_BASE = "-base"
TASKS = [
    "Lettuce-base", "BallBeam", "Boiler-base", "LostSales", "Boiler", "Futures", "Quadrotor", "Reservoir",
    "Lettuce", "Expansion", "Link", "CarPark",
]  # fmt: skip
DEVELOPMENT_SECONDS = (4, 9, 16, 25, 35, 47, 60)  # of training, at each validation
PUBLISHED_SECONDS = (7, 15, 28, 47, 72, 100)
PUBLISHED_CANDIDATES, BASE_CANDIDATES = 4, 6  # the first ones, as the others need more steps
EPISODES = {"Lettuce": 1, "Link": 3, "Quadrotor": 5, "Boiler": 8}
DEVELOPMENT_EPISODES, DEVELOPMENT_COPIES = 64, 16
LONG_ENOUGH = 100_000  # seconds or steps


def record_curve(budget: TimeBudget, validator: Validator, times: tuple[int, ...]) -> Json:
    """Train the ledger's newest trial, and validate it at these seconds."""
    trial = budget.ledger.trials[-1]
    slices = [TimeSlice(1, end - begin) for begin, end in pairwise((0, *times))]
    curve: Json = {"learner": trial.learner, "options": dict(trial.options), "seconds": [], "steps": [], "returns": []}
    costs = []
    for index, (cores, seconds) in enumerate(slices):
        try:
            result = budget.trainer.train_alone(Train(trial.number, cores, budget.state.now + seconds, slices[index:]))
        except ss.SlipstreamError:
            break
        event = validator.validate(Validate(trial.number), result.summary)
        if len(event.returns) == budget.ledger.validation.episodes and None not in event.returns:
            curve["seconds"].append(round(trial.seconds, 1))
            curve["steps"].append(trial.steps)
            curve["returns"].append([float(f"{value:.5g}") for value in event.returns])
            curve["burdens"] = event.burdens
            costs.append(event.seconds / len(event.returns))
    return curve | {"episode_seconds": round(median(costs or [0.0]), 5)}


def record_candidates(task: str, budget: TimeBudget) -> None:
    """Add the missing curves to a task's file."""
    state = budget.state
    ledger = budget.ledger
    plan = budget.plan
    pilot.estimate_costs(state)
    setting = describe_setting(state, list_candidates(plan, plan.facts.actions))
    candidates = setting.candidates
    times = DEVELOPMENT_SECONDS
    ledger.validation = ValidationSet(SEED, DEVELOPMENT_EPISODES, 1, DEVELOPMENT_COPIES, LONG_ENOUGH, LONG_ENOUGH)
    if task not in DEVELOPMENT:
        candidates = candidates[: BASE_CANDIDATES if plan.run.base else PUBLISHED_CANDIDATES]
        times = PUBLISHED_SECONDS
        ledger.validation = replace(ledger.validation, episodes=EPISODES[task.removesuffix(WITH_BASE)], copies=1)
    ledger.is_race = True
    ledger.seconds = state.end_of_training = LONG_ENOUGH
    file = CURVES / f"{task}.json"
    recording = {
        "machine": about()["machine"],
        "step_seconds": plan.facts.step_seconds,
        "copies": plan.run.copies,
        "curves": {},
    }
    if file.exists():
        recording = json.loads(file.read_text(encoding="utf-8"))
    proposer = Proposer(Timetable(ledger, setting, Strategy()))
    validator = Validator(state)
    for candidate in candidates:
        if candidate.name not in recording["curves"]:
            ledger.trials.append(proposer.make_trial(candidate))
            recording["curves"][candidate.name] = record_curve(budget, validator, times)
            if state.is_stopping:
                return
            recording["episode_steps"] = ledger.episode_steps
            file.write_text(json.dumps(recording, separators=(",", ":")) + "\n", encoding="utf-8")
            print(f"{task}: {candidate.name}", flush=True)


def record_task(task: str, core: int) -> None:
    """Open the task as a time budget of two minutes on one core does, and record its candidates."""
    os.sched_setaffinity(0, {core})
    name = task.removesuffix(WITH_BASE)
    env = DEVELOPMENT[name] if name in DEVELOPMENT else SIMULATORS[name].make
    options = {"time_budget": 120, "seed": SEED}
    if task != name:
        options["base"] = SIMULATORS[name].controller
    with (
        tempfile.TemporaryDirectory() as place,
        patch("slipstream.training.race.sharing.can_share_steps", return_value=False),
    ):
        budget = open_run(Segments("none", None, Callbacks()), env, f"{place}/run", None, options, None, True).work
        try:
            with budget.state.runner:
                budget.state.runner.call(lambda: record_candidates(task, budget))
        finally:
            close_pool(budget.objects)


def main() -> None:
    """Record."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=sorted({*TASKS, *DEVELOPMENT}), default=TASKS, metavar="NAME")
    tasks = parser.parse_args().only
    CURVES.mkdir(exist_ok=True)
    cores: SimpleQueue[int] = SimpleQueue()
    for core in os.sched_getaffinity(0):
        cores.put(core)

    def record_on_idle_core(task: str) -> None:
        core = cores.get()
        try:  # in a process of its own, as the published packages change global state
            with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:
                process.submit(record_task, task, core).result()
        finally:
            cores.put(core)

    with ThreadPoolExecutor(cores.qsize()) as threads:
        futures = [threads.submit(record_on_idle_core, task) for task in tasks]
    for future in futures:
        future.result()


if __name__ == "__main__":
    main()
