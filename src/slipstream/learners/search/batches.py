"""Batches of episodes that the search asks for, and their results."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import IntEnum

import numpy as np

from slipstream.config.run import Run
from slipstream.rollout import Array
from slipstream.verdict.metrics import Metric, MetricValues


class Purpose(IntEnum):
    """Why a batch is played."""

    RANDOM_UNITS = 0  # random actions, for the mean and the scale of the inputs
    UNITS = 1  # the same under the start, or under the last candidates
    CALIBRATION = 2  # of the first step size around a start
    GENERATION = 3
    TEST = 4  # the mean of the search against the incumbent
    AUDIT = 5  # the incumbent on new seeds, by a worker that would be idle
    EXCITATION = 6  # of a plant that is being identified
    EXCITATION_AHEAD = 7  # the same during a fit


PURPOSES = 8  # room for them in a batch's identity
DOUBLING_BATCHES = 12  # see `algo.part_steps`
MISSING = -1e308  # no metric has this value


def limit_episode_steps(run: Run, identity: int) -> int:
    """Return the steps after which the episodes of a batch are cut. An audit is reported, so it plays whole ones."""
    first = vars(run.algo).get("part_steps", 0)  # only an evolution strategy has it
    number, purpose = divmod(identity, PURPOSES)
    if not first or purpose == Purpose.AUDIT:
        return int(run.algo.episode_steps)
    return int(min(run.algo.episode_steps, first << min(number // DOUBLING_BATCHES, 32)))


@dataclass
class EpisodeBatch:
    """Each policy of `weights [policies, size]` plays each of the `seeds`; the last `kept` are of earlier failures."""

    purpose: int
    number: int
    weights: Array
    seeds: Array
    kept: int = 0

    @property
    def identity(self) -> int:
        """One number that no other batch of the run has; it fits into 32 bits."""
        return (self.number * PURPOSES + self.purpose) % 2**32

    @property
    def episodes(self) -> int:
        """The number of its episodes; episode i is that of policy i // len(seeds) on seed i % len(seeds)."""
        return len(self.weights) * len(self.seeds)


@dataclass(frozen=True)
class BatchEpisode:
    """A played episode of a batch.

    Attributes:
        batch: `EpisodeBatch.identity`.
        total: its return; NaN if the environment raised.
        is_cut: it has not ended by itself.
        moments: those of the policy's inputs, if the batch is for the units; see `space.count_moment_rows`. In an
            identification, the rows of its `Recording`.
        metrics: the user's, in their order; `MISSING` where `info` never had the key.
    """

    batch: int
    index: int
    total: float
    length: int
    is_cut: bool = False
    moments: Array | None = None
    metrics: tuple[float, ...] = ()

    def name_metrics(self, metrics: Sequence[Metric]) -> MetricValues:
        """Return its metrics by their names."""
        values = [None if value == MISSING else value for value in self.metrics]
        return {metric.name: value for metric, value in zip(metrics, values, strict=False)}


@dataclass
class News:
    """What a completed batch tells the user: metrics, a line for the log, and episodes of the incumbent."""

    metrics: dict[str, float] = field(default_factory=dict)
    line: str = ""
    episodes: list[BatchEpisode] = field(default_factory=list)


class Results:
    """The episodes of one batch, as they arrive."""

    def __init__(self, batch: EpisodeBatch) -> None:
        self.batch = batch
        self.episodes: dict[int, BatchEpisode] = {}

    @property
    def is_complete(self) -> bool:
        """Whether all have arrived."""
        return len(self.episodes) == self.batch.episodes

    def list_episodes(self) -> list[BatchEpisode]:
        """List the episodes of a complete batch in their order."""
        return [self.episodes[index] for index in range(self.batch.episodes)]

    def list_episodes_of(self, policy: int) -> list[BatchEpisode]:
        """List one policy's episodes."""
        seeds = len(self.batch.seeds)
        return [self.episodes[policy * seeds + index] for index in range(seeds)]

    def get_lengths(self) -> Array:
        """Return the steps `[policies, seeds]`."""
        return np.array([episode.length for episode in self.list_episodes()]).reshape(len(self.batch.weights), -1)

    def get_raw_returns(self) -> Array:
        """Return the returns `[policies, seeds]`."""
        return np.array([episode.total for episode in self.list_episodes()]).reshape(len(self.batch.weights), -1)

    def get_returns(self) -> Array:
        """As `get_raw_returns`; an episode without a finite return counts as clearly the worst."""
        returns = self.get_raw_returns()
        is_finite = np.isfinite(returns)
        if not is_finite.any():
            return np.zeros_like(returns)
        finite = returns[is_finite]
        return np.where(is_finite, returns, finite.min() - max(np.ptp(finite), 1.0))
