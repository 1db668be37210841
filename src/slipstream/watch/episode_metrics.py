"""The user's metrics in the recent episodes of training."""

from __future__ import annotations

import math
from collections import deque
from itertools import islice
from statistics import fmean

import numpy as np

from slipstream.config.metrics import list_constraints, list_metrics
from slipstream.config.run import Run
from slipstream.config.values import METRICS_KEY, Json
from slipstream.errors import nearest
from slipstream.verdict.metrics import METRIC_ERRORS_KEY, explain_metric_error
from slipstream.verdict.statistics.catastrophes import has_catastrophes

PREFIX = "metric_"  # in metrics.jsonl
KEPT_EPISODES = 2_000
EXTREMES = "metric_extremes"  # in a run's summary
LATE_FRACTION = 0.25  # of the recent episodes, whose rare values may still be the final policy's
UNSEEN_EPISODES = 5  # without a key, after which the user is told


class EpisodeMetrics:
    """Reads them from the last `info` of each episode.

    Attributes:
        unseen: the keys that `info` has not had, by their metrics.
        errors: the first of each metric that has failed.
    """

    def __init__(self, run: Run) -> None:
        self.metrics = list_metrics(run)
        self.constraints = list_constraints(run)
        self.window = run.target_window
        self.recent: dict[str, deque[float]] = {each.name: deque(maxlen=KEPT_EPISODES) for each in self.metrics}
        self.unseen = {each.name: each.key for each in self.metrics if each.key}
        self.episodes = 0
        self.keys: list[str] = []
        self.errors: dict[str, str] = {}
        self.reported: set[str] = set()

    def add(self, info: Json) -> None:
        """Take an episode."""
        if METRICS_KEY not in info:  # it was overwritten
            return
        self.episodes += 1
        self.keys = [key for key in info if key not in (METRICS_KEY, METRIC_ERRORS_KEY)]
        self.errors = info.get(METRIC_ERRORS_KEY, {}) | self.errors
        for metric in self.metrics:
            if info[METRICS_KEY].get(metric.name) is not None:
                self.unseen.pop(metric.name, None)
            if math.isfinite(value := metric.read_value(info[METRICS_KEY])):
                self.recent[metric.name].append(value)

    def compute_means(self, episodes: int | None = None) -> dict[str, float]:
        """Compute the means over the last `episodes`, or else over the window of the return."""
        count = episodes or self.window
        return {name: fmean(islice(reversed(values), count)) for name, values in self.recent.items() if values}

    def are_within_limits(self, episodes: int | None = None) -> bool:
        """Tell whether those means meet the constraints."""
        means = self.compute_means(episodes)
        return not any(each.measure_violation(means.get(each.metric.name, math.nan), 0) for each in self.constraints)

    def take_warnings(self, least_episodes: int = UNSEEN_EPISODES) -> list[str]:
        """Name each metric that has failed, and each key that may be misspelt, once."""
        warnings = [explain_metric_error(name, why) for name, why in self.errors.items() if name not in self.reported]
        self.reported.update(self.errors)
        if self.episodes < least_episodes:
            return warnings
        for name, key in self.unseen.items():
            near = nearest(key, self.keys, cutoff=0.0)
            hint = f"; it has {', '.join(map(repr, near))}" if near else ""
            warnings.append(f"the metric {name}: info has not had the key {key!r} in {self.episodes} episodes{hint}")
        self.unseen = {}
        return warnings


def select_episode_metrics(line: Json) -> dict[str, float]:
    """Return those in a line of metrics.jsonl, by their names."""
    return {name.removeprefix(PREFIX): value for name, value in line.items() if name.startswith(PREFIX)}


def summarize_extremes(training: EpisodeMetrics) -> Json:
    """Find the `worst` recent value of each constrained metric, and a `rare` one that lies far from the others."""
    extremes = {}
    for constraint in training.constraints:
        values = constraint.sign * np.array(training.recent[constraint.metric.name])
        if len(values):
            late = values[-math.ceil(LATE_FRACTION * len(values)) :]
            rare = constraint.sign * float(late.max()) if has_catastrophes(-late) else None
            extremes[constraint.metric.name] = {"worst": constraint.sign * float(values.max()), "rare": rare}
    return extremes
