"""What a process of a run does, by its kind. torch is imported there, not in the parent."""

from __future__ import annotations

import dataclasses
import time
from contextlib import suppress
from pathlib import Path

import numpy as np

from slipstream.config.run import Run, UserObjects
from slipstream.envs.core.failures import HEARTBEAT
from slipstream.store import checkpoint
from slipstream.training.workers.job import Job

BEAT = "heartbeat"


def beat_into(room: Path) -> None:
    """Before there is a store, a job's heartbeat is a file, which the parent removes."""
    due = 0.0

    def beat() -> None:
        nonlocal due
        if time.monotonic() > due:
            due = time.monotonic() + 0.1
            with suppress(OSError):
                (room / BEAT).touch()

    HEARTBEAT.set(beat)


def describe(run: Run, objects: UserObjects, file: Path) -> None:
    """In a worker process: what the store must hold, and the first weights."""
    from slipstream.envs.description import Description
    from slipstream.training.assembly import store_contents
    from slipstream.training.assembly.normalization import relabels

    beat_into(file.parent)
    layout, weights, parts = store_contents.layout(run, objects, file.parents[1])
    first: checkpoint.Arrays = {
        "weights": weights,
        "moments": store_contents.first_moments(run, parts, file.parents[1]),
    }
    described = Description.from_dict(parts["environment"]) if run.exclusive and run.processes.has_learner else None
    if described is not None and relabels(run) and (described.relabels or run.hierarchy.every):
        model = store_contents.reward_model(run, dataclasses.replace(objects, description=described))
        first["reward_model"] = np.frombuffer(model, np.uint8)
    checkpoint.write_part(file, {"layout": dataclasses.asdict(layout), "parts": parts}, first)


def worker(job: Job) -> None:
    """In a process of its own: a worker that acts and learns (torch is imported there, not in the parent)."""
    from slipstream.training.workers.lifecycle import Life, live
    from slipstream.training.workers.worker import Worker, work

    live(Life(lambda context, store: Worker(context), work), job)


def actor(job: Job) -> None:
    """In a process of its own: an actor."""
    from slipstream.training.workers.actor import act, begin
    from slipstream.training.workers.lifecycle import Life, live

    live(Life(begin, act), job)


def learner(job: Job) -> None:
    """In a process of its own: a learner."""
    from slipstream.training.workers.learner import Learner, learn
    from slipstream.training.workers.lifecycle import Life, live

    if job.run.stays_on_device:
        from slipstream.training.workers.device.learner import DeviceLearner, learn_on_device

        live(Life(DeviceLearner, learn_on_device), job)
    else:
        live(Life(Learner, learn), job)


def infer(job: Job) -> None:
    """In a process of its own: the inference server."""
    from slipstream.training.workers.inference_server import infer

    infer(job)


def serve(job: Job) -> None:
    """In a process of its own: the server of rule `server`."""
    from slipstream.training.workers.parameter_server import serve

    serve(job)


KINDS = {"worker": worker, "actor": actor, "learner": learner, "inference": infer, "server": serve}
