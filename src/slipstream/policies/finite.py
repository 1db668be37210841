"""Finds a number that is not finite in an observation of any space."""

from __future__ import annotations

import numpy as np

from slipstream.errors import ArgumentError

LARGEST = float(np.finfo(np.float32).max)


def require_finite(obs: object, name: str = "obs") -> None:
    """Raise ArgumentError, with its place, for a NaN or a number that float32 holds as infinite."""
    has_parts = isinstance(obs, tuple | list) and not all(isinstance(part, int | float) for part in obs)
    if isinstance(obs, dict) or (has_parts and isinstance(obs, tuple | list)):
        for key, part in obs.items() if isinstance(obs, dict) else enumerate(obs):
            require_finite(part, f"{name}[{key!r}]")
        return
    numbers = np.asarray(obs)
    if numbers.dtype.kind != "f":
        return
    is_finite = np.isfinite(numbers) if numbers.itemsize <= 4 else np.abs(numbers) <= LARGEST
    if not is_finite.all():
        index = tuple(np.argwhere(~is_finite)[0].tolist())
        raise ArgumentError(
            f"{name}{list(index) if index else ''} is {numbers[index]}, not a finite float32; the policy's state is "
            "unchanged"
        )
