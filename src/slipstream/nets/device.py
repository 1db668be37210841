"""Computing on a GPU: a device copy of a network, with transfers of weights and gradients.

The flat weight and gradient vectors stay on the CPU. Inputs and outputs are transferred at each call, so losses need
not know the device.
"""

from __future__ import annotations

from copy import deepcopy
from typing import Any

import torch
from torch import Tensor, nn

from slipstream.errors import ConfigError
from slipstream.nets.multi_policy import MultiPolicy, Network
from slipstream.nets.policy import vectors


def there(name: str) -> torch.device:
    """The device called `name`: `cpu`, `cuda` or `cuda:N`.

    Raises:
        ConfigError: there is none; says what there is.
    """
    device = torch.device(name)
    gpus = torch.cuda.device_count() if device.type == "cuda" else 0
    if device.type == "cuda" and (device.index or 0) >= gpus:
        why = "" if torch.version.cuda else f" (torch {torch.__version__} is built without CUDA)"
        here = ", ".join(["cpu", *(f"cuda:{i}" for i in range(gpus))])
        raise ConfigError(f"device: {name!r} is not here{why}; here is: {here}")
    return device


def select(name: str) -> bool:
    """Make the device this thread's current one; returns whether memory that is copied to it should be pinned.

    Pinning creates a CUDA context on the current device, which is otherwise GPU 0.
    """
    device = there(name)
    if device.type == "cuda" and device.index is not None:
        torch.cuda.set_device(device)
    return device.type == "cuda"


class DeviceCopy:
    """A network's copy on another device, with the same interface: what goes in and comes out is in our memory."""

    def __init__(self, home: Network, device: torch.device) -> None:
        """`home` has been flattened."""
        first: Any = next(home.parameters())
        self.home, self.home_gradient = (torch.empty(0).set_(p.untyped_storage()) for p in (first.data, first.grad))
        self.network, self.version = deepcopy(home), -1
        self.weights, self.gradient = vectors(self.network, device)

        def bring(module: nn.Module, provided: tuple[Any, ...]) -> tuple[Any, ...]:
            obs, state, *more = provided  # where episodes start is looked at here
            return obs.to(device, non_blocking=True), state.to(device, non_blocking=True), *more

        for one in self.network.each if isinstance(self.network, MultiPolicy) else [self.network]:
            one.register_forward_pre_hook(bring)
            one.register_forward_hook(_fetch)

    def fill(self, version: int = -1) -> None:
        """Copy the weights to the device and zero the gradient; nothing is done if it has this `version` already."""
        if version == self.version != -1:
            return
        self.version = version
        self.weights.copy_(self.home, non_blocking=True)  # whatever is computed with them waits for it
        self.gradient.zero_()

    def fetch(self) -> None:
        """Copy the gradient back."""
        self.home_gradient.copy_(self.gradient)


def _fetch(module: nn.Module, provided: object, output: tuple[tuple[Tensor, Tensor], Tensor]) -> Any:
    (params, value), state = output
    return (params.cpu(), value.cpu()), state.cpu()
