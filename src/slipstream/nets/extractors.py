"""A torso made of a feature extractor in Stable-Baselines3's convention, followed by an MLP."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import Any

import numpy as np
import torch
from gymnasium import spaces
from torch import Tensor, nn

from slipstream.nets.activations import IN_TORCH


class BaseFeaturesExtractor(nn.Module):
    """Maps observations of `observation_space` to `[N, features_dim]`."""

    def __init__(self, observation_space: spaces.Space[Any], features_dim: int = 0) -> None:
        super().__init__()
        self._observation_space, self._features_dim = observation_space, features_dim

    @property
    def features_dim(self) -> int:
        """The number of features."""
        return self._features_dim


def _is_channels_last(space: spaces.Space[Any]) -> bool:
    """Whether a space is of byte images whose smallest axis is not the first."""
    image = isinstance(space, spaces.Box) and space.dtype == np.uint8 and len(space.shape) == 3
    return image and bool(np.argmin(space.shape or ()))


def _as_extracted(space: spaces.Space[Any]) -> spaces.Space[Any]:
    """The space that an extractor is told: images have their channels first."""
    if isinstance(space, spaces.Dict):
        return spaces.Dict([(key, _as_extracted(part)) for key, part in space.spaces.items()])
    if _is_channels_last(space):
        height, width, channels = space.shape or ()
        return spaces.Box(0, 255, (channels, height, width), np.uint8)
    return space


class ExtractorTorso(nn.Module):
    """Gives the extractor floats: images in [0, 1] with channels first, discrete values one-hot, a Dict as a dict."""

    def __init__(
        self,
        shape: tuple[int, ...],
        *,
        space: spaces.Space[Any],
        extractor: Callable[..., Any],
        hidden: Sequence[int],
        activation: str,
        orthogonal: bool,
        raw: Callable[[spaces.Space[Any]], bool] = lambda _: False,
    ) -> None:
        """`extractor(space)` makes a module with `features_dim`; `orthogonal` initializes all but frozen layers.

        `activation` may name a class of torch.nn. `raw` says which spaces of bytes keep their range of 0 to 255.
        """
        super().__init__()
        self.space, self.extractor = space, extractor(_as_extracted(space))
        self.activation = IN_TORCH.get(activation) or getattr(nn.modules.activation, activation)()
        self.factors = [
            255 if raw(part) else 1 for part in (space.values() if isinstance(space, spaces.Dict) else [space])
        ]
        widths = [self.extractor.features_dim, *hidden]
        self.layers, self.out_features = nn.ModuleList(nn.Linear(*pair) for pair in pairwise(widths)), widths[-1]
        if not orthogonal:
            return
        for module in self.modules():
            if isinstance(module, nn.Linear | nn.Conv2d) and module.weight.requires_grad:
                nn.init.orthogonal_(module.weight, math.sqrt(2))
                if module.bias is not None and module.bias.requires_grad:
                    nn.init.zeros_(module.bias)

    def forward(self, x: Tensor) -> Tensor:
        """Features of a batch of encoded observations."""
        x = x.float() / 255.0 if x.dtype == torch.uint8 else x
        if isinstance(self.space, spaces.Dict):
            parts = torch.split(x, [spaces.flatdim(part) for part in self.space.values()], 1)
            parts = tuple(part * factor for part, factor in zip(parts, self.factors, strict=True))
            x = self.extractor(
                {key: _to_channels_first(part, self.space[key]) for key, part in zip(self.space, parts, strict=True)}
            )
        else:
            x = self.extractor(_to_channels_first(x if self.factors == [1] else x * 255, self.space))
        for layer in self.layers:
            x = self.activation(layer(x))
        return x


def _to_channels_first(x: Tensor, space: spaces.Space[Any]) -> Tensor:
    x = x.reshape(-1, *space.shape) if isinstance(space, spaces.Box) else x
    return x.permute(0, 3, 1, 2) if _is_channels_last(space) else x
