"""Kinds of task whose classical method is generic: LQG control, value iteration, stochastic dynamic programming."""

from __future__ import annotations

import itertools
from functools import cache
from typing import Any, ClassVar, NamedTuple

import numpy as np

from benchmarks.learning.demanding.task import Array, Task

RICCATI_ITERATIONS = 1_500
VALUE_ITERATIONS = 500


def compute_lqr_gain(a: Array, b: Array, q: Array, r: Array) -> Array:
    """Compute the gain K of u = -K x that minimizes the sum of x'Qx + u'Ru, by iterating the Riccati equation."""
    p = q
    for _ in range(RICCATI_ITERATIONS):
        gain = np.linalg.solve(r + b.T @ p @ b, b.T @ p @ a)
        closed = a - b @ gain
        p = q + gain.T @ r @ gain + closed.T @ p @ closed
    return gain


class LinearModel(NamedTuple):
    """x' = a x + b u. The rows of `measured`, `errors` and `last_inputs` read those quantities from the state."""

    a: Array
    b: Array
    measured: Array
    errors: Array
    last_inputs: Array
    variances: Array  # of each state's disturbance


class DelayedPlant(Task):
    """A linear plant with dead times and noisy readings. Its inputs are deviations from NOMINAL."""

    NOMINAL: ClassVar[Array]
    NOISE: ClassVar[Array]
    MOVE_COST: ClassVar[float]

    @classmethod
    def get_model(cls) -> LinearModel:
        raise NotImplementedError

    @classmethod
    @cache
    def compute_gains(cls) -> tuple[Array, Array]:
        """Compute the gains of the state feedback and of the Kalman filter."""
        a, b, measured, errors, last_inputs, variances = cls.get_model()
        control = compute_lqr_gain(a + b @ last_inputs, b, errors.T @ errors, cls.MOVE_COST * np.eye(b.shape[1]))
        covariance = np.diag(variances)
        noise = np.diag(np.square(cls.NOISE))
        for _ in range(RICCATI_ITERATIONS):
            update = covariance @ measured.T @ np.linalg.inv(measured @ covariance @ measured.T + noise)
            covariance = a @ (covariance - update @ measured @ covariance) @ a.T + np.diag(variances)
            covariance = (covariance + covariance.T) / 2
        return control, update

    def clip_inputs(self, inputs: Array) -> Array:
        return np.minimum(np.maximum(inputs, self.action_space.low), self.action_space.high)

    def control_by_lqg(self, readings: Array, inputs: Array) -> Array:
        """Filter the state of the plant, its delays and its disturbances, and apply the optimal feedback."""
        model = self.get_model()
        control, update = self.compute_gains()
        prior = np.zeros(len(model.a))
        if self.memo is not None:
            prior = model.a @ self.memo + model.b @ (inputs - self.NOMINAL)
        self.memo = prior + update @ (readings - model.measured @ prior)
        return self.clip_inputs(inputs - control @ self.memo).astype(np.float32)


