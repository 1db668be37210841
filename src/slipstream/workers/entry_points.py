"""The entry point of each kind of process. torch is imported there, not in the parent."""

from __future__ import annotations

import dataclasses
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

import numpy as np

from slipstream.assembly.builder import make_builder
from slipstream.config.run import Run
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.envs.core.failures import HEARTBEAT, Stopped
from slipstream.store import checkpoint
from slipstream.workers.job import Job
from slipstream.workers.lifecycle import run_lifecycle

BEAT = "heartbeat"


class ImportHeartbeat:
    """A finder of no module. A package that imports for long, from a cold disk or a share, is not hanging."""

    @staticmethod
    def find_spec(name: str, path: object = None, target: object = None) -> None:
        """Send a heartbeat."""
        with suppress(Stopped):  # half an import would break the process for its next job
            HEARTBEAT.get()()


def use_heartbeat_file(room: Path) -> None:
    """Before there is a store, a job's heartbeat is a file, which the parent removes."""
    due = 0.0

    def beat() -> None:
        nonlocal due
        if time.monotonic() > due:
            due = time.monotonic() + 0.1
            with suppress(OSError):
                (room / BEAT).touch()

    HEARTBEAT.set(beat)
    if threading.current_thread() is threading.main_thread() and ImportHeartbeat not in sys.meta_path:
        sys.meta_path.insert(0, ImportHeartbeat)


def describe(run: Run, objects: UserObjects, file: Path) -> None:
    """Write the store's layout and the initial weights to a file. This runs in a worker process."""
    from slipstream.assembly import store_contents

    use_heartbeat_file(file.parent)
    layout, weights, parts = store_contents.plan_store(run, objects, file.parents[1])
    first: checkpoint.Arrays = {
        "weights": weights,
        "moments": store_contents.make_initial_moments(run, parts, file.parents[1]),
    }
    if model := store_contents.copy_reward_model(run, dataclasses.replace(objects, description=parts.description)):
        first["reward_model"] = np.frombuffer(model, np.uint8)
    checkpoint.write_part(file, {"layout": dataclasses.asdict(layout), "parts": parts.to_dict()}, first)


def run_actor(job: Job) -> None:
    """Run an actor, or a worker that acts and learns."""
    run_lifecycle(make_builder(job.run).make_actor(), job)


def run_learner(job: Job) -> None:
    """Run a learner."""
    run_lifecycle(make_builder(job.run).make_learner(), job)


def serve(job: Job) -> None:
    """Run the parameter server of the rule `server`."""
    from slipstream.workers.parameter_server import serve

    serve(job)


HUBS = {"learner": run_learner, "server": serve}
