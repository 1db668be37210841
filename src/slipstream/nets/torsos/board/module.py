"""The torso for board games in torch."""

from __future__ import annotations

import torch
from torch import Tensor, nn

from slipstream.nets.torsos.board.sizes import (
    FEATURES,
    FILTERS,
    SIDE,
    count_window_inputs,
    count_windows,
    has_planes_last,
)
from slipstream.nets.torsos.module import TorsoModule
from slipstream.twins import compiled_twin


class Board(TorsoModule):
    """A torso for board games: a shared layer over each 4 x 4 window, then a layer over all windows."""

    SIDE = SIDE

    def __init__(self, shape: tuple[int, ...], filters: int = FILTERS, features: int = FEATURES) -> None:
        super().__init__()
        windows = count_windows(shape)
        self.has_planes_last = has_planes_last(shape)
        self.window = nn.Linear(count_window_inputs(shape), filters)
        self.fc = nn.Linear(windows * filters, features)
        self.out_features = features

    @compiled_twin("nets/torsos/board/compiled.py")
    def forward(self, x: Tensor) -> Tensor:
        """Features of a batch of positions."""
        x = x.float() / 255.0 if x.dtype == torch.uint8 else x
        if self.has_planes_last:
            x = x.permute(0, 3, 1, 2)
        x = x.unfold(2, self.SIDE, 1).unfold(3, self.SIDE, 1).permute(0, 2, 3, 1, 4, 5)  # [N, windows …, planes, 4, 4]
        x = torch.relu(self.window(x.reshape(-1, self.window.in_features)))
        return torch.relu(self.fc(x.reshape(-1, self.fc.in_features)))
