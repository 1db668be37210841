"""A worker's contribution: a gradient with its metadata, and its accounting."""

from __future__ import annotations

import struct
from dataclasses import dataclass, field
from typing import Any, ClassVar, Self

import numpy as np
from numpy.typing import NDArray

from slipstream.rollout import Source
from slipstream.store.counters import STALENESS_BINS, Counter
from slipstream.store.layout import Stage
from slipstream.twins import compiled_twin

NO_SUMS = np.zeros(0)


@dataclass
class Contribution:
    """One gradient of a worker, with its metadata.

    Attributes:
        gradient: float32 `[N]`, clipped unless the optimizer clips the mean; meaningless unless `finite`.
        finite: False where NaN or Inf was met; then it counts steps but changes no weight.
        samples: valid rows of the rollout = environment steps; the weight of the gradient in a mean.
        tick: transaction whose weights it was computed from.
        version: the version of those weights.
        worker: index of the worker.
        incarnation: the number of that worker's earlier starts.
        rollout: number of the rollout in its incarnation.
        moments: normalizer statistics of the rollout; none where it was counted before, or there are no such.
        loss: the loss, by which, with `norm`, a replay detects a difference at once.
        norm: the gradient's norm before clipping.
        weight: rows the gradient is the mean of, if those are not `samples`.
        read: the weights it was computed from, where the rule asks for them.
        payload: the gradient as it is sent, where it is compressed.
        taken: the actors and numbers of the rollouts that a learner consumes with it.
        fingerprint: the checksum of a rollout that was collected for this gradient, for the recording.
        sources: the rollouts that a learner used for this gradient, in their order, for the recording.
        stage: the worker's next stage, if workers learn from a joint batch.
        sums: statistics that are added to those of the round's other workers, with `Stage.EXCHANGE`; at the end
            of a batch, those of `StepSize`.
        direction: Muon's for this gradient, where the worker has found it before it takes the lock.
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
    stage: int = Stage.COLLECT
    sums: NDArray[np.float64] = field(default_factory=lambda: NO_SUMS)
    direction: NDArray[np.float32] | None = None

    HEAD: ClassVar[struct.Struct] = struct.Struct("<9q2d")
    """How its numbers travel between processes; arrays lie beside them."""
    ROWS: ClassVar[int] = 2  # the place of `rows` among them

    def pack(self, memory: Any, at: int, sums_at: int = 0) -> None:
        """Write its numbers at byte `at`, and its sums at `sums_at`."""
        if len(self.sums):
            np.frombuffer(memory, np.float64, len(self.sums), sums_at)[:] = self.sums
        flags = self.finite | (len(self.moments) > 0) << 1 | self.stage << 2 | len(self.sums) << 4
        self.HEAD.pack_into(
            memory,
            at,
            flags,
            self.samples,
            self.rows,
            self.tick,
            self.version,
            self.worker,
            self.incarnation,
            self.rollout,
            self.fingerprint,
            self.loss,
            self.norm,
        )

    @classmethod
    def unpack(
        cls,
        memory: Any,
        at: int,
        gradient: NDArray[np.float32],
        moments: NDArray[np.float64],
        read: NDArray[np.float32] | None = None,
        sums_at: int = 0,
    ) -> Self:
        """Read a contribution that `pack` wrote, with its arrays; `moments` is used only if it had any."""
        flags, samples, rows, tick, version, worker, incarnation, rollout, fingerprint, loss, norm = (
            cls.HEAD.unpack_from(memory, at)
        )
        return cls(
            gradient=gradient,
            finite=bool(flags & 1),
            samples=samples,
            tick=tick,
            version=version,
            worker=worker,
            incarnation=incarnation,
            rollout=rollout,
            moments=moments if flags & 2 else moments[:0],
            loss=loss,
            norm=norm,
            weight=rows,
            read=read,
            fingerprint=fingerprint,
            stage=flags >> 2 & 3,
            sums=np.frombuffer(memory, np.float64, flags >> 4, sums_at) if flags >> 4 else NO_SUMS,
        )

    @property
    def rows(self) -> int:
        """Weight of the gradient in a mean."""
        return self.samples if self.weight < 0 else self.weight


@compiled_twin("workers/updates/bursts.py")
def count(row: Any, contribution: Contribution, staleness: int) -> None:
    """Book one push in its worker's row."""
    row[Counter.STEPS] += contribution.samples
    if not (contribution.finite and contribution.rows):
        return
    row[Counter.BYTES_UP] += contribution.gradient.nbytes
    row[Counter.UPDATES] += 1
    row[Counter.STALENESS] += staleness
    row[Counter.STALENESS_MAX] = max(row[Counter.STALENESS_MAX], staleness)
    row[Counter.HISTOGRAM + min(staleness, STALENESS_BINS - 1)] += 1
