"""Torsos (feature extractors): observations `[N, *shape]` to features `[N, out_features]`.

Byte images are scaled to [0, 1] by dividing the first layer's weights, which are far fewer than the pixels. With
`centre`, convolutions subtract each channel's mean, so that a bright constant background does not dominate the few
moving pixels. They run channels-last in memory, which is faster on CPUs (benchmarks/micro/networks.py).
"""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import partial
from itertools import pairwise
from typing import Any, cast

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn import functional as F

from slipstream.config.convolutions import CONVOLUTIONS
from slipstream.errors import ConfigError
from slipstream.nets.activations import IN_TORCH
from slipstream.nets.images import (
    MIN_CNN_SIDE,
    MIN_IMAGE_SIDE,
    Parts,
    choose_default_torso,
    find_small_image_layout,
    require_image_layout,
)
from slipstream.nets.relative_goals import RelativeGoals
from slipstream.nets.transfers import move
from slipstream.rollout import Array


class MLP(nn.Module):
    """Fully connected torso; uint8 input is scaled to [0, 1] here."""

    relative: RelativeGoals | None = None

    def __init__(self, shape: tuple[int, ...], hidden: tuple[int, ...], activation: str) -> None:
        super().__init__()
        sizes = [math.prod(shape), *hidden]
        self.layers = nn.ModuleList(nn.Linear(a, b) for a, b in pairwise(sizes))
        self.activation = IN_TORCH[activation]
        self.activation_name = activation
        self.out_features = sizes[-1]

    def forward(self, x: Tensor) -> Tensor:
        """Features of a batch of observations."""
        x = self.inputs(x)
        for layer in self.layers:
            x = self.activation(layer(x))
        return x

    def inputs(self, x: Tensor) -> Tensor:
        """Observations `[N, *shape]` as the first layer takes them, `[N, width]`."""
        x = x.flatten(1).float() / 255.0 if x.dtype == torch.uint8 else x.flatten(1)
        return x if self.relative is None else self.relative.transform_tensor(x)

    def prepare_numpy_inputs(self, x: Array) -> Array:
        """Prepare observations for the first layer in NumPy."""
        if x.ndim != 2:
            x = x.reshape(len(x), -1)
        if x.dtype == np.uint8:
            x = x.astype(np.float32) / np.float32(255)
        return x if self.relative is None else self.relative.transform_array(x)


class Convolutions(nn.Module):
    """Convolutions with ReLU, then a fully connected layer with ReLU."""

    centre = True
    exact_mean = False  # a mean halfway between two bytes is rounded as in the kernels
    background: nn.Parameter | None

    def __init__(self, shape: tuple[int, ...], layers: tuple[tuple[int, int, int], ...], features: int) -> None:
        """`layers`: (channels, kernel, stride) of each convolution."""
        super().__init__()
        before, height, width, self.last = require_image_layout(shape)
        made = []
        for channels, kernel, stride in layers:
            made.append(nn.Conv2d(before, channels, kernel, stride))
            height, width, before = (height - kernel) // stride + 1, (width - kernel) // stride + 1, channels
        self.layers = nn.ModuleList(made)
        self.fc = nn.Linear(before * height * width, features)
        self.out_features = features
        self.register_parameter("background", None)

    def forward(self, x: Tensor) -> Tensor:
        """Features of a batch of images."""
        centring = self.centre, self.background, self.exact_mean
        for i, layer in enumerate(self.layers):
            x = torch.relu_(_convolve(layer, x) if i else _enter(layer, x, self.last, *centring))
        return torch.relu(self.fc(x.flatten(1)))


