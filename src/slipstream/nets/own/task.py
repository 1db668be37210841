"""What a network of the user's has to take and to return."""

from __future__ import annotations

from dataclasses import dataclass

from gymnasium import spaces

from slipstream.nets.distributions import Head
from slipstream.rollout import Array

PREFIX = "network."  # of the user's names among the parameters of a run


@dataclass(frozen=True)
class Task:
    """The spaces of one agent.

    Attributes:
        shape: of an encoded observation, which `has_bytes` or else has floats.
        is_normalized: running statistics have standardized it.
        by_value: the algorithm learns Q-values.
        middle, stretch: a continuous action in the environment's units is middle + stretch * raw.
    """

    observation_space: spaces.Space[object]
    action_space: spaces.Space[object]
    shape: tuple[int, ...]
    has_bytes: bool
    is_normalized: bool
    head: Head
    by_value: bool
    middle: Array
    stretch: Array

    @property
    def is_continuous(self) -> bool:
        """Whether the policy is a Gaussian."""
        return self.head.kind == "gaussian"

    @property
    def key(self) -> str:
        """All on which the findings about a network depend."""
        return repr((self.shape, self.has_bytes, self.is_normalized, self.head, self.by_value))
