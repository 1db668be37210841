"""The arguments that a `forward` of the user's may take: the observation in some layout, and a recurrent state."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any

import torch
from gymnasium import spaces
from torch import Tensor, nn

from slipstream.nets.own.keras_model import KerasModule
from slipstream.nets.own.task import Task

AS_IT_IS = "as it is"
FLAT = "flattened"
CHANNELS_FIRST = "with the channels first"
CHANNELS_LAST = "with the channels last"
ONE_CHANNEL = "with an axis for one channel"
INDEX = "as whole numbers"
DICTIONARY = "as a dictionary"
RECURRENT = (nn.RNNBase, nn.RNNCellBase)
StateShape = list[int]  # the layers, or 0 for a cell, and the width


def _split_entries(x: Tensor, task: Task) -> dict[str, Tensor]:
    assert isinstance(task.observation_space, spaces.Dict)
    leaves = task.observation_space.spaces
    parts = torch.split(x, [math.prod(leaf.shape or ()) for leaf in leaves.values()], 1)
    entries = {}
    for (name, leaf), part in zip(leaves.items(), parts, strict=True):
        is_scaled = name in task.images and not task.is_normalized
        entries[name] = ((255 * part).round() if is_scaled else part).reshape(-1, *(leaf.shape or ()))
    return entries


LAYOUTS: dict[str, Callable[[Tensor, Task], Any]] = {
    AS_IT_IS: lambda x, task: x,
    FLAT: lambda x, task: x.flatten(1),
    CHANNELS_FIRST: lambda x, task: x.permute(0, 3, 1, 2),
    CHANNELS_LAST: lambda x, task: x.permute(0, 2, 3, 1),
    ONE_CHANNEL: lambda x, task: x.unsqueeze(1),
    INDEX: lambda x, task: x.argmax(1) + int(vars(task.observation_space)["start"]),
    DICTIONARY: _split_entries,
}


def list_layouts(task: Task) -> list[list[str]]:
    """List the layouts in groups. The first group in which one fits the module decides."""
    space = task.observation_space
    if isinstance(space, spaces.Discrete) and not task.is_normalized:
        return [[AS_IT_IS, INDEX]]
    if isinstance(space, spaces.Dict) and all(isinstance(leaf, spaces.Box) for leaf in space.values()):
        return [[DICTIONARY, AS_IT_IS]]
    others = {2: [FLAT, ONE_CHANNEL], 3: [FLAT, CHANNELS_FIRST, CHANNELS_LAST]}.get(len(task.shape), [FLAT])
    return [[AS_IT_IS], others] if len(task.shape) > 1 else [[AS_IT_IS]]


def list_recurrent_modules(module: nn.Module) -> list[Any]:
    """List the cells and layers that have a state, in the order of their definition."""
    return [each for each in module.modules() if isinstance(each, RECURRENT)]


def list_state_shapes(module: nn.Module) -> list[list[StateShape]]:
    """List the tensors of each recurrent module's state."""
    if isinstance(module, KerasModule):
        return [[[0, size]] for size in module.state_sizes]
    shapes = []
    for each in list_recurrent_modules(module):
        layers = each.num_layers * (1 + each.bidirectional) if isinstance(each, nn.RNNBase) else 0
        hidden = [layers, getattr(each, "proj_size", 0) or each.hidden_size]
        shapes.append([hidden, [layers, each.hidden_size]] if isinstance(each, nn.LSTM | nn.LSTMCell) else [hidden])
    return shapes


def count_state(shape: StateShape) -> int:
    """Count the numbers of one row."""
    return max(1, shape[0]) * shape[1]


def split_state(state: Tensor, shapes: list[list[StateShape]]) -> list[list[Tensor]]:
    """Give a state `[B, S]` the shapes that torch's modules take."""
    if not shapes:
        return []
    parts = iter(torch.split(state, [count_state(shape) for own in shapes for shape in own], 1))

    def take(layers: int, width: int) -> Tensor:
        part = next(parts)
        return (part.reshape(-1, layers, width).transpose(0, 1) if layers else part).contiguous()

    return [[take(*shape) for shape in own] for own in shapes]


def pack_state(tensors: list[Tensor]) -> Any:
    """Return a state as torch's modules do: a tuple, or its only tensor."""
    return tensors[0] if len(tensors) == 1 else tuple(tensors)


def _chain(states: list[list[Tensor]]) -> list[Tensor]:
    return [tensor for own in states for tensor in own]


CALLS: dict[str, Callable[[Any, list[list[Tensor]]], tuple[Any, ...]]] = {
    "forward(x)": lambda x, states: (x,),
    "forward(x, *state)": lambda x, states: (x, *_chain(states)),
    "forward(x, state)": lambda x, states: (x, tuple(_chain(states))),
    "forward(x, *states)": lambda x, states: (x, *map(pack_state, states)),
    "forward(x, states)": lambda x, states: (x, [pack_state(own) for own in states]),
    "forward((x, state))": lambda x, states: ((x, pack_state(_chain(states))),),
}
STATELESS = "forward(x)"
