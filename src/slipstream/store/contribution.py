"""A worker's contribution: a gradient with its metadata, and its accounting."""

from __future__ import annotations

import struct
from dataclasses import dataclass
from typing import Any, ClassVar, Self

import numpy as np
from numpy.typing import NDArray

from slipstream.rollout import Source
from slipstream.store.counters import STALENESS_BINS, Counter


@dataclass
class Contribution:
    """One gradient of a worker, with its metadata.

    Attributes:
        gradient: float32 `[N]`, clipped; meaningless unless `finite`.
        finite: False where NaN or Inf was met; then it counts steps but changes no weight.
        samples: valid rows of the rollout = environment steps; the weight of the gradient in a mean.
        tick: transaction whose weights it was computed from.
        version: their version.
        worker: index of the worker.
        incarnation: how often that worker had been started before.
        rollout: number of the rollout in its incarnation.
        moments: normalizer statistics of the rollout; none where it was counted before, or there are no such.
        loss: of the rollout; with `norm` it tells a replay at once where it differs.
        norm: of the gradient before clipping.
        weight: rows the gradient is the mean of, if those are not `samples`.
        read: the weights it was computed from, where the rule asks for them.
        payload: the gradient as it is sent, where it is compressed.
        taken: where a learner made it: the actors and numbers of the rollouts that it consumes.
        fingerprint: of the rollout, if it was collected for this gradient; for the record.
        sources: of a learner: the rollouts used for this gradient, in their order; for the record.
    """

    gradient: NDArray[np.float32]
    finite: bool
    samples: int
    tick: int
    version: int
    worker: int
    incarnation: int
    rollout: int
    moments: NDArray[np.float64]
    loss: float = 0.0
    norm: float = 0.0
    weight: int = -1
    read: NDArray[np.float32] | None = None
    payload: NDArray[np.uint8] | None = None
    taken: tuple[tuple[int, int], ...] = ()
    fingerprint: int = 0
    sources: tuple[Source, ...] = ()

    HEAD: ClassVar[struct.Struct] = struct.Struct("<9q2d")
    """How its numbers travel between processes; arrays lie beside them."""

    def pack(self, memory: Any, at: int) -> None:
        """Write its numbers at byte `at`."""
        self.HEAD.pack_into(
            memory, at, self.finite + 2 * (len(self.moments) > 0), self.samples, self.rows, self.tick, self.version,
            self.worker, self.incarnation, self.rollout, self.fingerprint, self.loss, self.norm,
        )  # fmt: skip

    @classmethod
    def unpack(
        cls, memory: Any, at: int, gradient: NDArray[np.float32], moments: NDArray[np.float64],
        read: NDArray[np.float32] | None = None,
    ) -> Self:  # fmt: skip
        """What `pack` wrote, with its arrays; of `moments` only if there were any."""
        finite, samples, rows, tick, version, worker, incarnation, rollout, fingerprint, loss, norm = (
            cls.HEAD.unpack_from(memory, at)
        )
        return cls(
            gradient=gradient,
            finite=bool(finite & 1),
            samples=samples,
            tick=tick,
            version=version,
            worker=worker,
            incarnation=incarnation,
            rollout=rollout,
            moments=moments if finite & 2 else moments[:0],
            loss=loss,
            norm=norm,
            weight=rows,
            read=read,
            fingerprint=fingerprint,
        )

    @property
    def rows(self) -> int:
        """Weight of the gradient in a mean."""
        return self.samples if self.weight < 0 else self.weight


def count(row: Any, contribution: Contribution, staleness: int) -> None:
    """Book one push in its worker's row."""
    row[Counter.STEPS] += contribution.samples
    if not contribution.finite:
        return
    row[Counter.BYTES_UP] += contribution.gradient.nbytes
    row[Counter.UPDATES] += 1
    row[Counter.STALENESS] += staleness
    row[Counter.STALENESS_MAX] = max(row[Counter.STALENESS_MAX], staleness)
    row[Counter.HISTOGRAM + min(staleness, STALENESS_BINS - 1)] += 1
