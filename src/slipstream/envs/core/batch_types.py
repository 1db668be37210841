"""What `Native` knows of a batch beyond Gymnasium's vector interface."""

from __future__ import annotations

from abc import abstractmethod
from typing import Any, Protocol

from gymnasium.vector import AsyncVectorEnv, SyncVectorEnv, VectorEnv

from slipstream.envs.core.spaces import Space
from slipstream.rollout import Array

Batch = VectorEnv[Any, Any, Any]


class FunctionalBatch(Batch):
    """Copies of pure functions. It can have any size, takes a seed for each copy, and resets one in its next step.

    Attributes:
        episode_steps: the time limit; 0 if it has none.
        is_on_device: it runs on an accelerator.
    """

    episode_steps = 0
    is_on_device = False

    @abstractmethod
    def restart(self, row: int) -> None:
        """Begin a new episode in one copy at its next step."""

    @abstractmethod
    def save(self) -> dict[str, Array]:
        """Return the state of all copies."""

    @abstractmethod
    def restore(self, arrays: dict[str, Array]) -> None:
        """Continue from `save`; raise ValueError if that is of another environment."""


def takes_copy_seeds(env: object) -> bool:
    """Tell whether `reset` takes a list with a seed for each copy."""
    return isinstance(env, FunctionalBatch | SyncVectorEnv | AsyncVectorEnv)


class BatchTransform(Protocol):
    """Stands between a batch and the network, and has other spaces. Values are those of all rows."""

    observation_space: Space
    action_space: Space

    def observe(self, obs: Any, mask: Array | None, starts: Array, acting: Array) -> tuple[Any, Array | None]:
        """Return the network's observations and masks. `starts` begin an episode, and only `acting` act next."""

    def observe_finals(self, obs: Any, rows: Array) -> Any:
        """Convert the last observations of these rows, before the next `observe`."""

    def act(self, action: Any) -> Any:
        """Return the environment's actions."""

    def mark_failures(self, reward: Array) -> Array:
        """Return the rewards, with NaN where it had no action."""