class Residual(nn.Module):
    """IMPALA's deep network: three sections of a convolution, a max-pool and two residual blocks (fig. 3)."""

    centre = True
    background: nn.Parameter | None

    def __init__(self, shape: tuple[int, ...], depths: tuple[int, ...] = (16, 32, 32), features: int = 256) -> None:
        super().__init__()
        before, height, width, self.last = require_image_layout(shape)
        entries: list[nn.Module] = []
        blocks: list[nn.Module] = []
        for depth in depths:
            entries.append(nn.Conv2d(before, depth, 3, padding=1))
            blocks.extend(nn.Conv2d(depth, depth, 3, padding=1) for _ in range(4))
            height, width, before = -(-height // 2), -(-width // 2), depth
        self.entries, self.blocks = nn.ModuleList(entries), nn.ModuleList(blocks)
        self.fc = nn.Linear(before * height * width, features)
        self.out_features = features
        self.register_parameter("background", None)

    def forward(self, x: Tensor) -> Tensor:
        """Features of a batch of images."""
        for i, entry in enumerate(self.entries):
            x = _convolve(entry, x) if i else _enter(entry, x, self.last, self.centre, self.background)
            x = F.max_pool2d(x, 3, 2, padding=1)
            for first, second in zip(
                self.blocks[4 * i : 4 * i + 4 : 2], self.blocks[4 * i + 1 : 4 * i + 4 : 2], strict=True
            ):
                x = _convolve(second, torch.relu_(_convolve(first, torch.relu(x)))).add_(x)
        return torch.relu(self.fc(torch.relu(x).flatten(1)))


class Small(nn.Module):
    """A torso for small grid images: two 3 x 3 convolutions, then a linear layer.

    With `codes`, bytes are categories rather than brightness, and each bit becomes a channel.
    """

    BITS = 8  # of a code: all, as a large one may appear only late in training

    def __init__(self, shape: tuple[int, ...], codes: bool = False, features: int = 128) -> None:
        super().__init__()
        known = find_small_image_layout(shape)
        if known is None:
            raise ConfigError(
                f"net.torso: this one is for images of {MIN_IMAGE_SIDE} to {MIN_CNN_SIDE - 1} pixels "
                f"a side, observations are "
                f"{shape}; use --net.torso auto"
            )
        before, height, width, self.last = known
        self.codes = codes
        first = before * self.BITS if codes else before
        self.layers = nn.ModuleList((nn.Conv2d(first, 16, 3), nn.Conv2d(16, 32, 3)))
        self.fc = nn.Linear(32 * (height - 4) * (width - 4), features)
        self.out_features = features

    def forward(self, x: Tensor) -> Tensor:
        """Features of a batch of images."""
        if not self.last:
            x = x.permute(0, 2, 3, 1)
        if self.codes:
            # ONNX lacks bitwise operators in older opsets.
            places = move(torch.tensor([2.0**bit for bit in range(self.BITS)]), x.device)
            shifted = (x.to(torch.uint8).float().unsqueeze(-1) / places).floor()
            x = (shifted - 2 * (shifted / 2).floor()).flatten(-2)
        elif x.dtype == torch.uint8:
            x = x.float() / 255.0
        x = x.permute(0, 3, 1, 2)  # channels last in memory
        for layer in self.layers:
            x = torch.relu(layer(x))
        return torch.relu(self.fc(x.flatten(1)))


class Board(nn.Module):
    """A torso for board games: a shared layer over each 4 x 4 window, then a layer over all windows."""

    SIDE = 4  # of a window

    def __init__(self, shape: tuple[int, ...], filters: int = 64, features: int = 128) -> None:
        super().__init__()
        if len(shape) != 3 or min(shape[1:]) < self.SIDE:
            raise ConfigError(
                f"net.torso: board is for boards of at least {self.SIDE} x {self.SIDE} cells, observations are "
                f"{tuple(shape)}; use --net.torso mlp"
            )
        planes, height, width = shape
        windows = (height - self.SIDE + 1) * (width - self.SIDE + 1)
        self.window = nn.Linear(planes * self.SIDE**2, filters)
        self.fc = nn.Linear(windows * filters, features)
        self.out_features = features

    def forward(self, x: Tensor) -> Tensor:
        """Features of a batch of positions."""
        x = x.float() / 255.0 if x.dtype == torch.uint8 else x
        x = x.unfold(2, self.SIDE, 1).unfold(3, self.SIDE, 1).permute(0, 2, 3, 1, 4, 5)  # [N, windows …, planes, 4, 4]
        x = torch.relu(self.window(x.reshape(-1, self.window.in_features)))
        return torch.relu(self.fc(x.reshape(-1, self.fc.in_features)))


IMAGES: dict[str, Callable[[tuple[int, ...]], nn.Module]] = {
    **{name: partial(Convolutions, layers=layers, features=n) for name, (layers, n) in CONVOLUTIONS.items()},
    # Espeholt et al. 2018, fig. 3, right
    "impala": Residual,
}
CNNS: dict[str, Callable[[tuple[int, ...]], nn.Module]] = {
    **IMAGES,
    "small": Small,
    "codes": partial(Small, codes=True),
    "board": Board,
}
__all__ = ["CNNS", "IMAGES", "MLP", "NAMES", "OURS", "Convolutions", "Joined", "Residual"]
NAMES = ("auto", "mlp", *CNNS)


class Joined(nn.Module):
    """A torso for mixed observations: a CNN for each image and an MLP for the vectors, concatenated.

    They come as rows of bytes (`envs.spaces.Parts`), or as rows of floats in the same order, bytes as whole numbers.
    """

    standardized = False  # rows are floats, and images are no whole numbers

    def __init__(self, parts: Parts, name: str, hidden: tuple[int, ...], activation: str) -> None:
        """`name`: the convolutions, of `CNNS`."""
        super().__init__()
        self.parts = parts
        names = [choose_default_torso(shape) if name == "auto" else name for shape in parts.pictures]
        self.pictures = nn.ModuleList(CNNS[n](shape) for n, shape in zip(names, parts.pictures, strict=True))
        self.numbers = MLP((parts.numbers,), hidden, activation) if parts.numbers else None
        each: list[Any] = [*self.pictures, *([self.numbers] if self.numbers is not None else [])]
        self.out_features = sum(torso.out_features for torso in each)

    def forward(self, x: Tensor) -> Tensor:
        """Features of a batch of observations."""
        features = [torso(seen) for torso, seen in zip(self.pictures, self.cut(x), strict=True)]
        if self.numbers is not None:
            raw = x.dtype == torch.uint8
            numbers = x[:, : self.parts.numbers * (4 if raw else 1)]
            features.append(self.numbers(numbers.view(torch.float32) if raw else numbers))
        return torch.cat(features, -1)

    def cut(self, x: Tensor) -> list[Tensor]:
        """The images in a batch of observations."""
        at, images = self.parts.numbers * (4 if x.dtype == torch.uint8 else 1), []
        for shape in self.parts.pictures:
            size = math.prod(shape)
            image = x[:, at : at + size].reshape(-1, *shape)
            images.append(image if self.standardized else image.to(torch.uint8))
            at += size
        return images


OURS = (MLP, Convolutions, Residual, Small, Board, Joined)


def keep_background(torso: nn.Module, shape: tuple[int, ...]) -> None:
    """Add a background image to a torso's convolutions; it is black until `remember_background`.

    The background is a parameter without a gradient, so that it is stored with the weights.
    """
    if isinstance(torso, Convolutions | Residual):
        torso.background = nn.Parameter(torch.zeros(require_image_layout(shape)[:3]), requires_grad=False)


def remember_background(network: nn.Module, seen: Tensor) -> None:
    """Make the mean of observations `[N, *shape]` the background of all convolutions in a network that keep one."""
    joined = [m for m in network.modules() if isinstance(m, Joined)]
    apart = [(torso, x) for m in joined for torso, x in zip(m.pictures, m.cut(seen), strict=True)]
    inside = {id(torso) for torso, _ in apart}
    for torso, x in [*apart, *((m, seen) for m in network.modules() if id(m) not in inside)]:
        if isinstance(torso, Convolutions | Residual) and torso.background is not None:
            mean = (x.permute(0, 3, 1, 2) if torso.last else x).double().mean(0)
            # of bytes whole numbers, so that bfloat16 holds the differences exactly
            torso.background.copy_(mean.round() if x.dtype == torch.uint8 else mean)


def _enter(
    layer: nn.Module, x: Tensor, last: bool, centre: bool, background: Tensor | None, exact_mean: bool = False
) -> Tensor:
    """The first convolution of raw images, scaled to [0, 1], minus the background and each channel's mean.

    The mean is over every fourth pixel and line, and is rounded for bytes, so that bfloat16 holds the differences
    exactly. Without padding its effect is subtracted from the output, which is smaller.
    """
    conv = cast(nn.Conv2d, layer)
    if last:
        x = x.permute(0, 3, 1, 2)
    scale, dtype = 1.0 / 255.0 if x.dtype == torch.uint8 else 1.0, conv.weight.dtype
    mean = x[:, :, ::4, ::4].to(dtype).mean((2, 3)) if centre else None
    if mean is not None and background is not None:
        sampled = background[:, ::4, ::4]
        if exact_mean:
            mean = (x[:, :, ::4, ::4].to(dtype) - sampled).sum((2, 3)) / sampled[0].numel()
        else:
            mean = mean - sampled.mean((1, 2))
    if mean is not None and x.dtype == torch.uint8:
        mean = mean.round()
    copied = x.dtype != dtype
    x = _to_channels_last(x).to(dtype)  # turned as bytes: a quarter of the work
    if background is not None:
        ground = background[None].contiguous(memory_format=torch.channels_last)  # else it takes ten times as long
        x = x.sub_(ground) if copied else x - ground
    if mean is None:
        return _convolve(layer, x, scale)
    half = x.device.type in ("cpu", "cuda") and torch.is_autocast_enabled(x.device.type)
    if any(conv.padding) or half:  # which would lose the difference
        return _convolve(layer, x - mean[:, :, None, None], scale)
    share = mean @ conv.weight.sum((2, 3)).T * scale
    return _convolve(layer, x, scale) - share[:, :, None, None]


def _is_host_byte_tensor(x: Tensor) -> bool:
    """Whether these are bytes that NumPy may work on: in this process's memory, with no graph being taken down."""
    traced = torch.compiler.is_compiling() or torch.jit.is_tracing()
    return not traced and type(x) is Tensor and x.dtype == torch.uint8 and x.is_cpu


def _to_channels_last(x: Tensor) -> Tensor:
    """Images `[N, C, H, W]` with each pixel's channels side by side in memory; NumPy takes half of torch's time."""
    if not _is_host_byte_tensor(x) or x.is_contiguous(memory_format=torch.channels_last):
        return x.contiguous(memory_format=torch.channels_last)
    return torch.from_numpy(np.stack(list(x.numpy().swapaxes(0, 1)), -1)).permute(0, 3, 1, 2)


def _convolve(layer: nn.Module, x: Tensor, scale: float = 1.0) -> Tensor:
    """`layer(scale * x)` of a convolution, by scaling its weights.

    The parameter itself stays as it is, a view of the flat vector: a copy of its few numbers is turned at each call.
    """
    conv = cast(nn.Conv2d, layer)
    weight = conv.weight if scale == 1.0 else conv.weight * scale
    weight = weight.contiguous(memory_format=torch.channels_last)
    return F.conv2d(x, weight, conv.bias, conv.stride, conv.padding)
