"""A recorded graph as plain values, which another process can compile."""

from __future__ import annotations

import math
import operator
from dataclasses import dataclass

import torch
from torch import Tensor

USUAL_SIZE = 128  # stands for the size of a varying axis, so that the compiled code does not depend on one batch


@dataclass(frozen=True)
class InputShape:
    """The layout of an input. One with a `varying_axis` is contiguous."""

    sizes: list[int]
    strides: list[int]
    dtype: str
    varying_axis: int | None

    @staticmethod
    def from_tensor(tensor: Tensor, varying_axis: int | None) -> InputShape:
        """Describe a tensor."""
        sizes = [USUAL_SIZE if axis == varying_axis else size for axis, size in enumerate(tensor.shape)]
        is_plain = varying_axis is not None or tensor.is_contiguous()
        strides = (torch.empty(sizes, device="meta") if is_plain else tensor).stride()
        return InputShape(sizes, list(strides), str(tensor.dtype).removeprefix("torch."), varying_axis)

    def make_example(self) -> Tensor:
        """Make a tensor of this layout, with arbitrary values."""
        return torch.empty_strided(self.sizes, self.strides, dtype=getattr(torch, self.dtype))


@dataclass(frozen=True)
class Source:
    """`code` defines `forward(self, *inputs)`, of so many `operations`."""

    code: str
    inputs: list[InputShape]
    operations: int

    def make_module(self) -> torch.nn.Module:
        """Make the module that runs the code."""
        names = {"torch": torch, "device": torch.device, "math": math, "operator": operator}
        names |= {"inf": math.inf, "nan": math.nan}
        exec(self.code, names)
        module: torch.nn.Module = type("Graph", (torch.nn.Module,), {"forward": names["forward"]})()
        return module
