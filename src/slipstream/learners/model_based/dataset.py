"""The replay buffer as a round samples it: standardized, and in the order of the episodes."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass

import numpy as np

from slipstream.algos.mbpg import Hyperparameters, Plant, Sequences
from slipstream.envs.core.error_features import ErrorFeatures
from slipstream.rollout import Array

MIN_EXOGENOUS_CHANGES = 10
STEADY_CHANGES = 0.1  # of the steps
MIN_TRACE_WEIGHT = 1e-3
MAX_STANDARDIZED = 1e6  # so that the squares of a diverged plant stay finite


@dataclass(frozen=True)
class Scales:
    """What standardizes observations, their changes and rewards."""

    mean: Array
    obs: Array
    change: Array
    reward_mean: float
    reward: float


def keep_finite_steps(steps: Array) -> Array:
    """Drop the steps with NaN or Inf."""
    if np.isfinite(steps["obs"].sum() + steps["next_obs"].sum() + steps["reward"].sum()):
        return steps
    is_finite = np.isfinite(steps["next_obs"] - steps["obs"]).all(1) & np.isfinite(steps["reward"])
    return np.asarray(steps[is_finite])


def _measure_size(x: Array) -> Array:
    """Return the root mean square, as the changes of a clock have no deviation; 1 for zeros."""
    size = np.sqrt(np.square(x, dtype=np.float64).mean(0)).astype(np.float32)
    return np.where(size > np.finfo(np.float32).tiny, size, np.float32(1))


def measure_scales(steps: Array) -> Scales:
    """Measure the scales of the warm-up. A penalty for termination is no part of them."""
    is_usual = steps["terminated"] == steps["terminated"].min()
    rewards = steps["reward"][is_usual]
    mean = steps["obs"].mean(0, np.float64).astype(np.float32)
    reward_mean = np.float32(rewards.mean(dtype=np.float64))
    sizes = _measure_size(steps["obs"] - mean), _measure_size(steps["next_obs"] - steps["obs"])
    return Scales(mean, *sizes, float(reward_mean), float(_measure_size(rewards - reward_mean)))


def find_exogenous_features(steps: Array) -> Array:
    """Mark the features that have changed alike in all pairs of episodes with one seed and different actions."""
    probes = steps[steps["probe"] > 0]
    is_alike = np.ones(steps["obs"].shape[1], bool)
    changes = np.zeros(len(is_alike))
    episodes = defaultdict(list)
    for row, key in enumerate(probes[["worker", "incarnation", "probe"]].tolist()):
        episodes[key].append(row)
    for (worker, incarnation, number), rows in episodes.items():
        if number % 2 == 0:
            continue
        first = probes[rows]
        second = probes[episodes.get((worker, incarnation, number + 1), [])][: len(first)]
        first = first[: len(second)]
        is_alike &= (first["next_obs"] == second["next_obs"]).all(0)
        changes += (first["next_obs"] != first["obs"]).sum(0)
    return is_alike & (changes >= MIN_EXOGENOUS_CHANGES)


def find_steady_set_points(steps: Array, errors: ErrorFeatures) -> Array:
    """Mark those that seldom change. A model would let them drift, and that would swamp their errors."""
    is_set_point = np.zeros(steps["obs"].shape[1], bool)
    is_set_point[errors.set_points[errors.signs > 0]] = True
    return np.asarray(is_set_point & ((steps["next_obs"] != steps["obs"]).mean(0) < STEADY_CHANGES))


def standardize_errors(errors: ErrorFeatures, scales: Scales) -> tuple[Array, Array]:
    """Return `Plant.sources` and `Plant.coefficients`."""
    mean, scale = scales.mean.astype(np.float64), scales.obs.astype(np.float64)
    first, second = errors.features, errors.set_points
    offsets = mean[first] - errors.signs * mean[second] - errors.centres
    inner = errors.factors * np.stack([scale[first], -errors.signs * scale[second], offsets])
    outer = np.stack([~errors.is_compressed, errors.is_compressed, -mean[-len(errors) :]]) / scale[-len(errors) :]
    return np.array([first, second], np.int32), np.vstack([inner, outer]).astype(np.float32)


def compute_traces(changes: Array, positions: Array, decay: float) -> Array:
    """Compute the moving average of the changes before each row. `positions` count the rows of each sequence."""
    traces = np.zeros_like(changes)
    traces[1:] = (1 - decay) * changes[:-1]
    traces[positions == 0] = 0
    lag = 1
    while decay**lag > MIN_TRACE_WEIGHT and lag < len(changes):  # each pass doubles the window
        traces[lag:] += (np.float32(decay**lag) * (positions[lag:, None] >= lag)) * traces[:-lag]
        lag *= 2
    return traces


def _standardize(x: Array, scale: Array | float) -> Array:
    return np.asarray(np.clip(x / scale, -MAX_STANDARDIZED, MAX_STANDARDIZED))


def _pad_with_zeros(x: Array) -> Array:
    return np.concatenate([x, np.zeros_like(x[:1])])


class Dataset:
    """The arrays that sequences take have a last row of zeros, which stands for the steps after an episode.

    Attributes:
        by_time: the row of each step, the oldest first.
        remaining: the rows from each one to the end of its sequence.
    """

    def __init__(
        self,
        hyper: Hyperparameters,
        steps: Array,
        scales: Scales,
        exogenous: Array,
        errors: ErrorFeatures | None = None,
    ) -> None:
        order = np.argsort(steps["worker"], kind="stable")
        steps = steps.take(order)
        rows = np.arange(len(steps))
        self.by_time = np.empty_like(order)
        self.by_time[order] = rows
        self.ages = steps["age"]
        is_first = np.ones(len(steps), bool)
        is_first[1:] = (np.diff(steps["age"]) != 1) | (np.diff(steps["worker"]) != 0)
        firsts = np.flatnonzero(is_first)
        sequence = is_first.cumsum() - 1
        self.remaining = np.append(firsts[1:], len(steps))[sequence] - rows

        obs = _standardize(steps["obs"] - scales.mean, scales.obs)
        changes = _standardize(steps["next_obs"] - steps["obs"], scales.change)
        ratio = scales.change / scales.obs
        next_obs = obs + changes * ratio
        if errors:  # they follow from the other features, so the model predicts no change of them
            changes[:, -len(errors) :] = 0
        last_actions = np.roll(steps["action"], 1, 0)
        last_actions[firsts] = 0
        traces = compute_traces(changes, rows - firsts[sequence], hyper.trace_decay)
        self.states = np.hstack([obs, traces, last_actions])
        self.outcomes = np.hstack([next_obs, changes, steps["action"]])
        self.actions = _pad_with_zeros(steps["action"])
        self.changes = _pad_with_zeros(changes)
        self.given = self.changes * exogenous
        self.errors = np.zeros_like(self.changes)
        self.rewards = _pad_with_zeros(_standardize(steps["reward"] - scales.reward_mean, scales.reward))

        # Many environments call their time limit a termination.
        is_terminal = (steps["terminated"] > 0) & (steps["age"] < steps["age"].max())
        self.terminated = is_terminal.astype(np.float32)
        last = self.rewards[:-1][is_terminal].astype(np.float64) if is_terminal.any() else np.zeros(1)
        self.rewards[:-1][is_terminal] = (last - last.mean()) / (last.std() or 1)
        lost_offset = hyper.gamma / (1 - hyper.gamma) * scales.reward_mean / scales.reward
        self.plant = Plant(
            ratio=ratio,
            modelled=changes.any(0) * (1 - exogenous),
            low=np.minimum(next_obs.min(0), obs[firsts].min(0)),
            high=np.maximum(next_obs.max(0), obs[firsts].max(0)),
            can_terminate=float(is_terminal.any()),
            terminal_reward=float(last.mean()) - lost_offset,
            terminal_scale=float(last.std()),
        )
        if errors:
            sources, coefficients = standardize_errors(errors, scales)
            self.plant.low[-len(errors) :] = -MAX_STANDARDIZED
            self.plant.high[-len(errors) :] = MAX_STANDARDIZED
            self.plant = self.plant._replace(sources=sources, coefficients=coefficients)

    def sample_rows(self, rng: np.random.Generator, *shape: int) -> Array:
        """Sample rows with a probability that grows linearly with their time."""
        times = (len(self.by_time) * np.sqrt(rng.random(shape))).astype(np.int64)
        return np.asarray(self.by_time.take(times, mode="clip"))

    def follow_rows(self, starts: Array, length: int) -> Array:
        """Return the rows `[length, B]` from these on, and -1 after the end of an episode."""
        offsets = np.arange(length)[:, None]
        return np.where(offsets < self.remaining[starts], starts + offsets, -1)

    def take_sequences(self, starts: Array, length: int) -> Sequences[Array]:
        """Take so many steps from each of these rows on."""
        rows = self.follow_rows(starts, length)
        return Sequences(
            start=self.states.take(starts, 0),
            actions=self.actions.take(rows, 0),
            changes=self.changes.take(rows, 0),
            given=self.given.take(rows, 0),
            errors=self.errors.take(rows, 0),
            valid=(rows[..., None] >= 0).astype(np.float32),
        )
