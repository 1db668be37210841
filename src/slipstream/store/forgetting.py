"""Running statistics that forget, and the change of the weights that keeps the network's outputs as they were.

This is Pop-Art (van Hasselt et al. 2016, arXiv 1602.07714), for the inputs as well as for the value. When an input
changes from (x - m) s to (x - m') s', a layer that reads it gets w' = w s / s' and b' = b + w s (m' - m). When the
factor of the rewards changes from c to c', the value's last layer is multiplied by c' / c.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from slipstream.config.values import Json
from slipstream.store.running_stats import (
    Vector,
    compute_invariant_mean_and_scale,
    compute_invariant_reward_scale,
    merge,
)


class Reader(NamedTuple):
    """A linear layer `[outputs, inputs]` whose first `features` inputs are the normalized features from `first` on."""

    weight: int
    bias: int
    outputs: int
    inputs: int
    first: int
    features: int


@dataclass(frozen=True)
class Forgetting:
    """The horizon of the statistics, and the places of the weights that follow them.

    Attributes:
        horizon: the largest count that the statistics have when further samples are merged into them.
        observations, returns: the sizes of their statistics. The rest of a slot's moments are plain sums.
        readers: all layers that read normalized features. Without any, the observations' statistics do not forget.
        value: the bounds of the weights and of the bias of the value's last layer.
    """

    horizon: int
    observations: int
    returns: int
    readers: tuple[Reader, ...]
    value: tuple[tuple[int, int], ...]

    @staticmethod
    def from_dict(fields: Json) -> Forgetting:
        """Rebuild it from `dataclasses.asdict` after JSON."""
        readers = tuple(Reader(*layer) for layer in fields["readers"])
        value = tuple((first, end) for first, end in fields["value"])
        return Forgetting(fields["horizon"], fields["observations"], fields["returns"], readers, value)

    def merge(self, moments: Vector, new: Vector, weights: NDArray[np.float32]) -> None:
        """Merge new moments, with less weight for the old samples, and adapt the weights in place."""
        middle = self.observations
        if self.readers:
            self._merge_observations(moments[:middle], new[:middle], weights)
        elif middle:
            merge(moments[:middle], new[:middle])
        end = middle + self.returns
        if self.returns:
            self._merge_returns(moments[middle:end], new[middle:end], weights)
        moments[end:] += new[end:]

    def _merge_observations(self, moments: Vector, new: Vector, weights: NDArray[np.float32]) -> None:
        is_first = not moments[0]
        old_mean, old_scale = compute_invariant_mean_and_scale(moments)
        self._merge_recent(moments, new)
        if is_first or not new[0]:
            return
        mean, scale = compute_invariant_mean_and_scale(moments)
        ratios = np.divide(old_scale, scale, out=np.ones_like(scale), where=old_scale * scale > 0)
        shifts = old_scale * (mean - old_mean)
        for layer in self.readers:
            features = slice(layer.first, layer.first + layer.features)
            matrix = weights[layer.weight : layer.weight + layer.outputs * layer.inputs].reshape(layer.outputs, -1)
            columns = matrix[:, : layer.features]
            # A matrix product would have other bits on another CPU.
            weights[layer.bias : layer.bias + layer.outputs] += (columns * shifts[features]).cumsum(1)[:, -1]
            columns *= ratios[features]

    def _merge_returns(self, moments: Vector, new: Vector, weights: NDArray[np.float32]) -> None:
        old_scale = compute_invariant_reward_scale(moments)
        self._merge_recent(moments, new)
        scale = compute_invariant_reward_scale(moments)
        if not (old_scale and scale):
            return
        for first, end in self.value:
            weights[first:end] *= np.float32(scale / old_scale)

    def _merge_recent(self, moments: Vector, new: Vector) -> None:
        """Merge samples. A feature that is constant in them keeps its variance, or a rare event would dwarf it."""
        if not new[0]:
            return
        squares = moments[1 + len(moments) // 2 :]
        variances = squares / max(moments[0], 1)
        if moments[0] > self.horizon:
            moments[0] = self.horizon
            squares[:] = variances * self.horizon
        merge(moments, new)
        is_constant = compute_invariant_mean_and_scale(new)[1] == 0
        np.maximum(squares, variances * moments[0], out=squares, where=is_constant)
