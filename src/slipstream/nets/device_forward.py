"""A trained network that acts on a device, for arrays of the host."""

from __future__ import annotations

import torch

from slipstream.nets import device
from slipstream.nets.multi_policy import Network
from slipstream.nets.tf32 import HAS_PRECISIONS
from slipstream.nets.torch_forward import make_torch_forward
from slipstream.rollout import Forward


def make_exact_forward(name: str, network: Network) -> Forward:
    """Copy a flattened network to a device. From now on this process computes in full float32 there, as a CPU does."""
    torch.set_float32_matmul_precision("highest")
    torch.backends.cudnn.allow_tf32 = False
    if HAS_PRECISIONS:  # else cuDNN would inherit the script's general choice
        torch.backends.fp32_precision = "ieee"  # type: ignore[attr-defined]
        torch.backends.cudnn.fp32_precision = "ieee"
    return make_torch_forward(device.DeviceCopy(network, device.select_device(name)).network)[0]
