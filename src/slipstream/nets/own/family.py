"""Any continuous distribution of torch's as the head of a policy.

The head's parameters are the deterministic action, and then all tensors of the distribution. A template, which one
probing call has made, gives these their places again.
"""

from __future__ import annotations

import copy
import math
from collections.abc import Callable
from contextlib import nullcontext, suppress
from typing import Any

import numpy as np
import torch
from torch import Tensor
from torch.distributions import Distribution, Transform, TransformedDistribution, constraints

from slipstream.nets.own.parameters import unwrap_distribution
from slipstream.nets.own.task import Task
from slipstream.nets.transfers import move_constant
from slipstream.nets.user_modules.torch_defaults import GENERATOR
from slipstream.rollout import Array

EDGE = 1 - 1e-6  # of a raw action, as a bounded distribution has no density at its bounds
CACHES = {"_inv": None, "_cached_x_y": (None, None)}  # of a transform
HEAVY_TAILS = (torch.distributions.Cauchy, torch.distributions.StudentT)


def _map_tensors(thing: Any, function: Callable[[Tensor], Tensor], rows: int | None = None) -> Any:
    """Copy a distribution with other tensors, which are of so many `rows`."""
    if isinstance(thing, Tensor):
        return function(thing)
    if isinstance(thing, list):
        return [_map_tensors(each, function, rows) for each in thing]
    if not isinstance(thing, Distribution | Transform):
        return thing
    made = copy.copy(thing)
    for name, value in sorted(vars(thing).items()):
        vars(made)[name] = CACHES[name] if name in CACHES else _map_tensors(value, function, rows)
    if isinstance(thing, Distribution) and rows is not None:
        vars(made)["_batch_shape"] = torch.Size([rows, *thing.batch_shape[1:]])
    return made


def _list_tensors(distribution: Distribution) -> list[Tensor]:
    tensors: list[Tensor] = []

    def note_tensor(tensor: Tensor) -> Tensor:
        tensors.append(tensor)
        return tensor

    _map_tensors(distribution, note_tensor)
    return tensors


def compute_centre(distribution: Any) -> Tensor:
    """Return the mean, or the mode where there is none; a transform is applied to the centre of its base."""
    inner = unwrap_distribution(distribution)
    if isinstance(inner, TransformedDistribution):
        centre = compute_centre(inner.base_dist)
        for transform in inner.transforms:
            centre = transform(centre)
        return centre
    return inner.mode if isinstance(inner, HEAVY_TAILS) else inner.mean  # type: ignore[no-any-return]


def compute_spread(distribution: Any) -> Tensor:
    """Return the standard deviation, or the scale where there is none; a transform stretches it as at the centre."""
    inner = unwrap_distribution(distribution)
    if isinstance(inner, TransformedDistribution):
        centre, spread = compute_centre(inner.base_dist), compute_spread(inner.base_dist)
        for transform in inner.transforms:
            before, centre = centre, transform(centre)
            spread = spread * transform.log_abs_det_jacobian(before, centre).exp()
        return spread
    return inner.scale if isinstance(inner, HEAVY_TAILS) else inner.stddev  # type: ignore[no-any-return]


def _find_bounds(constraint: Any) -> tuple[float, float] | None:
    while isinstance(constraint, constraints.independent):
        constraint = constraint.base_constraint
    with suppress(AttributeError, ValueError, RuntimeError):  # it is open, or differs between the rows
        return float(constraint.lower_bound), float(constraint.upper_bound)
    return None


