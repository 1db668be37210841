"""Adapts a plan to a wall-time limit: the steps that fit, and rollouts that are short enough to finish."""

from __future__ import annotations

import math
import re
from dataclasses import replace

from slipstream.config.run import Run
from slipstream.errors import ConfigError, abbreviate_value
from slipstream.planning.allotment import Span, allot_span

UNITS = {"d": 86_400, "h": 3_600, "m": 60, "s": 1}
DURATION = re.compile(r"\s*(\d+(?:\.\d+)?)\s*(days?|d|hours?|hrs?|h|minutes?|mins?|m|seconds?|secs?|s)\s*", re.I)
MIN_ROLLOUT_STEPS, MIN_MINIBATCH = 2, 8


def parse_duration(duration: float | str) -> float:
    """Return the seconds of `90`, `10m` or `1h 30min`.

    Raises:
        ConfigError: it is no duration.
    """
    try:
        seconds = float(duration)
    except (ValueError, TypeError):
        parts = [] if DURATION.sub("", str(duration)) else DURATION.findall(str(duration))
        seconds = sum(float(number) * UNITS[unit[0].lower()] for number, unit in parts) if parts else math.nan
    if not 0 <= seconds < math.inf:
        raise ConfigError(
            f"time_budget: {abbreviate_value(duration)} is not a duration; give seconds, or 90s, 10m or 1h30m"
        )
    return seconds


def get_time_limit(run: Run) -> float:
    """Return the seconds of `time_budget`, or else of `limits.max_seconds`; infinite without both."""
    return parse_duration(run.time_budget) or run.limits.max_seconds or math.inf


def estimate_speed(run: Run, step_seconds: float, cores: int) -> float:
    """Estimate the steps per second of a run whose environments, rather than its learning, limit the speed."""
    workers = run.workers if isinstance(run.workers, int) and run.workers else cores
    return (workers if run.waits else min(workers, cores)) / step_seconds


def shorten_rollouts(run: Run, step_seconds: float, cores: int, stated: frozenset[str]) -> Run:
    """Make rollouts and batches of slow steps so short that the end of the time cuts none of them off."""
    seconds = get_time_limit(run)
    longest = allot_span(Span.ROLLOUT, seconds) / (step_seconds * max(1, run.copies))
    steps = run.algo.rollout_steps
    if "algo.rollout_steps" not in stated:
        steps = min(steps, max(MIN_ROLLOUT_STEPS, int(longest)))
    split, algo = run.split, replace(run.algo, rollout_steps=steps)
    if split.schedule == "independent" and "split.batch" not in stated and steps > 0:
        most = allot_span(Span.BATCH, seconds) * estimate_speed(run, step_seconds, cores)
        split = replace(split, batch=max(1, int(min(split.batch * run.algo.rollout_steps, most) / steps)))
    if "minibatches" in vars(algo) and "algo.minibatches" not in stated:
        batch = steps * run.copies * split.batch
        algo = replace(algo, minibatches=max(1, min(algo.minibatches, batch // MIN_MINIBATCH)))
    return replace(run, split=split, algo=algo)
