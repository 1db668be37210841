"""The layout of a run's processes: which ones there are, and how experience and gradients pass between them."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from slipstream.errors import ConfigError

DEVICE_GROUP_UPDATES = 32  # the most updates from a replay buffer that a device makes between published versions


class Topology(StrEnum):
    """The arrangement of the processes that collect experience and compute gradients."""

    WORKERS = "workers that act, learn and apply their own gradients"
    SERVER = "workers that act and learn, and a parameter server"
    QUEUE = "actors, and a learner that takes their rollouts in order"
    ROUNDS = "actors, and a learner that takes one rollout of each"
    INDEPENDENT = "actors, and a learner that takes whichever rollouts are ready"
    REPLAY = "actors, and a learner that samples from a replay buffer"
    SEARCH = "workers that play episodes, and a learner that ranks their policies"


@dataclass(frozen=True)
class ProcessLayout:
    """The processes of a run; `Run.processes` decides it.

    Attributes:
        hub_kinds: the processes besides the workers, in the order of their seats: server or learner.
        joint_batch: several workers compute each update together, as one worker would from their whole batch.
    """

    topology: Topology
    hub_kinds: tuple[str, ...] = ()
    joint_batch: bool = False

    def __post_init__(self) -> None:
        if self.has_learner != ("learner" in self.hub_kinds):
            raise ConfigError(f"algorithm: the layout of {self.topology} cannot have the hub_kinds {self.hub_kinds}")

    @property
    def has_learner(self) -> bool:
        """Whether the run has actors and a separate learner."""
        return self.topology not in (Topology.WORKERS, Topology.SERVER)

    @property
    def is_scheduled(self) -> bool:
        """Whether the actors fill the learner's batch together."""
        return self.topology in (Topology.ROUNDS, Topology.INDEPENDENT)

    @property
    def hubs(self) -> tuple[str, ...]:
        """The names of the processes besides the workers."""
        return tuple(f"{kind} {n}" if n > 1 else kind for n, kind in enumerate(self.hub_kinds, 1))
