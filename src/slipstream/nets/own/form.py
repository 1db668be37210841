"""The form of a `forward` of the user's, and its call in that form."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from typing import Any

import torch
from torch import Tensor, distributions, nn
from torch.utils._pytree import tree_map

from slipstream.nets.own import declared_state
from slipstream.nets.own.entries import FORWARD, bind_entry
from slipstream.nets.own.inputs import CALLS, LAYOUTS, StateShape, count_state, split_state
from slipstream.nets.own.sampling import StoredNoise, watch_distributions
from slipstream.nets.own.task import Task

LOGITS = "logits"
PROBABILITIES = "probabilities"
Q_VALUES = "Q-values"
MEANS = "means"
DISTRIBUTION = "a distribution"
ACTIONS = "actions"
UNIT_ACTIONS = "actions from -1 to 1"
STD = "standard deviations"
LOG_STD = "log standard deviations"
VARIANCE = "variances"
LOG_VARIANCE = "log variances"
WHOLE_BATCH = ""
BATCH_OF_ONE = "one at a time"
NO_BATCH = "one at a time, without the axis B"
IN_DICTIONARY = -1
MASK_KEY = "action_mask"
NAMES = ("logits", "probs", "distribution", "mean", "std", "log_std", "value", "q", "state", "loss")


@dataclass(frozen=True)
class Form:
    """Plain values, so that one process can find them for all others.

    Attributes:
        layout, call: keys of `LAYOUTS` and of `CALLS`.
        time_axis: where the observation gets an axis of length 1, if anywhere.
        state: the tensors of each recurrent module; `declared` has those of `initial_state` instead.
        entry: see `entries.py`.
        rows: whether the module takes a batch.
        mask: the place of the action mask among the arguments, or `IN_DICTIONARY`; `mask_type` is bool or float.
        is_mask_inverted: the module takes True for a forbidden action.
        noise: the standard normal numbers that one call draws; see `StoredNoise`.
        first_state, policy, spread, value, loss: their places among the outputs, if they are there.
        policies: the number of outputs from `policy` on, which are those of an action's components.
        meaning, spread_meaning: of the outputs `policy` and `spread`.
        log_std: the module's parameter that belongs to its `MEANS`; empty if it has `spread`, or Slipstream adds one.
        is_any_distribution: the `DISTRIBUTION` is continuous, and no diagonal Gaussian; see `family.py`.
        unrolls: a rollout takes one call of the module; see `unrolling.py`.
        doubt: why the outputs may have another meaning, so that the module is not trained.
    """

    layout: str
    call: str
    time_axis: int | None = None
    state: list[list[StateShape]] = field(default_factory=list)
    declared: list[declared_state.Leaf] = field(default_factory=list)
    entry: str = FORWARD
    rows: str = WHOLE_BATCH
    mask: int | None = None
    mask_type: str = "bool"
    is_mask_inverted: bool = False
    noise: int = 0
    first_state: int = 0
    policy: int = 0
    policies: int = 1
    spread: int | None = None
    value: int | None = None
    loss: int | None = None
    meaning: str = ""
    spread_meaning: str = ""
    log_std: str = ""
    is_any_distribution: bool = False
    unrolls: bool = False
    doubt: str = ""

    @property
    def state_size(self) -> int:
        """The floats of one row's state."""
        if self.declared:
            return declared_state.count_row(self.declared)
        return sum(count_state(shape) for own in self.state for shape in own)

    def list_state_shapes(self, rows: int) -> list[tuple[int, ...]]:
        """List the shapes of the state's tensors."""
        if self.declared:
            return [declared_state.shape_leaf(leaf, rows) for leaf in self.declared]
        return [(layers, rows, width) if layers else (rows, width) for own in self.state for layers, width in own]


