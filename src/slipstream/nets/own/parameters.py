"""Turns the outputs of a module of the user's into the parameters of a `Head`."""

from __future__ import annotations

from typing import Any

import torch
from torch import Tensor, distributions
from torch.distributions import AffineTransform, Distribution

from slipstream.nets.own.form import DISTRIBUTION, LOG_STD, LOG_VARIANCE, PROBABILITIES, STD, Form
from slipstream.nets.own.task import Task

LEAST_PROBABILITY = 1e-30


def unwrap_distribution(distribution: Any) -> Any:
    """Return what an `Independent` is made of."""
    while isinstance(distribution, distributions.Independent):
        distribution = distribution.base_dist
    return distribution


def is_gaussian(distribution: Any) -> bool:
    """Tell whether a distribution is a Gaussian with independent components, which the built-in head is too."""
    inner = unwrap_distribution(distribution)
    if isinstance(inner, distributions.MultivariateNormal):
        return not inner.scale_tril.tril(-1).any()
    return type(inner) is distributions.Normal


def find_squashed_gaussian(distribution: Any) -> Any:
    """Return the Gaussian that a distribution is, or that it squashes by tanh and may then stretch; or else None."""
    inner = unwrap_distribution(distribution)
    if isinstance(inner, distributions.TransformedDistribution):
        first, *others = inner.transforms
        if "Tanh" not in type(first).__name__ or not all(isinstance(each, AffineTransform) for each in others):
            return None
        inner = unwrap_distribution(inner.base_dist)
    return inner if isinstance(inner, distributions.Normal) else None


def read_gaussian(distribution: Any) -> tuple[Tensor, Tensor]:
    """Return the means and the standard deviations, before any squashing."""
    inner = unwrap_distribution(distribution)
    if isinstance(inner, distributions.MultivariateNormal):
        return inner.loc, inner.scale_tril.diagonal(dim1=-2, dim2=-1)
    inner = find_squashed_gaussian(inner)
    return inner.loc, inner.scale


def read_logits(outputs: list[Any], meaning: str, task: Task) -> Tensor:
    """Return the logits or Q-values `[B, outputs]` of one output, or of one for each component of the action."""
    widths = task.head.sizes if len(outputs) > 1 else (task.width,)
    parts = []
    for output, width in zip(outputs, widths, strict=True):
        numbers = (_enumerate_logits(output, width) if meaning == DISTRIBUTION else output).float().reshape(-1, width)
        parts.append(numbers.clamp(min=LEAST_PROBABILITY).log() if meaning == PROBABILITIES else numbers)
    return parts[0] if len(parts) == 1 else torch.cat(parts, 1)


def _enumerate_logits(distribution: Any, width: int) -> Any:
    inner = unwrap_distribution(distribution)
    if isinstance(inner, distributions.Categorical | distributions.OneHotCategorical):
        return inner.logits
    if isinstance(inner, distributions.Bernoulli):
        return torch.stack([torch.zeros_like(inner.logits), inner.logits], -1)
    actions = torch.arange(width, device=inner.mean.device).reshape(-1, *[1] * len(inner.batch_shape))
    return inner.log_prob(actions).movedim(0, -1).log_softmax(-1)


def read_log_std(outputs: list[Any], form: Form, width: int) -> Tensor:
    """Return the log standard deviations, `[B, width]` or broadcast to that, of a module that returns them."""
    if form.meaning == DISTRIBUTION:
        return read_gaussian(outputs[form.policy])[1].float().reshape(-1, width).log()
    assert form.spread is not None
    spread: Tensor = outputs[form.spread].float()
    spread = spread.reshape(-1, width if spread.dim() and spread.shape[-1] == width else 1)
    logarithm = spread if form.spread_meaning in (LOG_STD, LOG_VARIANCE) else spread.log()
    return logarithm if form.spread_meaning in (STD, LOG_STD) else logarithm / 2


def find_distribution_problem(outputs: list[Any], task: Task, rows: int) -> str:
    """Say why these are not the distributions of the task's actions; the text is empty if they are."""
    if not outputs or not all(isinstance(each, Distribution) for each in outputs):
        return "the distribution should be one of torch.distributions"
    first = outputs[0]
    if not task.is_continuous:
        is_fitting = len(outputs) in (1, len(task.head.sizes)) and all(each.support.is_discrete for each in outputs)
        try:
            is_fitting = is_fitting and read_logits(outputs, DISTRIBUTION, task).shape == (rows, task.width)
        except RuntimeError:
            is_fitting = False
        return "" if is_fitting else f"these actions need a discrete distribution of {task.width} outputs in all"
    if task.head.kind == "noisy":
        return "the actor of this algorithm returns an action"
    if task.has_critics and find_squashed_gaussian(first) is None:
        return "this algorithm needs a Normal, which may be squashed by tanh"
    if len(outputs) > 1 or (first.batch_shape + first.event_shape).numel() != rows * task.width:
        return f"there should be one distribution of {task.width} actions for each observation"
    if task.has_critics and not _reaches_bounds(first, task):
        return "its tanh is stretched to another range than that of the actions; narrow the action space instead"
    return "these actions need a continuous distribution" if first.support.is_discrete else ""


def _reaches_bounds(distribution: Any, task: Task) -> bool:
    """Tell whether the transforms after a tanh change nothing, or stretch it as Slipstream does."""
    inner = unwrap_distribution(distribution)
    if not isinstance(inner, distributions.TransformedDistribution):
        return True
    units = torch.tensor([-1.0, 1.0]).reshape(2, 1, 1)
    ends = distributions.ComposeTransform(inner.transforms[1:])(units)
    bounds = torch.from_numpy(task.middle) + torch.from_numpy(task.stretch) * units
    return any(torch.allclose(ends, each.to(ends.dtype), rtol=1e-4, atol=1e-5) for each in (units, bounds))
