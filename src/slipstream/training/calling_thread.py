"""A run whose only worker or actor is the calling thread, so that it steps the caller's own objects."""

from __future__ import annotations

import copy
import queue
import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace

from slipstream.assembly.life import Life
from slipstream.config.machine import use_one_thread
from slipstream.envs.core.environment import Environment
from slipstream.store.counters import Counter, Phase
from slipstream.training.callbacks import Progress
from slipstream.training.live_run import LiveRun
from slipstream.training.opening import Pending
from slipstream.training.session.result import Result
from slipstream.workers.actor import Actor, act
from slipstream.workers.job import Job
from slipstream.workers.lifecycle import run_lifecycle
from slipstream.workers.worker import Worker, run_under_rule


class CallingThread:
    """Runs the session in the background, and its first worker in the thread that calls `run`."""

    def __init__(self) -> None:
        self.jobs: queue.SimpleQueue[tuple[Job, threading.Event]] = queue.SimpleQueue()

    def make_local_actor(self, job: Job) -> None:
        """As `Context.local_actor`."""
        # The session still pickles the description for the learner, while acting fills its caches.
        job = replace(job, objects=replace(job.objects, description=copy.deepcopy(job.objects.description)))
        self.jobs.put((job, done := threading.Event()))
        done.wait()

    def run(self, pending: Pending, progress: Progress, opened: Callable[[Job], Environment]) -> Result:
        """Train to the end. An exception in this thread ends the run with a checkpoint, and is then raised."""
        background = LiveRun(pending, progress, quiet=True)
        try:
            self._attend(background, progress, lambda job: _run_job(job, opened(job)))
        except BaseException:
            progress.stop("the program raised an exception")
            self._attend(background, progress, lambda job: None)
            raise
        return background.wait()

    def _attend(self, background: LiveRun, progress: Progress, do: Callable[[Job], None]) -> None:
        while background.running:
            job = None
            with suppress(queue.Empty):
                job, done = self.jobs.get(timeout=0.002)
            if job is not None:
                try:
                    do(job)
                finally:  # however it has left, it is not to be replaced
                    progress.context.store.rows[job.index, Counter.PHASE] = Phase.LEFT
                    done.set()


def _run_job(job: Job, env: Environment) -> None:
    job = replace(job, state=None, objects=replace(job.objects, opened=env))
    with use_one_thread(needs_torch=False):
        if job.run.processes.has_learner:
            run_lifecycle(Life(lambda context, store: Actor(context, store=store), act), job)
        else:
            run_lifecycle(Life(lambda context, _: Worker(context), run_under_rule), job)
