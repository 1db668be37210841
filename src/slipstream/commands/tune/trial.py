"""The figures of one short training."""

from __future__ import annotations

import dataclasses
from dataclasses import dataclass

from slipstream.config.values import Json


@dataclass(frozen=True)
class Trial:
    """What a short training did, from when all its workers worked to when it was stopped."""

    workers: int
    copies: int
    steps_per_second: float
    updates_per_second: float
    wait_share: float
    """Fraction of the workers' time spent waiting: for the lock, for the others (`sync`) or for the server."""
    staleness: float
    """Mean over the updates."""
    critical_batch: float
    """Samples of the batch at which a sample is worth half of one in a tiny batch."""
    shares: dict[str, float] = dataclasses.field(default_factory=dict)
    """Every `*_share` of metrics.jsonl and the cores kept busy, mean over the time."""
    bytes_per_second: float = 0.0
    """Of rollouts or gradients, from the workers."""
    parameters: int = 0
    """Of the network."""

    @property
    def samples(self) -> float:
        """Environment steps an update is made of."""
        return self.steps_per_second / self.updates_per_second if self.updates_per_second else 0.0

    @property
    def progress(self) -> float:
        """The proxy for time to target: steps/s, each worth 1 / (1 + batch / critical batch).

        This is the large-batch model of McCandlish et al. 2018 (arXiv 1812.06162), with concurrent gradients counted as
        one batch: samples x (1 + staleness). So `lock` scores no higher than `sync` at equal steps/s, which is
        conservative for asynchronous rules.
        """
        return self.steps_per_second / (1 + self.samples * (1 + self.staleness) / self.critical_batch)

    def to_dict(self) -> Json:
        """Plain values, the derived ones included."""
        return {**dataclasses.asdict(self), "samples_per_update": self.samples, "progress_per_second": self.progress}
