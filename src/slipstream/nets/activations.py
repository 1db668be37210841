"""The activations of an MLP in torch and NumPy, by the names of `net.activation`."""

from __future__ import annotations

from collections.abc import Callable

import numpy as np
import torch
from torch import Tensor
from torch.nn import functional as F

from slipstream.rollout import Array
from slipstream.twins import compiled_twin


@compiled_twin("nets/kernels/c/activations.h")
def _silu(x: Array) -> Array:
    """x sigmoid(x) (Elfwing et al. 2017, arXiv 1702.03118), by tanh, which does not overflow."""
    x *= 0.5
    x *= 1 + np.tanh(x)
    return x


IN_TORCH: dict[str, Callable[[Tensor], Tensor]] = {"tanh": torch.tanh, "relu": torch.relu, "silu": F.silu}
# These work in place.
IN_NUMPY: dict[str, Callable[[Array], Array]] = {
    "tanh": lambda x: np.tanh(x, out=x),
    "relu": lambda x: np.maximum(x, 0, out=x),
    "silu": _silu,
}
