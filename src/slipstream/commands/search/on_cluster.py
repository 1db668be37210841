"""Trials on the nodes of a Ray cluster: each is a whole run there, and is pruned from here."""

from __future__ import annotations

import dataclasses
import tempfile
import time
from collections.abc import Callable
from typing import Any

from slipstream.config.run import Run, UserObjects
from slipstream.errors import ConfigError, RunFailed, SlipstreamError
from slipstream.training.callbacks import Progress
from slipstream.training.cluster import connection
from slipstream.training.session.result import Result
from slipstream.training.train import train

EVERY = 0.5  # seconds between a trial's progress reports


class Desk:
    """The mailbox through which a trial reports progress and receives a stop request."""

    def __init__(self) -> None:
        self.said: tuple[int, float] | None = None
        self.why = ""

    def say(self, steps: int, mean_return: float) -> str:
        """Report the trial's progress."""
        self.said = steps, mean_return
        return self.why

    def poll(self, why: str = "") -> tuple[int, float] | None:
        """Read the progress; a non-empty `why` stops the trial."""
        self.why = self.why or why
        return self.said


def _there(options: Run, desk: Any) -> Result:
    """On a node: the run."""
    import ray

    last = 0.0

    def on_update(run: Progress) -> None:
        nonlocal last
        if time.monotonic() >= last + EVERY:
            last = time.monotonic()
            if why := ray.get(desk.say.remote(run.steps, run.mean_return)):
                run.stop(why)

    with tempfile.TemporaryDirectory() as place:
        result = train(options=options, run=f"{place}/run", show="none", on_update=on_update)
    return dataclasses.replace(result, given=UserObjects())


def capacity(address: str, device: str) -> tuple[int, int, int]:
    """Join a cluster. Of the nodes that can run a trial on `device`: all cores, those of the largest, and all GPUs.

    Raises:
        ConfigError: there is no cluster, or no such node.
    """
    connection.connect(address)
    suitable = [node for node in connection.nodes() if node.cores and (node.gpus or device == "cpu")]
    if not suitable:
        lacking = "cores" if device == "cpu" else f"a GPU, which device: {device} needs"
        raise ConfigError(f"cluster: no node of {address!r} has {lacking}")
    cores = [node.cores for node in suitable]
    return sum(cores), max(cores), 0 if device == "cpu" else sum(node.gpus for node in suitable)


def train_there(options: Run, should_stop: Callable[[int, float], str], gpus: float = 0.0) -> Result:
    """Train on any node with room; `judge(steps, mean return)` returns a reason to prune the trial, if any.

    With a fraction of a GPU in `gpus`, Ray chooses the GPU and shows the trial only that.

    Raises:
        SlipstreamError: what the run has raised, or that its node is gone.
    """
    import ray

    desk = ray.remote(Desk).options(num_cpus=0).remote()
    options = dataclasses.replace(options, device="cuda") if gpus else options
    resources = {"num_cpus": max(1, options.worker_count), "num_gpus": gpus}
    work = ray.remote(_there).options(**resources, max_retries=0).remote(options, desk)
    why = ""
    try:
        while not ray.wait([work], timeout=EVERY)[0]:
            said = ray.get(desk.poll.remote(why))
            why = why or (should_stop(*said) if said is not None else should_stop(0, float("nan")))
        result: Result = ray.get(work)
        return result
    except ray.exceptions.RayTaskError as e:
        raise (e.cause if isinstance(e.cause, SlipstreamError) else RunFailed(f"on a node: {e.cause!r}")) from None
    except ray.exceptions.RayError as e:
        raise RunFailed(f"its node is gone ({type(e).__name__})") from None
    finally:
        ray.kill(desk)
