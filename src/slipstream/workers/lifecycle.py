"""The life cycle of a worker, actor or learner process: open the store, start or resume, pause, save its state."""

from __future__ import annotations

import signal
import threading
from collections.abc import Callable
from pathlib import Path
from time import perf_counter, sleep

from slipstream.assembly.life import AnyMember, Life, Member
from slipstream.assembly.worker_context import WorkerContext
from slipstream.config.values import Json
from slipstream.envs.core.failures import HEARTBEAT, Stopped
from slipstream.envs.core.kept_envs import KEPT
from slipstream.rollout import Array, Saved
from slipstream.store import checkpoint
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import Word, as_memoryview
from slipstream.store.named_numbers import NamedNumbers
from slipstream.store.parameters import Store
from slipstream.store.recording import Recorder
from slipstream.store.timing import get_trace_path
from slipstream.system import signals
from slipstream.system.wakeup import choose_sleep_seconds
from slipstream.warning import warn
from slipstream.watch.log import Log
from slipstream.workers.job import Job


def run_lifecycle(life: Life[AnyMember], job: Job) -> None:
    """Run a process from start to end. A restored worker keeps its incarnation if its environment can be restored."""
    run, index, directory = job.run, job.index, job.directory
    mine = run.recorded and (not run.processes.hubs or index >= run.worker_count)  # a server or learners keep it alone
    recorder = Recorder(directory / "schedule.bin") if mine else None
    store = Store(job.store_path, index, recorder)
    store.row[Counter.PHASE] = Phase.STARTING
    log = Log(directory, worker=index)
    member: AnyMember | None = None
    if run.trace:
        store.spans.keep(get_trace_path(directory, index, job.incarnation), log)

    def make(incarnation: int) -> AnyMember:
        context = WorkerContext(
            run,
            job.objects,
            index,
            incarnation,
            row=store.row,
            log=log,
            directory=directory,
            spans=store.spans,
            numbers=NamedNumbers(store, lambda text: warn("option", text, to=log)),
        )
        return life.make(context, store)

    try:
        if job.objects.opened is None:
            _watch_environments(store)
        member = make_or_restore(make, job.incarnation, log, job.state)
        store.row[Counter.INCARNATION] = member.context.incarnation
        log("info", "started", incarnation=member.context.incarnation)
        life.loop(member, store, directory)
    except Stopped:
        store.row[Counter.ACTIVE], store.row[Counter.PHASE] = 0, Phase.LEFT
    finally:
        HEARTBEAT.set(lambda: None)
        if member is not None:
            member.close()
        store.close()
        log.close()
        if recorder is not None:
            recorder.close()


def _watch_environments(store: Store) -> None:
    """Send heartbeats between environment calls. Raise there when the run stops, or within a call on a signal."""
    row, control, beat, stop = store.row, as_memoryview(store.control), int(Counter.BEAT), int(Word.STOP)

    def send_heartbeat() -> None:
        row[beat] += 1
        if control[stop]:
            raise Stopped

    def interrupt(*_: object) -> None:
        if (
            control[stop]
            and HEARTBEAT.get() is send_heartbeat
            and row[Counter.PHASE] in (Phase.STARTING, Phase.COLLECT)
        ):
            KEPT.forget_those_in_use()  # one that is left in the middle of a step must not serve the next job
            raise Stopped

    HEARTBEAT.set(send_heartbeat)
    if threading.current_thread() is threading.main_thread():
        signal.signal(signals.INTERRUPT, interrupt)
        signals.accept_signal(signals.INTERRUPT)


def make_or_restore(make: Callable[[int], AnyMember], incarnation: int, log: Log, resume: Path | None) -> AnyMember:
    """Make a worker, and restore its saved state if possible."""
    if resume is not None:
        values, arrays = checkpoint.read_part(resume)
        member = make(values["incarnation"])
        try:
            restore(member, values, arrays)
            return member
        except ValueError as e:
            warn("learning", f"open episodes restart: {e}", to=log, of_resume=True)
            member.close()
    return make(incarnation)


def get_worker_state(member: Member) -> Saved:
    """Return a worker's identity and the state from which it would resume."""
    values, arrays = member.save()
    c = member.context
    return {"index": c.index, "incarnation": c.incarnation, "rollouts": c.rollouts, **values}, arrays


def restore(member: Member, values: Json, arrays: dict[str, Array]) -> None:
    """Restore the state that `get_worker_state` returned.

    Raises:
        ValueError: the environment's state could not be saved or does not come back.
    """
    member.restore(values, arrays)
    member.context.rollouts = values["rollouts"]


def keep_working(member: Member, store: Store, directory: Path) -> bool:
    """Send a heartbeat, pause if the parent asks, and tell whether the run goes on."""
    row = store.row
    if store.is_stopped() or store.current.steps >= member.context.run.total_steps:
        if not store.is_stopped() and any(member.save()):  # before a stop, the parent has asked for it by a pause
            write_state(member, directory)
        row[Counter.ACTIVE] = 0
        row[Counter.PHASE] = Phase.LEFT
        return False
    row[Counter.BEAT] += 1
    if store.control[Word.PAUSE] > row[Counter.PAUSED]:
        pause(member, store, directory)
    return True


def pause(member: Member, store: Store, directory: Path) -> None:
    """Wait at a rollout boundary, with nothing in flight, until the parent resumes training."""
    row, control, begun = store.row, store.control, perf_counter()
    request = int(control[Word.PAUSE])
    row[Counter.PHASE] = Phase.PAUSED
    if control[Word.PAUSE_STATE]:
        write_state(member, directory)
    row[Counter.PAUSED] = request
    while control[Word.RESUME] < request and not control[Word.STOP]:
        row[Counter.BEAT] += 1
        sleep(choose_sleep_seconds(perf_counter() - begun))
    store.spans.add(Counter.T_PAUSED, begun)


def write_state(member: Member, directory: Path) -> None:
    """Write `workers/N.state`, from which a resumed run continues; a full disk does not end the worker."""
    try:
        checkpoint.write_part(directory / "workers" / f"{member.context.index}.state", *get_worker_state(member))
    except OSError as e:
        warn("learning", f"could not write the worker's state: {e}", to=member.context.log)
