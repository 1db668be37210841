"""The coordinates of a search: the weights that are in use, for standardized inputs."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field

import numpy as np

from slipstream.nets.small.blocks import Block, Blocks
from slipstream.rollout import Array

MIN_SCALE_FRACTION = 0.02  # of the previous scale; an input that the incumbent holds still may matter again
MAX_WHITENED_INPUTS = 64  # their covariances travel with an episode's result
MIN_VARIANCE = 0.01  # of a combination of standardized inputs; whitening amplifies it at most tenfold


def count_moment_rows(inputs: int) -> int:
    """Count the rows of `Episode.moments`: the mean, the variance, and for few inputs their covariances."""
    return 2 + inputs * (inputs <= MAX_WHITENED_INPUTS)


@dataclass
class Space:
    """With `units` tanh units, and inputs (z - `centre`) / `scale`, times `whitening` unless that is empty.

    Whitening matters where a good policy reads a small difference of large inputs, such as a control error. A policy's
    own weights are for z itself.
    """

    units: int
    centre: Array
    scale: Array
    whitening: Array = field(default_factory=lambda: np.zeros((0, 0)))

    def _list_blocks(self, blocks: Blocks) -> Iterator[tuple[Block, slice]]:
        first = 0
        for block in blocks.each:
            yield block, slice(first, first + block.inputs)
            first += block.inputs

    def measure(self, blocks: Blocks, moments: Array) -> None:
        """Take the units from `Episode.moments` of some episodes, such that one divergence does not decide."""
        moments = np.nan_to_num(moments, posinf=0, neginf=0)
        self.centre = np.median(moments[:, 0], 0)
        offsets = moments[:, 0] - self.centre
        self.scale = _choose_scale(moments[:, 1] + offsets**2, self.centre, self.scale)
        if moments.shape[1] == 2:
            return
        products = (moments[:, 2:] + offsets[:, :, None] * offsets[:, None]) / np.outer(self.scale, self.scale)
        sizes = np.maximum(np.trace(products, axis1=1, axis2=2), 1e-12)
        correlations = np.average(products, 0, np.minimum(1, np.median(sizes) / sizes))
        self.whitening = np.zeros_like(correlations)
        for _, own in self._list_blocks(blocks):
            variances, axes = np.linalg.eigh(correlations[own, own])
            self.whitening[own, own] = axes / np.sqrt(np.maximum(variances, MIN_VARIANCE)) @ axes.T

    def decode(self, blocks: Blocks, points: Array) -> Array:
        """Convert points `[N, n]` to weights `[N, size]`."""
        weights = np.zeros((len(points), blocks.size), np.float32)
        for block, own in self._list_blocks(blocks):
            used = block.outputs + self.units
            ends = np.cumsum([used * block.inputs, used, block.outputs * self.units])
            slopes, offsets, outer, points = np.split(points, ends, 1)
            slopes = slopes.reshape(len(weights), used, block.inputs)
            if self.whitening.size:
                slopes = slopes @ self.whitening[own, own]
            slopes = slopes / self.scale[own]
            first, bias, second = block.view_weights(weights)
            first[:, :used] = slopes
            bias[:, :used] = offsets - slopes @ self.centre[own]
            second[..., : self.units] = outer.reshape(len(weights), block.outputs, self.units)
        return weights

    def encode(self, blocks: Blocks, weights: Array, rng: np.random.Generator) -> Array:
        """Convert one policy's weights to a point. A unit without weights gets random inputs, and still no effect."""
        parts = []
        for block, own in self._list_blocks(blocks):
            used = block.outputs + self.units
            first, bias, second = block.view_weights(weights.astype(np.float64))
            slopes = first[:used] * self.scale[own]
            if self.whitening.size:
                slopes = np.linalg.solve(self.whitening[own, own], slopes.T).T
            offsets = bias[:used] + first[:used] @ self.centre[own]
            for unit in np.flatnonzero(~second[:, : self.units].any(0)):
                slopes[block.outputs + unit] = rng.standard_normal(block.inputs) / np.sqrt(block.inputs)
            parts += [slopes, offsets, second[:, : self.units]]
        return np.concatenate(parts, None)


def _choose_scale(squares: Array, centre: Array, previous: Array) -> Array:
    """Choose each input's scale from its mean square in each episode. A `previous` scale is 0 where there is none."""
    usual = np.sqrt(np.median(squares, 0))
    rounding = 1e-6 * np.abs(centre)
    scale = np.where(usual > rounding, usual, np.sqrt(squares.mean(0)))
    fallback = np.where(previous > 0, previous, np.maximum(np.abs(centre), 1))
    return np.where(scale > rounding, np.maximum(scale, MIN_SCALE_FRACTION * previous), fallback)