def name_outputs(result: object, form: Form, name: str = "") -> list[tuple[str, Any]]:
    """Flatten what a module has returned. Each output has the outermost key or field above it, if there is one."""
    if isinstance(result, tuple) and hasattr(result, "_asdict"):
        result = result._asdict()
    if isinstance(result, Mapping):
        keys = sorted(result) if form.declared and not set(result) & set(NAMES) else list(result)
        return [pair for key in keys for pair in name_outputs(result[key], form, name or str(key))]
    if isinstance(result, tuple | list):
        return [pair for part in result for pair in name_outputs(part, form, name)]
    return [] if result is None else [(name, result)]


def make_arguments(
    module: nn.Module, form: Form, task: Task, obs: Tensor, state: Tensor, mask: Tensor | None = None
) -> list[Any]:
    """Make the arguments for observations `[B, *shape]` and a state `[B, S]`.

    The mask allows every action unless one is given, as Slipstream applies the real one to the outputs.
    """
    x = LAYOUTS[form.layout](obs.float().clone(), task)  # the module may change it in place
    if form.time_axis is not None:
        x = x.unsqueeze(form.time_axis)
    if form.rows == NO_BATCH:
        x = tree_map(lambda part: part[0], x)
    if form.mask is not None:
        mask = torch.ones(obs.shape[0], task.head.outputs, device=obs.device) if mask is None else mask
        mask = (mask.logical_not() if form.is_mask_inverted else mask).to(getattr(torch, form.mask_type))
    if form.mask == IN_DICTIONARY:
        x = {**(x if isinstance(x, dict) else {"observation": x}), MASK_KEY: mask}
    if form.declared:
        whole = declared_state.unpack_state(module, form.declared, state)
        arguments = [x, *whole] if "*" in form.call else [x, whole]
    else:
        arguments = list(CALLS[form.call](x, split_state(state, form.state)))
    if form.mask is not None and form.mask != IN_DICTIONARY:
        arguments.insert(form.mask, mask)
    return arguments


def call_named(
    module: nn.Module,
    form: Form,
    task: Task,
    obs: Tensor,
    state: Tensor,
    mask: Tensor | None = None,
    noise: Tensor | None = None,
    around: AbstractContextManager[object] | None = None,
) -> list[tuple[str, Any]]:
    """Return the outputs with their names, for observations `[B, *shape]` and a state `[B, S]`.

    `around` encloses the user's code alone.
    """
    function = bind_entry(module, form.entry, task)

    def call(rows: slice | None) -> Any:
        given = [each if rows is None or each is None else each[rows] for each in (obs, state, mask)]
        arguments = make_arguments(module, form, task, *given)  # type: ignore[arg-type]
        with around or nullcontext(), StoredNoise(noise) if form.noise else nullcontext():
            return function(*arguments)

    with watch_distributions():
        if form.rows == WHOLE_BATCH:
            return name_outputs(call(None), form)
        return name_outputs(tree_map(_join_rows, *(call(slice(row, row + 1)) for row in range(len(obs)))), form)


def call_module(module: nn.Module, form: Form, task: Task, obs: Tensor, state: Tensor, **others: Any) -> list[Any]:
    """Return the outputs of `call_named` alone."""
    return [output for _, output in call_named(module, form, task, obs, state, **others)]


def _join_rows(*rows: Any) -> Any:
    first = rows[0]
    if isinstance(first, distributions.Categorical):
        return distributions.Categorical(logits=_join_rows(*(each.logits for each in rows)))
    if isinstance(first, distributions.Normal):
        means = _join_rows(*(each.loc for each in rows))
        return distributions.Normal(means, _join_rows(*(each.scale for each in rows)))
    if first is None:
        return None
    return torch.cat(rows, 1) if first.dim() == 3 else torch.stack([each.reshape(-1) for each in rows])


def join_state(form: Form, outputs: list[Any]) -> Tensor:
    """Return the new state `[B, S]` among a call's outputs."""
    tensors = outputs[form.first_state : form.first_state + len(form.list_state_shapes(1))]
    if form.declared:
        return declared_state.pack_state(form.declared, tensors)
    return torch.cat([part.transpose(0, 1).flatten(1) if part.dim() == 3 else part for part in tensors], 1).float()
