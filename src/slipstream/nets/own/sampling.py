"""Watches the distributions and the Gaussian noise that a module of the user's makes during a call."""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial, wraps
from typing import Any

import torch
from torch import Tensor
from torch.distributions import Distribution
from torch.overrides import TorchFunctionMode

GAUSSIAN_DRAWS = (torch.randn, torch.randn_like, Tensor.normal_)


class _Watch(threading.local):
    """`made` has the distributions of this thread's call of a module of the user's; None outside such a call."""

    made: list[Distribution] | None = None
    on_made: Callable[[Distribution], None] | None = None


_watch = _Watch()
_construct = Distribution.__init__


@wraps(_construct)
def _construct_watched(self: Distribution, *args: Any, **kwargs: Any) -> None:
    """Validation reads the values of tensors, which no trace can follow, and for which a GPU's host must wait."""
    if _watch.made is not None:
        vars(self)["_validate_args"] = False
        _watch.made.append(self)
        if _watch.on_made is not None:
            _watch.on_made(self)
    _construct(self, *args, **kwargs)


Distribution.__init__ = _construct_watched  # type: ignore[method-assign]


@contextmanager
def watch_distributions(on_made: Callable[[Distribution], None] | None = None) -> Iterator[list[Distribution]]:
    """Collect the distributions that this thread makes, and turn their validation off."""
    before = _watch.made, _watch.on_made
    _watch.made, _watch.on_made = [], on_made
    try:
        yield _watch.made
    finally:
        _watch.made, _watch.on_made = before


@dataclass(frozen=True)
class Sampled:
    """A distribution from which a module has sampled, and the sample."""

    distribution: Distribution
    sample: Tensor


@contextmanager
def catch_samples(is_real: bool = False) -> Iterator[list[Sampled]]:
    """Collect the distributions that are sampled. Unless `is_real`, samples, probabilities and entropies are zeros."""
    caught: list[Sampled] = []
    is_sampling = False

    def sample(distribution: Distribution, method: str, *args: Any, **kwargs: Any) -> Tensor:
        nonlocal is_sampling
        draw = partial(getattr(type(distribution), method), distribution, *args, **kwargs)
        if is_sampling:  # it is the base of another
            return draw()  # type: ignore[no-any-return]
        is_sampling = True
        try:
            drawn = draw() if is_real else _make_zeros(distribution, is_sample=True)
        finally:
            is_sampling = False
        caught.append(Sampled(distribution, drawn))
        return drawn

    def replace_methods(distribution: Distribution) -> None:
        vars(distribution).update({name: partial(sample, distribution, name) for name in ("sample", "rsample")})
        if not is_real:
            vars(distribution).update(dict.fromkeys(("log_prob", "entropy"), lambda *_: _make_zeros(distribution)))

    with watch_distributions(replace_methods) as made:
        try:
            yield caught
        finally:
            for distribution in made:
                for name in ("sample", "rsample", "log_prob", "entropy"):
                    vars(distribution).pop(name, None)


def _make_zeros(distribution: Distribution, is_sample: bool = False) -> Tensor:
    inner: Any = distribution
    while hasattr(inner, "base_dist"):
        inner = inner.base_dist
    device = next((each.device for each in vars(inner).values() if isinstance(each, Tensor)), None)
    shape = (*distribution.batch_shape, *(distribution.event_shape if is_sample else ()))
    is_index = is_sample and isinstance(inner, torch.distributions.Categorical)
    return torch.zeros(shape, dtype=torch.long if is_index else torch.float32, device=device)


class StoredNoise(TorchFunctionMode):
    """Answers the standard normal draws of one call with successive parts of `noise`, or with zeros without one.

    A noisy layer that draws in its `forward` then is a function of the weights, to which `noise` belongs.
    """

    def __init__(self, noise: Tensor | None = None) -> None:
        super().__init__()
        self.noise = noise
        self.count = 0

    def __torch_function__(
        self, func: Callable[..., Any], types: object, args: Any = (), kwargs: Mapping[str, Any] | None = None
    ) -> Any:
        options = dict(kwargs or {})
        is_standard = func is not Tensor.normal_ or (len(args) == 1 and not options)
        if func not in GAUSSIAN_DRAWS or not is_standard:
            return func(*args, **options)
        target = args[0] if func is Tensor.normal_ else options.get("out")
        shape = _read_shape(args, options)
        first = self.count
        self.count += math.prod(shape)
        drawn = torch.zeros(shape) if self.noise is None else self.noise[first : self.count].reshape(shape)
        return drawn.clone() if target is None else target.copy_(drawn)


def _read_shape(args: Any, options: dict[str, Any]) -> tuple[int, ...]:
    first = args[0] if args else options["size"]
    if isinstance(first, Tensor):
        return tuple(first.shape)
    return tuple(args if isinstance(first, int) else first)
