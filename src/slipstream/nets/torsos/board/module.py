"""The torso for board games in torch."""

from __future__ import annotations

import torch
from torch import Tensor, nn

from slipstream.errors import ConfigError
from slipstream.nets.torsos.module import TorsoModule


class Board(TorsoModule):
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
