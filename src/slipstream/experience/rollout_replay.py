"""A worker's replay buffer of its latest rollouts (ACER, Wang et al. 2017; LASER, Schmitt et al. 2020).

A cell is one trajectory: a column of a rollout, with its behaviour probabilities and its first recurrent state. The
buffer is private to the worker, so its gradients remain a function of its seeds and of the weights that it has pulled.

The sampler of `replay.kind` gets p_i 2^(-age_i / h) as the error of trajectory i. p_i is its priority from its last TD
errors, its age counts the worker's rollouts, and the half-life h is a quarter of the capacity. As all ages change with
every rollout, each draw has a new sampler, which gets the cells from the oldest to the newest.
"""

from __future__ import annotations

import numpy as np

from slipstream.config.options import Replay
from slipstream.config.registry import find_sampler
from slipstream.experience.replay_buffer.samplers.prioritized import MIN_PRIORITY
from slipstream.rollout import Array, Rollout, allocate_aligned

HALF_LIVES = 4  # in the time that a trajectory stays in the buffer
COLUMN_AXES = {
    "obs": 1,
    "action": 1,
    "reward": 1,
    "terminated": 1,
    "truncated": 1,
    "valid": 1,
    "starts": 1,
    "bootstrap": 1,
    "has_bootstrap": 1,
    "mask": 1,
    "flip": 1,
    "log_prob": 1,
    "bonus": 1,
    "state": 0,
}


class RolloutReplay:
    """A ring of `capacity` rollouts. The first rollout gives the arrays their shapes."""

    def __init__(self, capacity: int, options: Replay) -> None:
        self.capacity = capacity
        self.options = options
        self.make_sampler = find_sampler(options.kind).Sampler
        self.arrays: dict[str, Array] = {}
        self.priorities = np.zeros(0, np.float32)  # of each cell; 0 if it has no valid step
        self.added = 0
        self.stack = 1

    @property
    def columns(self) -> int:
        """The trajectories of one rollout."""
        return len(self.priorities) // self.capacity

    @property
    def is_empty(self) -> bool:
        """Whether no trajectory has a valid step."""
        return not self.priorities.any()

    def add(self, rollout: Rollout) -> Array:
        """Copy a rollout over the oldest one, and return its cells. The loss has set its `error`."""
        arrays = {name: vars(rollout)[name] for name in COLUMN_AXES if vars(rollout)[name] is not None}
        shapes = {name: self._scale_shape(name, array) for name, array in arrays.items()}
        if shapes != {name: array.shape for name, array in self.arrays.items()}:  # also after a resume with others
            self.arrays = {name: np.zeros(shapes[name], array.dtype) for name, array in arrays.items()}
            self.priorities = np.zeros(self.capacity * len(rollout.state), np.float32)
            self.added = 0
        self.stack = rollout.stack
        first = self.added % self.capacity * self.columns
        cells = slice(first, first + self.columns)
        for name, array in arrays.items():
            axis = COLUMN_AXES[name]
            self.arrays[name].swapaxes(0, axis)[cells] = array.swapaxes(0, axis)
        self.added += 1
        written = np.arange(cells.start, cells.stop)
        self.update_priorities(written, rollout)
        return written

    def _scale_shape(self, name: str, array: Array) -> tuple[int, ...]:
        shape = list(array.shape)
        shape[COLUMN_AXES[name]] *= self.capacity
        return tuple(shape)

    def sample(self, rng: np.random.Generator) -> tuple[Array, Rollout]:
        """Sample as many trajectories as a rollout has; return their cells, and them as one rollout."""
        cells, weights = self._choose_cells(rng)
        arrays = {}
        for name, array in self.arrays.items():
            shape = list(array.shape)
            shape[COLUMN_AXES[name]] = len(cells)
            arrays[name] = allocate_aligned(tuple(shape), array.dtype)
            np.take(array, cells, COLUMN_AXES[name], arrays[name], "clip")
        rollout = Rollout(**arrays, stack=self.stack, samples=int(arrays["valid"].sum()))  # type: ignore[arg-type]
        rollout.weight = np.tile(weights, (len(rollout.reward), 1))
        return cells, rollout

    def _choose_cells(self, rng: np.random.Generator) -> tuple[Array, Array]:
        """Return the cells of a replay, and their weights in the loss."""
        options = self.options
        oldest = self.added % self.capacity * self.columns
        held = np.roll(np.arange(len(self.priorities)), -oldest)
        held = held[self.priorities[held] > 0]
        ages = (self.added - 1 - held // self.columns) % self.capacity
        sampler = self.make_sampler(len(self.priorities), options)
        sampler.put(held, np.ones(len(held), bool))
        recency = 0.5 ** (HALF_LIVES * ages / self.capacity)
        sampler.update(held, self.priorities[held] * recency.astype(np.float32))
        cells, weights = sampler.sample(self.columns, rng, options.beta, 1)
        if options.kind != "prioritized":
            return cells, np.asarray(weights, np.float32)
        # The importance weights undo the preference for large errors only, as that for recent steps is no bias.
        weights = self.priorities[cells] ** np.float32(-options.alpha * options.beta)
        return cells, weights / weights.mean()

    def update_priorities(self, cells: Array, rollout: Rollout) -> None:
        """Set the priorities of a rollout's cells from its `error`, and drop those whose error is not finite."""
        errors = np.ones(len(cells), np.float32) if rollout.error is None else rollout.error
        is_usable = rollout.valid.any(0) & np.isfinite(errors)
        self.priorities[cells] = np.where(is_usable, np.maximum(errors, MIN_PRIORITY), 0)

    def save(self) -> dict[str, Array]:
        """Return the state that `restore` takes."""
        counts = np.array([self.added, self.stack, self.capacity])
        return self.arrays | {"priorities": self.priorities, "counts": counts}

    def restore(self, arrays: dict[str, Array]) -> None:
        """Restore the state that `save` returned, unless it is of another capacity."""
        if "counts" not in arrays or arrays["counts"][2] != self.capacity:
            return
        self.added = int(arrays["counts"][0])
        self.stack = int(arrays["counts"][1])
        self.priorities = arrays["priorities"].copy()
        self.arrays = {name: arrays[name].copy() for name in COLUMN_AXES if name in arrays}
