"""The linear-quadratic regulator (Kalman 1960) of an identified plant: certainty equivalence (Mania et al. 2019).

This file is the control design alone. `learners/search/` fits the model, and races the designs on the plant.
"""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np

from slipstream.config.declarations import option
from slipstream.config.ranges import AT_LEAST_ONE, FRACTION, POSITIVE, Range
from slipstream.rollout import Array

DEFAULTS_OF = "lqr"
SEARCH = {"gamma": (0.98, 0.999), "noise": (0.1, 1.0), "rivals": [4, 8], "net.lags": [4, 16, 32]}
MAX_ITERATIONS, TOLERANCE = 1_000, 1e-5


@dataclass(frozen=True)
class Hyperparameters:
    """Hyperparameters of LQR."""

    gamma: float = option(0.995, FRACTION)
    """Discount factor."""
    noise: float = option(0.5, POSITIVE)
    """Largest standard deviation of the noise that excites the plant, in half ranges of an action, or in its own units
    if it has no bounds. An episode has between a hundredth of it and all of it."""
    rivals: int = option(8, Range(1, 32, "is not between 1 and 32"), fixed=True)
    """The most designs that race the incumbent after each fit."""
    episode_steps: int = option(10_000, AT_LEAST_ONE)
    """Steps after which an episode of a race is cut."""


def design_feedback(hyper: Hyperparameters, dynamics: Array, cost: Array, actions: int) -> Array | None:
    """Return the gain K of u = K (1, z) that minimizes the discounted cost; None if there is no minimum.

    With x = (1, u, z), a step costs x' C x, and the next observation is x `dynamics`. The state z is a window of rows
    (observation, action), the newest first, so the next (1, z) is F x. Riccati's equation is iterated from P = 0:

        H = C + gamma F' P F,    K = -H_uu^-1 H_uz,    P = H_zz + H_zu K.

    F only predicts and shifts, so an iteration takes O(d^2) instead of the O(d^3) of a direct solver.
    """
    outputs = dynamics.shape[1]
    size = len(dynamics) - actions
    predicted = np.vstack([np.eye(1, len(dynamics)), dynamics.T])
    action = slice(1, 1 + actions)
    state = np.r_[0, 1 + actions : len(dynamics)]

    def multiply_by_transposed_step(matrix: Array) -> Array:
        result = predicted.T @ matrix[: 1 + outputs]
        result[1 : size - outputs] += matrix[1 + outputs :]
        return np.asarray(result)

    value = np.zeros((size, size))
    gain: Array = np.zeros((actions, size))
    for iteration in range(MAX_ITERATIONS):
        total = cost + hyper.gamma * multiply_by_transposed_step(multiply_by_transposed_step(value).T)
        curvature = total[action, action] + 1e-9 * np.eye(actions)
        slope = total[action, state]
        before = gain
        gain = -np.linalg.solve(curvature, slope)
        value = total[state][:, state] + slope.T @ gain
        value = (value + value.T) / 2
        if not np.isfinite(gain).all():
            return None
        has_filled_window = iteration > size / (outputs + actions) + 2
        if has_filled_window and np.abs(gain - before).max() <= TOLERANCE * np.abs(gain).max():
            break
    return gain if np.linalg.eigvalsh(curvature)[0] > 0 else None
