"""Tries a bonus of the user's on random transitions. All that it learns must be in its parameters."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from copy import deepcopy

import cloudpickle
import numpy as np
from torch import Tensor, nn

from slipstream.nets.own.bonus import ARGUMENTS, OwnBonus, Spaces
from slipstream.nets.user_modules.buffers import join_names, undo_changes
from slipstream.nets.user_modules.copies import OF_TORCH
from slipstream.rollout import Array

ROWS = 7  # unlike the usual sizes of layers, so that a wrong axis shows
ONLY_PARAMETERS = f"Workers and checkpoints have only the parameters, which the gradient of loss{ARGUMENTS} trains"


def examine_bonus(bonus: OwnBonus, env: Spaces) -> None:
    """Raise ConfigError with the cause if a bonus breaks its contract."""
    if not bonus.learns and any(each.requires_grad for each in bonus.parameters()):
        raise bonus.make_error(
            f"has parameters, but no method loss{ARGUMENTS} that trains them; add one, or call requires_grad_(False)"
        )
    if any(isinstance(each, nn.UninitializedParameter) for each in bonus.parameters()):
        raise bonus.make_error("has a lazy layer; give each layer its sizes")
    transitions = _draw_transitions(env)
    before = dict(_pickle_attributes(bonus))
    with undo_changes(bonus) as changed:
        first, second = (_compute_outputs(bonus, transitions) for _ in range(2))
    changed += [name for name, value in _pickle_attributes(bonus) if value != before.get(name)]
    if changed:
        raise bonus.make_error(f"changes its {changed[0].removeprefix('bonus.')} when it is called. {ONLY_PARAMETERS}")
    if not np.array_equal(first, second, equal_nan=True):
        raise bonus.make_error(
            f"gives other results when it is called again on the same transitions. {ONLY_PARAMETERS}; draw any random "
            "numbers from torch"
        )


def _draw_transitions(env: Spaces) -> dict[str, Array]:
    space, head = deepcopy(env.encoder.space), env.head
    space.seed(0)
    obs = np.stack([env.encoder.encode(space.sample()) for _ in range(ROWS + 1)])
    rng = np.random.default_rng(0)
    columns = [rng.integers(size, size=ROWS) if head.choices else rng.uniform(-1, 1, ROWS) for size in head.sizes]
    columns += [rng.uniform(-1, 1, ROWS) for _ in range(head.numbers)]
    action: Array = np.stack(columns, 1).reshape(ROWS, *head.action_shape).astype(head.action_dtype)
    return {"obs": obs[:-1], "action": action, "next_obs": obs[1:], "key": np.arange(ROWS)}


def _compute_outputs(bonus: OwnBonus, transitions: dict[str, Array]) -> Array:
    """Return the bonuses, and then the loss if there is one."""
    (outputs,) = bonus.predict(**transitions)
    if not bonus.learns:
        return outputs.copy()
    loss = bonus.compute_loss(**transitions)
    if _list_trained_tensors(loss) - set(bonus.parameters()):
        raise bonus.make_error(
            "has a loss of tensors that are not among its parameters; keep layers in an nn.ModuleList, not in a list"
        )
    return np.append(outputs, loss.item())


def _list_trained_tensors(loss: Tensor) -> set[Tensor]:
    nodes = {loss.grad_fn} - {None}
    waiting = list(nodes)
    for node in waiting:
        assert node is not None
        found = {each for each, _ in node.next_functions} - nodes - {None}
        nodes |= found
        waiting += found
    return {node.variable for node in nodes if hasattr(node, "variable")}  # type: ignore[union-attr]


def _pickle_attributes(bonus: OwnBonus) -> Iterator[tuple[str, bytes]]:
    """List the plain attributes of all modules, such as a dictionary of counts, in a form that can be compared."""
    for path, part in bonus.named_modules():
        if part is bonus or type(part).__module__.startswith("torch."):
            continue
        for name in vars(part).keys() - OF_TORCH:
            with suppress(Exception):  # a change of such a value still shows in the results
                yield join_names(path, name), cloudpickle.dumps(vars(part)[name])
