"""Hindsight experience replay (HER) as a transform of batches: which transitions are sampled, and their new goals."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np

from slipstream.experience.replay_buffer.transforms import Selection, Transform
from slipstream.rollout import Array, Batch
from slipstream.training.features.hindsight.relabelling import MAX_RESAMPLES, Hindsight


@dataclass
class HindsightSampling(Transform):
    """`moved` and `filtered` are the options of `replay` with these names."""

    hindsight: Hindsight
    moved: bool
    filtered: bool

    def on_insert(self, actor: int, start: int, stop: int) -> None:
        """See `Transform.on_insert`."""
        self.hindsight.index_rows(actor, start, stop)

    def select(self, selection: Selection) -> None:
        """See `Transform.select`."""
        cells, heads, rng = selection.cells, selection.heads, selection.rng

        def resample(at: Array) -> None:
            selection.resample(at)
            self._prefer_moved(selection, at)

        self._prefer_moved(selection, np.arange(len(cells)))
        self.hindsight.balance(cells, heads, rng)
        self.goals = self.hindsight.filter(cells, heads, rng, resample) if self.filtered else None

    def apply(self, batch: Batch, selection: Selection) -> None:
        """See `Transform.apply`."""
        if self.goals is None:
            self.hindsight.relabel(batch, selection.cells, selection.heads, selection.rng)
        else:
            self.hindsight.give(batch, *self.goals, selection.cells)

    def _prefer_moved(self, selection: Selection, at: Array) -> None:
        """Resample, a few times, the transitions of episodes whose achieved goal ends where it started."""
        for _ in range(MAX_RESAMPLES if self.moved else 0):
            at = at[self.hindsight.find_unmoved(selection.cells[at], selection.heads)]
            if not len(at):
                return
            selection.resample(at)
