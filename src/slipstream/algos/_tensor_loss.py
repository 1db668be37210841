"""The decorators of the functions that take and return tensors, and so run on a device without waiting for it."""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import TYPE_CHECKING, TypeVar

if TYPE_CHECKING:
    from torch import Tensor

    from slipstream.nets.tensors import Terms

Prepare = TypeVar("Prepare", bound=Callable[..., object])


class TensorLoss:
    """A loss over tensors. A caller that passes NumPy experience gets the terms as numbers."""

    TAKES_TENSORS = True

    def __init__(self, function: Callable[..., tuple[Tensor, Terms]]) -> None:
        functools.update_wrapper(self, function)
        self.function = function

    def __call__(self, *arguments: object, **named: object) -> tuple[Tensor, Terms]:
        from slipstream.nets.tensors import convert_to_tensors
        from slipstream.nets.transfers import CPU, read_terms

        given = [*arguments, *named.values()]
        converted = [convert_to_tensors(argument, CPU) for argument in given]
        by_name = dict(zip(named, converted[len(arguments) :], strict=True))
        loss, terms = self.function(*converted[: len(arguments)], **by_name)
        had_arrays = any(old is not new for old, new in zip(given, converted, strict=True))
        return loss, {**read_terms(terms)} if had_arrays else terms


def tensor_loss(function: Callable[..., tuple[Tensor, Terms]]) -> TensorLoss:
    """Declare that a loss gets its experience as the tensors of `nets/tensors.py`, and may return tensors as terms."""
    return TensorLoss(function)


def tensor_prepare(function: Prepare) -> Prepare:
    """Declare that a `prepare` also takes a rollout of tensors, which it gets where that lies on a device."""
    vars(function)["TAKES_TENSORS"] = True
    return function
