"""The interface between exploration methods and the data path. The base classes add no bonus."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

import numpy as np

from slipstream.rollout import Array, Drawn, Forward, MetricSink, Rollout
from slipstream.twins import compiled_twin

Sample = Callable[[Array, np.random.Generator, Array | None], Array]
"""Actions from the network's outputs, a generator and an action mask."""


class Predictor(Protocol):
    """The networks of a method, in nets/novelty.py or nets/own/bonus.py. All arrays have equally many rows."""

    def predict(self, **inputs: Array) -> list[Array]: ...
    def learn(self, **data: Array) -> dict[str, float]: ...


class ActionSelector:
    """Selects the actions of one collector, and adds exploration bonuses to its rollouts."""

    marks_revisits = False  # whether it fills `Rollout.again`

    def __init__(self, sample: Sample, size: int = 0) -> None:
        """`size` is that of the method's shared state."""
        self.sample = sample
        self.size = size

    @compiled_twin("experience/compiled_steps.py")
    def select(self, t: int, params: Array, obs: Array, rng: np.random.Generator, mask: Array | None) -> Array:
        """The actions at timestep `t`; `obs` are the newest frames, not normalized."""
        return self.sample(params, rng, mask)

    def after_rollout(self, rollout: Rollout, obs: Array, metrics: MetricSink) -> Array:
        """Add bonuses to a finished rollout; returns its addition to the shared state. `obs` is `[T + 1, B, ...]`."""
        return np.zeros(self.size)

    def save(self) -> dict[str, Array]:
        """The state of open episodes, for a checkpoint."""
        return {}

    def restore(self, arrays: dict[str, Array]) -> None:
        """Restore the state that `save` returned."""


class Exploration:
    """One process's view of a method. Its shared state follows the normalization statistics in each version."""

    sizes: tuple[int, ...] = ()  # of the parts of the shared state, as `merge_each` takes them
    has_loss = False  # whether it trains a network of its own
    networks: Predictor  # see `attach`

    @property
    def size(self) -> int:
        """Length of the shared state."""
        return sum(self.sizes)

    def use(self, shared: Array) -> None:
        """Use the shared state that was pulled with the weights."""

    def selector(self, sample: Sample, steps: int, envs: int, deferred: bool) -> ActionSelector:
        """Make the selector for `[steps, envs]` rollouts. If `deferred`, the learner normalizes and adds the bonus."""
        return ActionSelector(sample, self.size)

    def adapt_acting(self, act: Forward, networks: Predictor) -> Forward:
        """Return the function whose outputs a collector selects actions from. Only one with `has_loss` is called."""
        return act

    def reward_bonus(self, batch: Drawn) -> Array | None:
        """The bonus for a batch from the replay buffer, before it is normalized; it may set `batch.bonus` instead."""
        return None

    def attach(self, predictor: Predictor) -> None:
        """Attach the network that the method trains. Only a method with `has_loss` is called."""
        self.networks = predictor

    def before_update(self, experience: Rollout | Drawn, statistics: Array, metrics: MetricSink) -> dict[str, Array]:
        """Add intrinsic rewards, update the end of `statistics`, and return the data of the loss, if `has_loss`."""
        return {}

    def auxiliary_loss(self, data: dict[str, Array]) -> dict[str, float]:
        """Add the gradient of the method's loss on a part of the data from `before_update`, and return metrics."""
        has_rows = any(len(array) for array in data.values())
        return self.networks.learn(**data) if has_rows else {}