class QueueingNetwork(Task):
    """A uniformized queueing network. A step is EVENTS events under one action."""

    STEPS = 400
    EVENTS: ClassVar[int]
    CHOICES: ClassVar[list[Any]]
    RATES: ClassVar[Array]
    SHAPE: ClassVar[tuple[int, ...]]  # the number of values of each queue
    START: ClassVar[tuple[int, ...]]  # a queue's first length is below this

    @staticmethod
    def apply_event(state: tuple[int, ...], choice: Any, kind: int) -> tuple[tuple[int, ...], float]:
        """Return the next state and the cost."""
        raise NotImplementedError

    @classmethod
    @cache
    def compute_optimum(cls) -> Array:
        """Compute each state's best choice for the long-run average cost, by relative value iteration."""
        states = list(itertools.product(*map(range, cls.SHAPE)))
        numbers = {state: number for number, state in enumerate(states)}
        probabilities = cls.RATES / cls.RATES.sum()
        successors = np.empty((len(cls.CHOICES), len(probabilities), len(states)), np.intp)
        costs = np.zeros((len(cls.CHOICES), len(states)))
        for (i, choice), (kind, probability) in itertools.product(enumerate(cls.CHOICES), enumerate(probabilities)):
            moves = [cls.apply_event(state, choice, kind) for state in states]
            successors[i, kind] = [numbers[state] for state, _ in moves]
            costs[i] += probability * np.array([cost for _, cost in moves])
        values = np.zeros_like(costs)
        for _ in range(VALUE_ITERATIONS):
            values[:] = values.min(0) - values[:, 0].min()
            for i, _ in itertools.product(range(len(values)), range(cls.EVENTS)):
                values[i] = costs[i] + probabilities @ values[i][successors[i]]
        return values.argmin(0).reshape(cls.SHAPE)

    def begin(self, rng: np.random.Generator) -> None:
        self.state = tuple(rng.integers(self.START).tolist())
        self.kinds = rng.choice(len(self.RATES), (self.STEPS, self.EVENTS), p=self.RATES / self.RATES.sum()).tolist()

    def observe(self) -> Array:
        return np.array(self.state, self.observation_space.dtype)

    def advance(self, action: Any) -> tuple[float, bool]:
        choice = np.asarray(action).tolist()
        total = 0.0
        for kind in self.kinds[self.t]:
            self.state, cost = self.apply_event(self.state, choice, kind)
            total += cost
        return -total, False

    def reference(self, obs: Array) -> Any:
        """The optimal policy."""
        return self.CHOICES[self.compute_optimum()[tuple(obs.astype(int))]]


class DrivenLevel(Task):
    """One controlled level and one autoregressive driver, solved by dynamic programming on LEVELS x DRIVERS."""

    FINITE = True
    LEVELS: ClassVar[Array]
    DRIVERS: ClassVar[Array]
    CHOICES: ClassVar[Array]
    MEMORY: ClassVar[float]
    SHOCK: ClassVar[float]

    @classmethod
    def compute_known_reward(cls, t: int, driver: Any, level: Any, choice: Any) -> Any:
        """Compute the part of the reward that is known at the decision."""
        return 0.0

    @classmethod
    def compute_outcome(cls, t: int, driver: Any, level: Any, choice: Any) -> tuple[Any, Any, Any]:
        """Compute the next level, the reward and the survival under the next driver."""
        raise NotImplementedError

    @classmethod
    def compute_q_values(cls, t: int, drivers: Array, levels: Array, next_values: Array) -> Array:
        """Compute the expected return of each choice, as `[drivers, levels, choices]`."""
        grid = cls.LEVELS
        levels = levels[None, :, None]
        level, reward, alive = cls.compute_outcome(t, cls.DRIVERS[:, None, None], levels, cls.CHOICES)
        place = np.clip((level - grid[0]) / (grid[1] - grid[0]), 0, len(grid) - 1.000001)
        below = place.astype(int)
        rows = np.arange(len(next_values))[:, None, None]
        low = next_values[rows, below]
        high = next_values[rows, below + 1]
        outcome = reward + alive * (low + (place - below) * (high - low))
        density = np.exp(-0.5 * ((cls.DRIVERS - cls.MEMORY * drivers[:, None]) / cls.SHOCK) ** 2) + 1e-300
        expected = np.tensordot(density / density.sum(1, keepdims=True), outcome, 1)
        return expected + cls.compute_known_reward(t, drivers[:, None, None], levels, cls.CHOICES)

    @classmethod
    @cache
    def compute_values(cls) -> Array:
        values = np.zeros((cls.STEPS + 1, len(cls.DRIVERS), len(cls.LEVELS)))
        for t in reversed(range(cls.STEPS)):
            values[t] = cls.compute_q_values(t, cls.DRIVERS, cls.LEVELS, values[t + 1]).max(2)
        return values

    def find_best_choice(self, t: int, driver: float, level: float) -> int:
        next_values = self.compute_values()[t + 1]
        return int(self.compute_q_values(t, np.array([driver], float), np.array([level], float), next_values).argmax())
