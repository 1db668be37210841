"""The interface of what a process runs: a worker, an actor or a learner."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Generic, Protocol, TypeVar

from slipstream.assembly.worker_context import WorkerContext
from slipstream.config.values import Json
from slipstream.rollout import Array, Saved
from slipstream.store.parameters import Store


class Member(Protocol):
    """The interface that workers, actors and learners share."""

    context: WorkerContext

    def save(self) -> Saved:
        """Return the state that `restore` takes, as (JSON values, arrays)."""

    def restore(self, values: Json, arrays: dict[str, Array]) -> None:
        """Restore the state that `save` returned; raise ValueError if that is impossible."""

    def close(self) -> None:
        """Close the environments."""


AnyMember = TypeVar("AnyMember", bound=Member)


@dataclass(frozen=True)
class Life(Generic[AnyMember]):
    """The constructor and the main loop of one kind of process."""

    make: Callable[[WorkerContext, Store], AnyMember]
    loop: Callable[[AnyMember, Store, Path], None]
