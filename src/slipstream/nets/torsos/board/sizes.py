"""The sizes of the torso for board games."""

from __future__ import annotations

import math

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view

from slipstream.errors import ConfigError
from slipstream.rollout import Array

SIDE = 4  # of a window
FILTERS = 64
FEATURES = 128
MAX_DEFAULT_SIDE = 19


def has_planes_last(shape: tuple[int, ...]) -> bool:
    """Tell whether the last axis is too short for a side, as in PettingZoo's `[height, width, planes]`."""
    return len(shape) == 3 and shape[2] < SIDE


def put_planes_first(shape: tuple[int, ...]) -> tuple[int, ...]:
    """Return `[planes, height, width]`."""
    return (shape[2], *shape[:2]) if has_planes_last(shape) else shape


def has_clear_axes(shape: tuple[int, ...]) -> bool:
    """Tell whether the axis that is taken for the planes can hardly be a side."""
    planes, *sides = put_planes_first(shape)
    return sides[0] == sides[1] or planes < min(sides)


def is_board(shape: tuple[int, ...]) -> bool:
    """Tell whether the torso would take the right axes of an observation for the sides of a board."""
    if len(shape) != 3:
        return False
    sides = put_planes_first(shape)[1:]
    return has_clear_axes(shape) and min(sides) >= SIDE and max(sides) <= MAX_DEFAULT_SIDE


def count_windows(shape: tuple[int, ...]) -> int:
    """Count the windows of an observation; raise ConfigError if it has none."""
    sides = put_planes_first(shape)[1:]
    if len(shape) != 3 or min(sides) < SIDE:
        raise ConfigError(
            f"net.torso: board is for boards of at least {SIDE} x {SIDE} cells, observations are {tuple(shape)}; "
            "use --net.torso mlp"
        )
    return (sides[0] - SIDE + 1) * (sides[1] - SIDE + 1)


def count_window_inputs(shape: tuple[int, ...]) -> int:
    """Count the numbers in one window."""
    return put_planes_first(shape)[0] * SIDE**2


def locate_windows(shape: tuple[int, ...]) -> Array:
    """Return the indices `[windows, inputs]` of each window's numbers in a flat observation."""
    cells = np.arange(math.prod(shape)).reshape(shape)
    if has_planes_last(shape):
        cells = cells.transpose(2, 0, 1)
    return sliding_window_view(cells, (len(cells), SIDE, SIDE)).reshape(count_windows(shape), -1)