class Family:
    """See `distributions.Family`. A support such as Beta's, from 0 to 1, is stretched to the bounds of the actions."""

    def __init__(self, example: Distribution, larger: Distribution, task: Task) -> None:
        """`example` and `larger` are a module's distributions for two sizes of a batch."""
        self.width = task.width
        self.template = _map_tensors(example, Tensor.detach)
        pairs = list(zip(_list_tensors(example), _list_tensors(larger), strict=True))
        self.is_batched = [first.shape != second.shape for first, second in pairs]
        self.shapes = [first.shape[batched:] for (first, _), batched in zip(pairs, self.is_batched, strict=True)]
        self.event = (*example.batch_shape, *example.event_shape)[1:]
        self.name = type(unwrap_distribution(example)).__name__
        self.middle, self.stretch = torch.from_numpy(task.middle), torch.from_numpy(task.stretch)
        self.bounds = _find_bounds(example.support)
        if self.bounds is not None:
            low, high = self.bounds
            self.middle, self.stretch = torch.tensor([(low + high) / 2]), torch.tensor([(high - low) / 2])
        transforms = vars(unwrap_distribution(example)).get("transforms", [])
        self.is_bounded = self.bounds is not None or any(_find_bounds(each.codomain) for each in transforms)

    @property
    def parameters(self) -> int:
        """The width of what `pack` returns."""
        return self.width + sum(map(math.prod, self.shapes))

    def pack(self, distribution: Distribution, rows: int) -> Tensor:
        """Return the parameters `[rows, P]`."""
        tensors = zip(_list_tensors(distribution), self.shapes, strict=True)
        parts = [tensor.float().reshape(-1, math.prod(shape)).expand(rows, -1) for tensor, shape in tensors]
        return torch.cat([self._make_raw(compute_centre(distribution)), *parts], 1)

    def compute_log_std(self, params: Tensor) -> Tensor:
        """Return the log standard deviations `[rows, width]` of the raw actions."""
        return (compute_spread(self._unpack(params)).reshape(-1, self.width) / self.stretch).log()

    def _unpack(self, params: Tensor) -> Any:
        rows = params.reshape(-1, params.shape[-1])[:, self.width :]
        parts = zip(torch.split(rows, list(map(math.prod, self.shapes)), 1), self.shapes, self.is_batched, strict=True)
        tensors = (part.reshape(-1, *shape) if batched else part[0].reshape(shape) for part, shape, batched in parts)
        return _map_tensors(self.template, lambda _: next(tensors), len(rows))

    def _make_raw(self, action: Tensor) -> Tensor:
        middle, stretch = move_constant(self.middle, action.device), move_constant(self.stretch, action.device)
        return (action.float().reshape(-1, self.width) - middle) / stretch

    def _compute_log_prob(self, distribution: Any, raw: Tensor) -> Tensor:
        """The density is that of the raw action, as with the built-in head."""
        stretch = move_constant(self.stretch, raw.device).expand(self.width)
        raw = raw.clamp(-EDGE, EDGE) if self.is_bounded else raw
        action = move_constant(self.middle, raw.device) + stretch * raw.reshape(-1, self.width)
        log_prob: Tensor = distribution.log_prob(action.reshape(-1, *self.event))
        return log_prob.reshape(len(action), -1).sum(1) + stretch.log().sum()

    def evaluate(self, params: Tensor, action: Tensor) -> tuple[Tensor, Tensor]:
        """Return the log-probabilities and the entropies. An entropy without a formula is estimated from one sample."""
        distribution = self._unpack(params)
        log_prob = self._compute_log_prob(distribution, action)
        try:
            entropy = distribution.entropy().reshape(len(log_prob), -1).sum(1)
            entropy = entropy - self.stretch.expand(self.width).log().sum()
        except NotImplementedError:
            entropy = -log_prob.detach() - log_prob.detach() * (log_prob - log_prob.detach())
            if torch.is_grad_enabled() and distribution.has_rsample:
                entropy = -self._compute_log_prob(distribution, self._make_raw(distribution.rsample()))
        return log_prob.reshape(params.shape[:-1]), entropy.reshape(params.shape[:-1])

    def sample(self, params: Array, rng: np.random.Generator) -> Array:
        """Sample raw actions `[B, components]`."""
        with GENERATOR, torch.random.fork_rng(devices=[]):
            torch.default_generator.manual_seed(int(rng.integers(2**63)))
            return self._make_raw(self._unpack(torch.from_numpy(params)).sample()).numpy()

    def sample_tensors(self, params: Tensor) -> Tensor:
        """Sample raw actions on the device of the parameters. `Normal.sample` would wait for that."""
        distribution = self._unpack(params)
        with GENERATOR if params.is_cpu else nullcontext():
            return self._make_raw(distribution.rsample() if distribution.has_rsample else distribution.sample())

    def log_prob(self, params: Array, action: Array) -> Array:
        """Return the log-probabilities of raw actions."""
        log_prob = self._compute_log_prob(self._unpack(torch.from_numpy(params)), torch.from_numpy(action))
        return log_prob.reshape(params.shape[:-1]).numpy()
