"""The state that a module declares by `initial_state(batch_size)`, as one row of floats for each environment.

The row ends with a 1. So a row of zeros, with which every episode begins, stands for the initial state.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from typing import Any

import torch
from torch import Tensor, nn

from slipstream.errors import USER_ERRORS, ConfigError, format_one_line
from slipstream.nets.transfers import move_constant

Leaf = list[int]  # the axis of the batch, and the other sizes


def map_leaves(function: Callable[[Any], Any], tree: Any) -> Any:
    """Apply a function to each tensor of a state, in an order that does not depend on that of a dictionary's keys."""
    if isinstance(tree, Mapping):
        return {key: map_leaves(function, tree[key]) for key in sorted(tree)}
    if isinstance(tree, tuple | list):
        parts = [map_leaves(function, part) for part in tree]
        return type(tree)(*parts) if hasattr(tree, "_fields") else type(tree)(parts)
    return None if tree is None else function(tree)


def list_leaves(tree: Any) -> list[Any]:
    """List the tensors of a state."""
    leaves: list[Any] = []
    map_leaves(leaves.append, tree)
    return leaves


def describe_state(module: nn.Module, name: str) -> list[Leaf]:
    """Describe the declared tensors, if there are any; raise ConfigError if one has no axis for the batch."""
    method: Any = getattr(module, "initial_state", None)
    if not callable(method):
        return []
    try:
        few, more = (list_leaves(method(rows)) for rows in (2, 3))
    except USER_ERRORS as error:
        problem = f"{type(error).__name__} ({format_one_line(error)})"
        raise ConfigError(f"network: {name}.initial_state(2) raised {problem}; it gets the batch size") from error
    leaves = []
    for number, (first, second) in enumerate(zip(few, more, strict=True)):
        sizes = zip(first.shape, second.shape, strict=True) if isinstance(first, Tensor) else ()
        axes = [axis for axis, (one, other) in enumerate(sizes) if one != other]
        if len(axes) != 1 or first.shape[axes[0]] != 2:
            raise ConfigError(
                f"network: part {number} of {name}.initial_state must be a tensor with one axis of the batch size"
            )
        leaves.append([axes[0], *first.shape[: axes[0]], *first.shape[axes[0] + 1 :]])
    return leaves


def shape_leaf(leaf: Leaf, rows: int) -> tuple[int, ...]:
    """Return the shape of a tensor for so many rows."""
    axis, *sizes = leaf
    return (*sizes[:axis], rows, *sizes[axis:])


def count_row(leaves: list[Leaf]) -> int:
    """Count the floats of a row."""
    return 1 + sum(math.prod(leaf[1:]) for leaf in leaves)


def unpack_state(module: Any, leaves: list[Leaf], state: Tensor) -> Any:
    """Give rows `[B, S]` the structure, the shapes and the types of the module's initial state."""
    *parts, has_begun = torch.split(state, [*(math.prod(leaf[1:]) for leaf in leaves), 1], 1)
    remaining = zip(parts, leaves, strict=True)

    def take(initial: Tensor) -> Tensor:
        part, (axis, *sizes) = next(remaining)
        first = move_constant(initial, state.device).movedim(axis, 0).reshape(1, -1).float()
        rows = torch.where(has_begun > 0, part, first).reshape(-1, *sizes)
        return rows.movedim(0, axis).to(initial.dtype).contiguous()

    return map_leaves(take, module.initial_state(1))


def pack_state(leaves: list[Leaf], tensors: list[Tensor]) -> Tensor:
    """Invert `unpack_state`."""
    pairs = zip(tensors, leaves, strict=True)
    parts = [tensor.movedim(axis, 0).reshape(-1, math.prod(sizes)).float() for tensor, (axis, *sizes) in pairs]
    return torch.cat([*parts, torch.ones_like(parts[0][:, :1])], 1)
