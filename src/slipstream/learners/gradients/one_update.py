"""Inspection of one worker's computation in a deterministic replay: in a debugger, or as files.

The files hold the rollout, the weights, the gradient and the loss terms.
"""

from __future__ import annotations

import json
import math
import pdb
from bdb import BdbQuit
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from slipstream.config.values import Json
from slipstream.errors import ConfigError
from slipstream.experience.collector import Collector
from slipstream.rollout import Array
from slipstream.store.contribution import Contribution
from slipstream.store.recording import Kind, to_strict_json
from slipstream.system.outputs import check_output
from slipstream.workers.actor import Actor
from slipstream.workers.worker import Worker


def find(entries: NDArray[np.void], worker: int, update: int | None) -> int:
    """The entry of a worker's last computation up to an update: the first that was not finite there, if any was not.

    Raises:
        ConfigError: it had made none by then.
    """
    mine = np.flatnonzero(entries["worker"] == worker)
    if not len(mine):
        there = sorted(set(entries["worker"].tolist()))
        raise ConfigError(f"worker: {worker} has nothing in the record; those that have: {', '.join(map(str, there))}")
    early = mine if update is None else mine[entries["version"][mine] <= update]
    if not len(early):
        first = int(entries["version"][mine[0]])
        raise ConfigError(f"until_update: by update {update} worker {worker} had made nothing, its first is {first}")
    last = early[entries["version"][early] == entries["version"][early[-1]]]
    bad = last[entries["kind"][last] == Kind.DROPPED]
    return int(bad[0] if len(bad) else early[-1])


class Look:
    """Wraps one call of a worker; see `workers.Look`."""

    def __init__(self, entry: np.void, debug: bool = False) -> None:
        """`entry` is the record's; `debug`: stop in the loss, or where numbers that are not finite are found."""
        self.entry, self.debug = entry, debug
        self.worker: Any = None  # or actor, or learner
        self.terms: dict[str, float] = {}  # of the loss, if there was one

    def __call__(self, worker: Any, call: Callable[[], Any]) -> Any:
        """Do `call`, in which `worker` collects or learns."""
        self.worker, e = worker, self.entry
        actor = worker if isinstance(worker, Actor) else worker.actor if isinstance(worker, Worker) else None
        if not isinstance(worker, Actor):
            learning = worker.gradients.learning
            own = {n: f for n in ("loss", "differentiate") if (f := getattr(learning.algorithm, n)) is not None}
            learning.algorithm = replace(
                learning.algorithm, **{n: partial(self._compute_loss, f) for n, f in own.items()}
            )
        no_loss = e["kind"] == Kind.TAKEN or (e["kind"] == Kind.DROPPED and e["loss"] == e["norm"] == 0)
        if actor is not None and no_loss:
            actor.check_finite = partial(self._stop, actor.check_finite)  # type: ignore[method-assign]
        return call()  # nothing is done with this worker afterwards

    def _compute_loss(self, function: Callable[..., Any], *arguments: object) -> Any:
        returned = self._stop(function, *arguments)
        self.terms = (
            returned if isinstance(returned, dict) else returned[1]
        )  # with autograd the loss itself comes first
        return returned

    def _stop(self, function: Callable[..., Any], *arguments: object) -> Any:
        returned = pdb.Pdb().runcall(function, *arguments) if self.debug else function(*arguments)
        if returned is None:  # `runcall` returns None when the user quits the debugger
            raise BdbQuit
        return returned

    def arrays(self, pieces: list[Any], c: Contribution | None) -> dict[str, Array]:
        """Collect the arrays of an update as `rollout.*`, `weights.*` and `gradient.*`."""
        assert self.worker is not None
        w = self.worker
        actor = w if isinstance(w, Actor) else w.actor if isinstance(w, Worker) else None
        source: Any = w.source if actor is None else actor.collector
        out = {f"rollout.{k}": v for k, v in vars(source.rollout).items() if isinstance(v, np.ndarray)}
        if isinstance(source, Collector):
            out["rollout.raw_reward"] = source.raw_reward
            out |= {} if source.raw is None else {"rollout.raw_obs": source.raw}
        vectors = {"weights": w.policy.snapshot.weights}
        if c is not None and self.terms:
            vectors["gradient"] = c.gradient
        for kind, vector in vectors.items():
            for name, shape, offset in pieces:
                out[f"{kind}.{name}"] = vector[offset : offset + math.prod(shape)].reshape(shape)
        return out


def describe(poll: Look, arrays: dict[str, Array], c: Contribution | None, why: str) -> Json:
    """Describe an inspected computation as JSON-compatible values."""
    e, w = poll.entry, poll.worker
    assert w is not None
    snapshot = w.policy.snapshot
    norms = {k[9:]: float(np.linalg.norm(v)) for k, v in arrays.items() if k.startswith("gradient.")}
    told: Json = {
        "worker": w.context.index,
        "start": w.context.incarnation,
        "rollout": int(e["rollout"]),
        "update": int(e["version"]),
        "computed_from": {"tick": snapshot.tick, "update": snapshot.version, "steps": snapshot.steps},
        "finite": bool(e["kind"] != Kind.DROPPED),
        "not_finite": why,
        "loss": poll.terms,
    }
    if c is not None:
        told |= {
            "gradient_norm": c.norm,
            "gradient_norm_by_parameter": dict(sorted(norms.items(), key=lambda i: -i[1])),
            "recorded": {"loss": float(e["loss"]), "gradient_norm": float(e["norm"])},
            "rollouts": [dict(zip(("worker", "start", "rollout", "tick"), s[:4], strict=True)) for s in c.sources],
        }
    return to_strict_json(told)  # type: ignore[no-any-return]


def check_place(place: Path) -> None:
    """Raise ConfigError if `write` would replace a file of the user's."""
    if place.suffix == ".npz":
        check_output("dump", place, rb"\APK\x03\x04.{26}rollout\.\w+\.npy")
        check_output("dump", place.with_suffix(".json"), rb'\A\{\s+"worker": \d+,\s+"start": \d+,\s+"rollout": ')
    elif place.is_file():
        raise ConfigError(f"dump: {place} is a file; name a directory, or a file that ends in .npz")


def write(place: Path, arrays: dict[str, Array], told: Json) -> Path:
    """Write arrays (.npz) and the rest (.json) side by side; `place` is the first, or a directory for both."""
    if place.suffix != ".npz":
        place = place / f"update{told['update']}-worker{told['worker']}.npz"
    check_place(place)
    place.parent.mkdir(parents=True, exist_ok=True)
    np.savez_compressed(place, **arrays)  # type: ignore[arg-type]
    place.with_suffix(".json").write_text(json.dumps(told, indent=1) + "\n", encoding="utf-8")
    return place
