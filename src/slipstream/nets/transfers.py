"""Transfers between the host and a device. On the CPU, arrays and tensors share their memory."""

from __future__ import annotations

import functools
from collections.abc import Mapping, Sequence

import numpy as np
import torch
from torch import Tensor

from slipstream.rollout import Array

CPU = torch.device("cpu")
MIN_OVERLAPPED_BYTES = 2**18  # a smaller upload takes less time than a change of the stream


def upload(array: Array, device: torch.device) -> Tensor:
    """Return an array as a tensor on the device. CUDA copies from pinned memory, and the host does not wait."""
    if device == CPU:
        return torch.from_numpy(array)
    if array.dtype == np.float64:  # MPS has none
        array = array.astype(np.float32)
    tensor = torch.from_numpy(array.copy() if 0 in array.strides else array)  # a broadcast array cannot be pinned
    if device.type != "cuda" or not array.size:
        return tensor.to(device)
    pinned = tensor.pin_memory()  # torch reuses this memory only after the copy
    if array.nbytes < MIN_OVERLAPPED_BYTES:
        return pinned.to(device, non_blocking=True)
    computing, copying = torch.cuda.current_stream(device), _get_upload_stream(device)
    with torch.cuda.stream(copying):
        uploaded = pinned.to(device, non_blocking=True)
    computing.wait_stream(copying)
    uploaded.record_stream(computing)
    return uploaded


@functools.cache
def _get_upload_stream(device: torch.device) -> torch.cuda.Stream:
    return torch.cuda.Stream(device)  # type: ignore[no-untyped-call]


def move(tensor: Tensor, device: torch.device) -> Tensor:
    """Upload a tensor of the host that needs no gradient, unless it is on the device already."""
    return tensor if tensor.device == device else upload(tensor.numpy(), device)


def move_constant(tensor: Tensor, device: torch.device) -> Tensor:
    """Do what `move` does, but upload each value only once: a captured graph cannot copy from the host's memory."""
    if tensor.device == device or tensor.requires_grad or not (tensor.is_cpu and tensor.numel()):
        return tensor.to(device)
    values = tensor.contiguous().flatten().view(torch.uint8).numpy().tobytes()
    return _upload_bytes(values, tensor.dtype, device).view(tensor.shape)


@functools.lru_cache(maxsize=1024)
def _upload_bytes(values: bytes, dtype: torch.dtype, device: torch.device) -> Tensor:
    with torch.inference_mode(False):
        return torch.frombuffer(bytearray(values), dtype=dtype).to(device)


def download(tensors: Sequence[Tensor]) -> list[Array]:
    """Return tensors of one device as arrays. The host waits for CUDA once."""
    copies = [tensor.detach().to(CPU, non_blocking=tensor.is_cuda) for tensor in tensors]
    if tensors and tensors[0].is_cuda:
        torch.cuda.current_stream(tensors[0].device).synchronize()
    return [copy.numpy() for copy in copies]


def read_terms(terms: Mapping[str, Tensor | float]) -> dict[str, float]:
    """Return the terms of a loss as numbers."""
    remote = {name: term for name, term in terms.items() if isinstance(term, Tensor) and not term.is_cpu}
    local = (
        {**terms, **dict(zip(remote, map(float, download(list(remote.values()))), strict=True))} if remote else terms
    )
    return {name: term.item() if isinstance(term, Tensor) else term for name, term in local.items()}
