"""What a network of the user's has to take and to return."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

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
        forward: the option of that name, which takes the module and its inputs.
        images: the entries of a Dict whose bytes the encoder has divided by 255.
        correction: the `residual.form` in which the actions correct a controller, if they do.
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
    forward: Callable[..., Any] | None = None
    images: tuple[str, ...] = ()
    correction: str = ""

    @property
    def has_critics(self) -> bool:
        """Whether the module is the actor beside Q-networks of actions."""
        return self.head.kind in ("squashed", "noisy")

    @property
    def needs_value(self) -> bool:
        """Whether the module returns a value."""
        return not (self.by_value or self.has_critics)

    @property
    def width(self) -> int:
        """The number of logits, Q-values or continuous actions."""
        return sum(self.head.sizes)

    @property
    def is_continuous(self) -> bool:
        """Whether the actions are."""
        return self.head.kind == "gaussian" or self.has_critics

    @property
    def key(self) -> str:
        """All on which the findings about a network depend."""
        return repr((self.shape, self.has_bytes, self.is_normalized, self.head, self.by_value, self.correction))
