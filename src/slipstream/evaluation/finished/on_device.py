"""Lets the large networks of a test act on the run's GPU.

The workers, their environments and their random numbers stay as they are. Each sends its batch to the one process that
owns the device. Batches are not merged, as the rounding would then depend on which of them arrive together.
"""

from __future__ import annotations

import tempfile
import threading
import time
from collections.abc import Generator, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from multiprocessing.connection import Client, Connection, Listener, wait
from pathlib import Path

import numpy as np

from slipstream.assembly.networks import compute_path
from slipstream.errors import SlipstreamError, format_one_line
from slipstream.evaluation.finished.finished_run import FinishedRun
from slipstream.evaluation.finished.layout import MAX_PROCESSES
from slipstream.evaluation.play.scheduler import Quota, Scheduler
from slipstream.evaluation.players.plain import StoredPolicy
from slipstream.policies.policy import Policy
from slipstream.processes.job_errors import read_job_error
from slipstream.processes.process_pool import ProcessPool
from slipstream.rollout import Array, Forward
from slipstream.system.clock import read_clock
from slipstream.warning import warn

# Both are generous assumptions: to import torch and create a context; and one eager pass with its transfers.
START_SECONDS = 5.0
REQUEST_SECONDS = 5e-4
TIMED_PASSES = 3
POLL_SECONDS = 0.01


@dataclass(frozen=True)
class ServedPolicy(StoredPolicy):
    """A policy that the server at `address` computes under `name`. Without that server it acts on the CPU."""

    address: str
    name: str

    def make_policy(self) -> Policy:
        """See `StoredPolicy.make_policy`."""
        policy = super().make_policy()
        with suppress(OSError):
            policy.forward = partial(self._ask_server, Client(self.address), policy.forward)
        return policy

    def _ask_server(self, server: Connection, on_cpu: Forward, *inputs: Array) -> tuple[Array, Array]:
        with suppress(OSError, EOFError):
            server.send((self.name, inputs))
            params, state = server.recv()
            return params, state
        return on_cpu(*inputs)


@contextmanager
def act_on_device(
    finished: FinishedRun, scheduler: Scheduler, quotas: Mapping[str, Quota], steps: Mapping[str, int]
) -> Iterator[Mapping[str, Quota]]:
    """Yield the quotas, in which the run's own policies act on its device if their `steps` repay a server's start."""
    own = {
        name: quota.make
        for name, quota in quotas.items()
        # A closing check compares actions with those that the CPU has computed.
        if isinstance(quota.make, StoredPolicy) and quota.make.run == finished.run and quota.closing_check is None
    }
    gain = 0.0
    if own and _may_serve(finished, scheduler):
        gain = _estimate_gain(finished, scheduler, next(iter(own.values())), sum(steps[name] for name in own))
    if gain <= START_SECONDS:
        yield quotas
        return
    folder = tempfile.TemporaryDirectory(prefix="slipstream-", ignore_cleanup_errors=True)
    with folder as room, closing(ProcessPool(Path(room), None, solo=True)) as pool:  # the workers need the launcher
        address = Path(room) / "socket"  # only this user can enter the folder
        pool.start(0, _serve_policies, own, str(address))
        latest = min(read_clock() + gain, (read_clock() + scheduler.deadline) / 2)
        while not (address.exists() or scheduler.should_stop() or read_clock() > latest or _report_end(pool)):
            time.sleep(POLL_SECONDS)
        served = {name: ServedPolicy(**vars(make), address=str(address), name=name) for name, make in own.items()}
        yield {name: replace(quota, make=served.get(name, quota.make)) for name, quota in quotas.items()}
        _report_end(pool)


def _may_serve(finished: FinishedRun, scheduler: Scheduler) -> bool:
    """Threads have left their context in this process, and a batched simulator may have one of its own."""
    run = scheduler.run
    facts = finished.facts
    may_have_context = facts.is_on_device if facts is not None else run.measured.vector_size > 0
    if run.device == "cpu" or run.backend == "thread" or run.cluster or may_have_context:
        return False
    return isinstance(compute_path.choose(run, finished.objects, finished.env), str)


def _estimate_gain(finished: FinishedRun, scheduler: Scheduler, make: StoredPolicy, steps: int) -> float:
    """Estimate the seconds that the device saves of so many steps. The workers take turns there."""
    times = scheduler.run_jobs([partial(_time_network, make, scheduler.copies)], scheduler.should_stop)
    network = 0.0
    with suppress(SlipstreamError), closing(times):  # the test reports it
        network = min(times, default=0.0)
    simulator = scheduler.copies * (finished.facts.step_seconds if finished.facts is not None else 0.0)
    with_device = max(simulator + REQUEST_SECONDS, scheduler.processes * REQUEST_SECONDS)
    rounds = steps / (scheduler.processes * scheduler.copies)
    affordable = (scheduler.deadline - read_clock() - 2 * START_SECONDS) / with_device  # a start may be late
    return max(0.0, min(rounds, affordable)) * (simulator + network - with_device)


def _time_network(make: StoredPolicy, copies: int) -> Generator[float, None, None]:
    """Yield the times of passes on the CPU. No environment is opened, as that might advance its data."""
    policy = make.make_policy()
    described = policy.description
    rows = np.zeros((copies * described.agents, *described.shape), described.dtype)
    for _ in range(TIMED_PASSES):
        begun = time.thread_time()
        policy.outputs(rows)
        yield time.thread_time() - begun


def _report_end(pool: ProcessPool) -> bool:
    """Tell whether the server has just ended, as on a machine without the device, and warn if so."""
    for ended in pool.poll_ended():
        warn("speed", f"the test acts on the CPU: {format_one_line(read_job_error(pool, ended, 'the GPU failed'))}")
        return True
    return False


def _serve_policies(policies: Mapping[str, StoredPolicy], address: str) -> None:
    """Answer the workers until this process is killed."""
    from slipstream.nets.device_forward import make_exact_forward

    device = next(iter(policies.values())).run.device
    forwards = {name: make_exact_forward(device, each.make_policy().inner_module) for name, each in policies.items()}
    listener = Listener(address, backlog=MAX_PROCESSES)
    workers: list[Connection] = []

    def accept_workers() -> None:
        while True:
            workers.append(listener.accept())

    threading.Thread(target=accept_workers, daemon=True).start()
    while True:
        ready = wait(workers.copy(), POLL_SECONDS)
        for worker in [each for each in workers if each in ready]:
            try:
                name, inputs = worker.recv()
                worker.send(forwards[name](*inputs))
            except (OSError, EOFError):  # its player is no longer needed
                workers.remove(worker)
