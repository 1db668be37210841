"""One device's round: local training from the global weights.

It uses the ordinary worker, parameter store and update rule, in this process.
"""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from slipstream.assembly import store_contents
from slipstream.assembly.run_parts import RunParts
from slipstream.assembly.updates import make_rule
from slipstream.assembly.worker_context import WorkerContext
from slipstream.config.machine import limit_to_one_thread
from slipstream.config.run import Run
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.errors import ConfigError
from slipstream.evaluation.evaluate import measure
from slipstream.planning.completion import complete_run
from slipstream.policies.policy import Policy
from slipstream.rollout import Array
from slipstream.store.layout import Header
from slipstream.store.parameters import Segment, Store, initialize
from slipstream.workers.worker import Worker

Arrays = dict[str, Array]


@dataclass
class Learned:
    """The result of a round on one device.

    Attributes:
        arrays: `weights`, and `moments` (means and mean squares, so that those of several devices can be averaged).
        optimizer: state that the device keeps for its next round.
        steps: environment steps made.
        returns: of the episodes that ended.
    """

    arrays: Arrays
    optimizer: Arrays
    steps: int
    returns: list[float] = field(default_factory=list)


def make_local_run(run: Run) -> Run:
    """The run as one device carries it out.

    Raises:
        ConfigError: the algorithm cannot learn like that.
    """
    if run.device not in ("cpu", "auto"):
        raise ConfigError(f"device: {run.device!r} is not for federated learning, which computes on CPUs; use cpu")
    if run.processes.has_learner:
        raise ConfigError(
            f"algorithm: {run.algorithm!r} has actors and a learner; devices learn by what they have just done, as "
            "a3c, ppo and nstep_q do"
        )
    if run.explore != "none":
        raise ConfigError(
            f"explore: {run.explore} is incompatible with federated devices, as it would reveal the states that "
            "they visited"
        )
    return complete_run(replace(run, workers=1, device="cpu", update="lock", compress="none", record=False))


@contextmanager
def open_store(run: Run, objects: UserObjects) -> Iterator[tuple[Store, Arrays, RunParts]]:
    """A parameter store of the run's network, the arrays a federation begins with, and a description of the parts."""
    layout, weights, parts = store_contents.plan_store(run, objects)
    room = Path(tempfile.mkdtemp(prefix="slipstream-"))
    segment = Segment.create(layout.locate_regions()[1], [str(room)], nameless=False)
    try:
        initialize(segment.path, layout, weights)
        with closing(Store(segment.path, 0)) as store:
            moments = to_averageable_moments(store_contents.make_initial_moments(run, parts), parts.moment_sizes)
            arrays: Arrays = {"weights": weights, "moments": moments}
            yield store, arrays, parts
    finally:
        segment.close()
        shutil.rmtree(room, ignore_errors=True)


def learn(
    run: Run,
    objects: UserObjects,
    arrays: Arrays,
    optimizer: Arrays,
    steps: int,
    *,
    device: int,
    turn: int,
    proximal: float = 0.0,
) -> Learned:
    """Learn for `steps` environment steps.

    Args:
        run: as `make_local_run` makes it; its `total_steps` are those of the whole federation on this device.
        objects: Python objects that override names in `run`.
        arrays: the global weights and moments.
        optimizer: what this device kept of its last round; may be empty.
        steps: environment steps to make.
        device: its number, from which its seeds are made.
        turn: number of this round, from 0.
        proximal: FedProx's mu.
    """
    limit_to_one_thread()
    returns: list[float] = []
    with open_store(run, objects) as (store, _, parts), tempfile.TemporaryDirectory(prefix="slipstream-") as room:
        begin(store, arrays, parts.moment_sizes, {Header.STEPS: turn * steps})
        slot = store.current
        for name, value in optimizer.items():
            if name in slot.optimizer and slot.optimizer[name].shape == value.shape:
                slot.optimizer[name][:] = value
        context = WorkerContext(
            run, objects, device, incarnation=turn, row=store.row, log=_suppress_logging, directory=Path(room)
        )
        with closing(Worker(context)) as worker:
            rule = make_rule(run, store, worker.actor.env)
            snapshot = worker.policy.snapshot
            while rule.pull(snapshot) >= 0 and (snapshot.steps < (turn + 1) * steps or worker.gradients.left):
                done = worker.compute()
                assert done is not None  # no process stops it
                contribution, rollout = done
                returns += [float(e[1]) for e in rollout.episodes] if rollout is not None else []
                if proximal:
                    contribution.gradient += np.float32(proximal) * (snapshot.weights - arrays["weights"])
                rule.push(contribution)
        slot = store.current
        made: Arrays = {
            "weights": slot.weights.copy(),
            "moments": to_averageable_moments(slot.moments, parts.moment_sizes),
        }
        kept = {name: np.array(value) for name, value in slot.optimizer.items()}
        return Learned(made, kept, slot.steps - turn * steps, returns)


def begin(store: Store, arrays: Arrays, sizes: tuple[int, ...], header: dict[Header, int]) -> None:
    """Write the global weights to a private store as its current version."""
    with store.update() as slot:
        slot.weights[:] = arrays["weights"]
        slot.moments[:] = to_mergeable_moments(arrays["moments"], sizes)
        if "target" in slot.optimizer:
            slot.optimizer["target"][:] = slot.weights
        for place, value in header.items():
            slot.header[place] = value


def evaluate(run: Run, objects: UserObjects, arrays: Arrays, episodes: int) -> list[float]:
    """Returns of the global policy in this device's environment."""
    sizes = store_contents.plan_store(run, objects)[2].moment_sizes
    held = {"weights": arrays["weights"], "moments": to_mergeable_moments(arrays["moments"], sizes)}
    loaded: Any = SimpleNamespace(path=Path("federation"), state={"steps": 0, "version": 0}, arrays=held)
    return measure(Policy(run, objects, loaded), run, episodes).returns


def to_averageable_moments(moments: NDArray[np.float64], sizes: tuple[int, ...]) -> NDArray[np.float64]:
    """Running statistics as counts, means and mean squares: their averages are those of all rows together."""
    made = moments.copy()
    for part, d in _split_moments(made, sizes):
        if part[0]:
            part[1 + d :] = part[1 + d :] / part[0] + part[1 : 1 + d] ** 2
    return made


def to_mergeable_moments(moments: NDArray[np.float64], sizes: tuple[int, ...]) -> NDArray[np.float64]:
    """Convert counts, means and mean squares back to running statistics."""
    made = np.array(moments, np.float64)
    for part, d in _split_moments(made, sizes):
        part[1 + d :] = np.maximum(part[1 + d :] - part[1 : 1 + d] ** 2, 0) * part[0]
    return made


def _split_moments(moments: NDArray[np.float64], sizes: tuple[int, ...]) -> Iterator[tuple[NDArray[np.float64], int]]:
    at = 0
    for size in sizes:
        yield moments[at : at + size], (size - 1) // 2
        at += size


def _suppress_logging(level: str, text: str, **more: object) -> None:
    """Suppress logging: a device reports an error by failing its round."""
