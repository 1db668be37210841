"""The result of an evaluation."""

from __future__ import annotations

import json
import math
import os
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path

import numpy as np

from slipstream.config.values import Json
from slipstream.store import checkpoint
from slipstream.training.evaluation.episodes import PlayedEpisode
from slipstream.training.evaluation.intervals import Comparison
from slipstream.training.evaluation.traces import Curves, keep_curves
from slipstream.watch.iqm import bootstrap, compute_iqm


@dataclass(frozen=True)
class Evaluation:
    """The undiscounted returns of whole episodes.

    Attributes:
        mean: the mean return; `std`, `minimum` and `maximum` describe its spread.
        returns: the return of each episode; `episodes` is their number, and `length` their mean length.
        run: the evaluated run; `checkpoint` and `steps` identify its policy.
        deterministic: the actions were deterministic, not sampled.
        iqm: interquartile mean; `iqm_low`, `iqm_high` its 95 % bootstrap interval.
        agents: multi-agent: each agent's mean return; `returns` are their sums, in games the first player's.
        cut: episodes truncated at the step limit, which count with their return so far.
        success_rate: the fraction of episodes with `is_success` in `info`; None if the environment has no such key.
        baselines: if asked for, each one's `mean` return, and the policy's `difference` from it, with the interval
            `low` to `high`. Traffic has delay, speed, collisions and so on instead.
        loops: episodes that did not terminate, and in which most observations repeated earlier ones.
        warning: says so if the deterministic policy is far below the sampled one of training; else empty.
        infos: the last `info` of each episode, as JSON holds it, in the order of `returns`; empty for one that was cut.
        info_ranges: the `min`, `mean` and `max` of each number in `info`, over all steps.
        against: the paired comparison, if one was asked for; `against_info_ranges` are the other side's.
        curves: the first episode of each side, by column, as the report plots it.
    """

    run: str
    checkpoint: str
    steps: int
    episodes: int
    mean: float
    std: float
    iqm: float
    iqm_low: float
    iqm_high: float
    minimum: float
    maximum: float
    length: float
    deterministic: bool
    cut: int
    returns: list[float]
    agents: dict[str, float]
    success_rate: float | None = None
    baselines: dict[str, dict[str, float]] = field(default_factory=dict)
    loops: int = 0
    warning: str = ""
    infos: list[Json] = field(default_factory=list, repr=False)
    info_ranges: dict[str, dict[str, float]] = field(default_factory=dict)
    against: Comparison | None = None
    against_info_ranges: dict[str, dict[str, float]] = field(default_factory=dict)
    curves: dict[str, Curves] = field(default_factory=dict, repr=False, compare=False)

    def to_dict(self) -> Json:
        """Return the fields as a JSON-compatible dict, without the curves."""
        return {name: value for name, value in asdict(replace(self, curves={})).items() if name != "curves"}


def summarize_episodes(
    episodes: Sequence[PlayedEpisode], run: str, name: str, steps: int, deterministic: bool
) -> Evaluation:
    """Compute the figures of a player's episodes; `name` is that of the checkpoint, and empty for a controller."""
    returns = np.array([episode.total for episode in episodes], np.float64)
    successes = [episode.success for episode in episodes if not math.isnan(episode.success)]
    agents = dict.fromkeys(agent for episode in episodes for agent in episode.agents)
    low, high = bootstrap(returns)
    return Evaluation(
        run=run,
        checkpoint=name,
        steps=steps,
        episodes=len(returns),
        mean=float(returns.mean()),
        std=float(returns.std()),
        iqm=float(compute_iqm(returns)),
        iqm_low=float(low),
        iqm_high=float(high),
        minimum=float(returns.min()),
        maximum=float(returns.max()),
        length=float(np.mean([episode.length for episode in episodes])),
        deterministic=deterministic,
        cut=sum(episode.cut for episode in episodes),
        returns=returns.tolist(),
        agents={agent: float(np.mean([e.agents[agent] for e in episodes if agent in e.agents])) for agent in agents},
        success_rate=float(np.mean(successes)) if successes else None,
        loops=sum(episode.looped for episode in episodes) if deterministic else 0,
        infos=[episode.last_info for episode in episodes],
        info_ranges=summarize_info(episodes),
    )


def summarize_info(episodes: Sequence[PlayedEpisode]) -> dict[str, dict[str, float]]:
    """Compute the minimum, mean and maximum of each number in `info`, over all steps."""
    summary = {}
    for name in dict.fromkeys(name for episode in episodes for name in episode.ranges):
        lows, highs, sums, counts = zip(*(e.ranges[name] for e in episodes if name in e.ranges), strict=True)
        summary[name] = {"min": float(min(lows)), "mean": sum(sums) / sum(counts), "max": float(max(highs))}
    return summary


def keep_evaluation(run: str | os.PathLike[str], evaluation: Evaluation) -> None:
    """Leave an evaluation in the run's directory, where its report finds it; on a full disk the one before stays."""
    if (directory := checkpoint.find_run_directory(Path(run))).is_dir():  # a policy file and a controller have none
        keep_curves(directory, evaluation.curves)
        with suppress(OSError):
            checkpoint.write_file(directory / "evaluation.json", json.dumps(evaluation.to_dict(), indent=1).encode())
