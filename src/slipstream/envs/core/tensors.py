"""The torch tensors of a GPU simulator as NumPy arrays, and back. torch is never imported for this."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Any


def _map_leaves(convert: Callable[[Any], Any], value: Any) -> Any:
    if isinstance(value, dict):
        return {key: _map_leaves(convert, item) for key, item in value.items()}
    return tuple(_map_leaves(convert, item) for item in value) if isinstance(value, tuple) else convert(value)


class TensorBridge:
    """Converts the values of one vectorized environment; `device` is None while it has returned no tensor."""

    def __init__(self) -> None:
        self.device: object = None
        self.takes_tensors: bool | None = None

    def to_arrays(self, value: Any) -> Any:
        """Copy each tensor in nested tuples and dictionaries."""
        return _map_leaves(self._to_array, value) if "torch" in sys.modules else value

    def _to_array(self, leaf: Any) -> Any:
        if not isinstance(leaf, sys.modules["torch"].Tensor):
            return leaf
        self.device = leaf.device
        return leaf.detach().cpu().numpy().copy()

    def step(self, env: Any, actions: Any) -> Any:
        """Step the environment. It gets tensors if it refuses the arrays of its first step."""
        if self.device is None:
            return env.step(actions)
        if self.takes_tensors:
            actions = _map_leaves(lambda array: sys.modules["torch"].tensor(array, device=self.device), actions)
        try:
            outcome = env.step(actions)
        except (TypeError, AttributeError, AssertionError):
            if self.takes_tensors is not None:
                raise
            self.takes_tensors = True
            return self.step(env, actions)
        self.takes_tensors = bool(self.takes_tensors)
        return self.to_arrays(outcome)
