"""The interface of a policy that acts in NumPy, and has no gradients."""

from __future__ import annotations

from abc import ABC, abstractmethod

import numpy as np

from slipstream.nets.pieces import Piece
from slipstream.rollout import Array


class NumpyNetwork(ABC):
    """`act` reads the flat float32 `weights`, whose parts `pieces` name as its torch module does."""

    weights: Array
    pieces: list[Piece]
    state_size = 0
    resting: tuple[tuple[int, int], ...] = ()
    beginnings = (0,)

    @abstractmethod
    def act(self, obs: Array, state: Array, starts: Array) -> tuple[Array, Array]:
        """Compute the distribution parameters `[B, P]` of one step, and the next hidden state."""

    def value(self, obs: Array, state: Array, starts: Array) -> tuple[Array, Array]:
        """Return zeros, as it has no value function."""
        return np.zeros(len(obs), np.float32), state
