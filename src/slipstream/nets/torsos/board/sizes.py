"""The sizes of the torso for board games."""

from __future__ import annotations

from slipstream.errors import ConfigError

SIDE = 4  # of a window
FILTERS = 64
FEATURES = 128


def count_windows(shape: tuple[int, ...]) -> int:
    """Count the windows of an observation `[planes, height, width]`; raise ConfigError if it has none."""
    if len(shape) != 3 or min(shape[1:]) < SIDE:
        raise ConfigError(
            f"net.torso: board is for boards of at least {SIDE} x {SIDE} cells, observations are {tuple(shape)}; "
            "use --net.torso mlp"
        )
    return (shape[1] - SIDE + 1) * (shape[2] - SIDE + 1)
