"""The form of a `forward` of the user's, and its call in that form."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from torch import Tensor, nn

from slipstream.nets.own.inputs import CALLS, LAYOUTS, StateShape, split_state
from slipstream.nets.own.task import Task

LOGITS = "logits"
PROBABILITIES = "probabilities"
Q_VALUES = "Q-values"
MEANS = "means"
DISTRIBUTION = "a distribution"


@dataclass(frozen=True)
class Form:
    """Plain values, so that one process can find them for all others.

    Attributes:
        layout, call: keys of `LAYOUTS` and of `CALLS`.
        time_axis: where the observation gets an axis of length 1, if anywhere.
        state: the tensors of each recurrent module.
        first_state, policy, value: their places among the outputs; Q-values have no `value`.
        meaning: of the output `policy`.
        log_std: the module's parameter that belongs to its `MEANS`; empty if Slipstream adds one.
        unrolls: a rollout takes one call of the module; see `unrolling.py`.
    """

    layout: str
    call: str
    time_axis: int | None = None
    state: list[list[StateShape]] = field(default_factory=list)
    first_state: int = 0
    policy: int = 0
    value: int | None = None
    meaning: str = ""
    log_std: str = ""
    unrolls: bool = False

    @property
    def state_shapes(self) -> list[StateShape]:
        """The tensors of all modules."""
        return [shape for own in self.state for shape in own]


def list_outputs(result: object) -> list[Any]:
    """Flatten what a module has returned."""
    if isinstance(result, Mapping):
        result = list(result.values())
    if isinstance(result, tuple | list):
        return [leaf for part in result for leaf in list_outputs(part)]
    return [] if result is None else [result]


def make_arguments(form: Form, task: Task, obs: Tensor, state: Tensor) -> tuple[Any, ...]:
    """Make the arguments of `forward` for observations `[B, *shape]` and a state `[B, S]`."""
    x = LAYOUTS[form.layout](obs.float(), task)
    if form.time_axis is not None:
        x = x.unsqueeze(form.time_axis)
    return CALLS[form.call](x, split_state(state, form.state))


def call_module(module: nn.Module, form: Form, task: Task, obs: Tensor, state: Tensor) -> list[Any]:
    """Return the outputs for observations `[B, *shape]` and a state `[B, S]`."""
    return list_outputs(module(*make_arguments(form, task, obs, state)))
