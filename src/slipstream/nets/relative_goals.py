"""The way from what is reached to what is wanted, as an input of the network.

Rewards hang on a small difference of two large inputs. A first layer could form it, but is slow to learn that.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import numpy as np
import torch
from torch import Tensor

from slipstream.rollout import Array

GAIN = 2.0  # with hindsight most ways are shorter than goals lie apart


@dataclass(frozen=True)
class RelativeGoals:
    """Puts the way in the place of what is reached; nothing is lost, as what is wanted stays."""

    reached: slice
    wanted: slice

    def of_tensor(self, x: Tensor) -> Tensor:
        """Inputs for observations `[N, width]`."""
        return torch.cat(self._columns(x), 1)

    def of_array(self, x: Array) -> Array:
        """The same in NumPy."""
        return np.concatenate(self._columns(x), 1)

    def _columns(self, x: Any) -> list[Any]:
        way = GAIN * (x[:, self.wanted] - x[:, self.reached])
        return [x[:, : self.reached.start], way, x[:, self.reached.stop :]]
