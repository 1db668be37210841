"""Finds what each output of a `forward` of the user's means, and refuses where that has two readings."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Any

import torch
from torch import Tensor, distributions, nn

from slipstream.nets.own.form import DISTRIBUTION, LOGITS, MEANS, PROBABILITIES, Q_VALUES, Form
from slipstream.nets.own.task import Task

ROWS = 7  # of the probing batch
LOG_STD = re.compile(r"log_?(std|sigma|scale)", re.I)
SPREAD = re.compile(r"std|sigma|(^|_|log)var", re.I)


class Unclear(Exception):
    """The outputs have no reading, or several."""


def describe_outputs(outputs: list[Any]) -> str:
    """Give the shapes of the outputs, with B for the rows."""

    def describe(output: object) -> str:
        if not isinstance(output, Tensor):
            return type(output).__name__
        return f"[{', '.join('B' if size == ROWS else str(size) for size in output.shape)}]"

    return ", ".join(map(describe, outputs)) or "nothing"


def read_gaussian(distribution: Any) -> tuple[Tensor, Tensor]:
    """Return the means and the standard deviations."""
    if isinstance(distribution, distributions.Independent):
        distribution = distribution.base_dist
    if isinstance(distribution, distributions.MultivariateNormal):
        return distribution.loc, distribution.scale_tril.diagonal(dim1=-2, dim2=-1)
    return distribution.loc, distribution.scale


def _has_width(output: object, width: int) -> bool:
    if not isinstance(output, Tensor) or not output.is_floating_point():
        return False
    return [size for size in output.shape if size != 1] == [size for size in (ROWS, width) if size != 1]


def _is_constant(output: object) -> bool:
    """Tell whether an output is the same for all observations."""
    if not isinstance(output, Tensor):
        return False
    return output.dim() == 0 or len(output) != ROWS or bool((output == output[:1]).all())


def _are_probabilities(output: Tensor, task: Task) -> bool:
    parts = torch.split(output.reshape(ROWS, -1), list(task.head.sizes), 1)
    return bool((output >= 0).all()) and all(torch.allclose(part.sum(1), torch.ones(ROWS), atol=1e-4) for part in parts)


def read_outputs(outputs: list[Any], form: Form, task: Task, module: nn.Module) -> Form:
    """Complete a form by the outputs of its probing call.

    Raises:
        Unclear: says why not.
    """
    shapes = [(layers, ROWS, width) if layers else (ROWS, width) for layers, width in form.state_shapes]
    actual = [tuple(getattr(output, "shape", ())) for output in outputs]
    places = [first for first in range(len(outputs) if shapes else 1) if actual[first : first + len(shapes)] == shapes]
    found = []
    problem = Unclear("they lack the new recurrent state")
    for first in places:
        others = {i: output for i, output in enumerate(outputs) if not first <= i < first + len(shapes)}
        try:
            found.append(_read_others(others, replace(form, first_state=first), task, module))
        except Unclear as error:
            problem = error
    if len(found) > 1:
        raise Unclear("the state has the shape of another output; give the recurrent layer another width")
    if not found:
        raise problem
    return found[0]


def _read_others(outputs: dict[int, Any], form: Form, task: Task, module: nn.Module) -> Form:
    values = [i for i, output in outputs.items() if _has_width(output, 1)]
    wide = [i for i, output in outputs.items() if _has_width(output, task.head.outputs)]
    given = [i for i, output in outputs.items() if isinstance(output, distributions.Distribution)]
    if task.by_value:
        return _read_q_values(outputs, wide, form, task)
    if len(outputs) == 1 and wide and not task.is_continuous:
        raise Unclear("there is no value; if these are Q-values, give algorithm='dqn'")
    if len(outputs) == 2 and given and values:
        _check_distribution(outputs[given[0]], task)
        return replace(form, policy=given[0], value=values[0], meaning=DISTRIBUTION)
    if task.is_continuous:
        return _read_means(outputs, form, task, module)
    if len(outputs) != 2 or len(wide) != 1 or len(values) != 1:
        joined = ", joined by torch.cat," if len(task.head.sizes) > 1 else ""
        raise Unclear(f"it should be {task.head.outputs} logits{joined} and a value")
    meaning = PROBABILITIES if _are_probabilities(outputs[wide[0]], task) else LOGITS
    return replace(form, policy=wide[0], value=values[0], meaning=meaning)


def _read_q_values(outputs: dict[int, Any], wide: list[int], form: Form, task: Task) -> Form:
    if len(outputs) != 1 or not wide:
        raise Unclear(f"it should be {task.head.outputs} Q-values; an actor and a critic are for a3c, ppo or impala")
    if _are_probabilities(outputs[wide[0]], task):
        raise Unclear("these are probabilities, and no Q-values; leave out the softmax")
    return replace(form, policy=wide[0], meaning=Q_VALUES)


def _check_distribution(distribution: Any, task: Task) -> None:
    inner = distribution.base_dist if isinstance(distribution, distributions.Independent) else distribution
    if task.is_continuous and isinstance(inner, distributions.MultivariateNormal):
        if inner.scale_tril.tril(-1).any():
            raise Unclear("the actions are correlated, and only a diagonal covariance is supported")
    elif type(inner) is not (distributions.Normal if task.is_continuous else distributions.Categorical):
        raise Unclear(f"these actions need a {'Normal' if task.is_continuous else 'Categorical'}")
    if not _has_width(read_gaussian(inner)[0] if task.is_continuous else inner.logits, task.head.outputs):
        raise Unclear(f"the distribution should have {task.head.outputs} outputs for each observation")


def _read_means(outputs: dict[int, Any], form: Form, task: Task, module: nn.Module) -> Form:
    constants = [output for output in outputs.values() if _is_constant(output)]
    varying = {i: output for i, output in outputs.items() if not _is_constant(output)}
    means = [i for i, output in varying.items() if _has_width(output, task.head.outputs)]
    values = [i for i, output in varying.items() if _has_width(output, 1)]
    if len(varying) > 2 and len(means) > 1:
        raise Unclear("their shapes do not tell the means from a standard deviation, or that from its logarithm")
    if task.head.outputs == 1 and len(values) == 2:
        means = [i for i in means if varying[i].dim() > 1]
        values = [i for i in values if varying[i].dim() == 1]
        if not (means and values):
            raise Unclear("their shapes do not tell the mean from the value")
    if len(varying) != 2 or len(means) != 1 or len(values) != 1 or len(constants) > 1:
        raise Unclear(f"it should be {task.head.outputs} means and a value")
    log_std = _find_log_std(module, task, next(iter(constants), None))
    return replace(form, policy=means[0], value=values[0], meaning=MEANS, log_std=log_std)


def _find_log_std(module: nn.Module, task: Task, returned: Tensor | None) -> str:
    """Only a name says whether a parameter is a standard deviation, a variance, or the logarithm of either."""
    fitting = {name: each for name, each in module.named_parameters() if each.numel() in (1, task.head.outputs)}
    named = [name for name in fitting if LOG_STD.search(name) and not name.endswith((".weight", ".bias"))]
    if len(named) == 1 and (returned is None or _is_made_of(returned, fitting[named[0]])):
        return named[0]
    if returned is None and not any(SPREAD.search(name) for name, _ in module.named_parameters()):
        return ""
    raise Unclear("it is unclear how the standard deviation is computed")


def _is_made_of(output: Tensor, log_std: Tensor) -> bool:
    """Tell whether an output is the parameter or its exponential."""
    width = log_std.numel()
    if output.numel() % width:
        return False
    rows = output.reshape(-1, width)
    return any(torch.allclose(rows, each.reshape(1, -1).expand_as(rows)) for each in (log_std, log_std.exp()))
