"""The identified plant and the regulator of a run of `lqr`, in the environment's units."""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path

import numpy as np

from slipstream.errors import ConfigError
from slipstream.evolution import state
from slipstream.policies.linear_weights import list_action_quantities, list_feature_quantities
from slipstream.policies.loading import load
from slipstream.policies.policy import Policy
from slipstream.rollout import Array
from slipstream.store import checkpoint


@dataclass(frozen=True)
class LinearModel:
    """The model x' = A x + B u, with the cost x'Qx + u'Ru + 2 x'Nu of each step, and its regulator u = -K x.

    x and u are deviations from the operating point `x0` and `u0`. x is a window of observations and actions. The gain
    is `control.dlqr(g * A, g * B, Q, R, N)[0]` with g = sqrt(`gamma`). Stability holds for the model alone.

    Attributes:
        states, actions: the names of the elements of x and of u.
        outputs: the number of states that are the newest observation; they come first.
        errors: the RMS error of predicting each of those one step ahead, as a fraction of its standard deviation, in
            episodes that the fit has not seen.
    """

    A: Array
    B: Array
    Q: Array
    R: Array
    N: Array
    K: Array
    gamma: float
    x0: Array
    u0: Array
    states: list[str]
    actions: list[str]
    outputs: int
    errors: Array

    @property
    def poles(self) -> Array:
        """The poles of the closed loop, the slowest first."""
        poles = np.linalg.eigvals(self.A - self.B @ self.K)
        return np.asarray(poles[np.argsort(-np.abs(poles), kind="stable")])

    def simulate_step(self, action: int = 0, steps: int = 100) -> Array:
        """Return the outputs `[steps, outputs]` of the closed loop after a lasting disturbance of 1 on an action.

        The regulator does not see that disturbance in its own past actions.
        """
        is_past_action = np.array([name.startswith(f"{self.actions[action]} (") for name in self.states])
        x = np.zeros(len(self.A))
        unseen = np.zeros(len(self.A))
        disturbance = np.eye(len(self.actions))[action]
        response = []
        for _ in range(steps):
            response.append(x[: self.outputs])
            x = self.A @ x + self.B @ (disturbance - self.K @ (x - unseen))
            unseen = (self.A @ unseen + self.B @ disturbance) * is_past_action
        return np.array(response)


def linear_model(run: str | os.PathLike[str]) -> LinearModel:
    """Return the model and the regulator that a run of `lqr` has found, for python-control or MATLAB.

    Args:
        run: a run directory, a checkpoint in it, or the result of `train`.

    Raises:
        ConfigError: the run is of another algorithm, or none of its designs has won a race.
    """
    policy = load(run)
    is_lqr = policy.run.traits.design_feedback is not None and (policy.checkpoint / "state.json").exists()
    if not is_lqr:
        raise ConfigError(f"{Path(run)}: only a run of lqr has a linear model, and this is {policy.run.algorithm}")
    designed = state.read_parts(checkpoint.Loaded(policy.checkpoint).arrays[f"optimizer.{state.NAME}"]).get("designed")
    if not designed:
        raise ConfigError(f"{Path(run)}: no design has won its race, so the run has no linear model")
    return _convert_units(policy, designed)


def _list_outputs(policy: Policy, projection: Array, offset: Array) -> list[tuple[str, float, float]]:
    """Name each output, with the centre and the scale that convert it to the environment's units."""
    features = list_feature_quantities(policy)
    outputs = []
    for number, (row, constant) in enumerate(zip(projection, offset, strict=True)):
        if np.count_nonzero(row) != 1:
            outputs.append((f"principal component {number + 1}", 0.0, 1.0))
            continue
        index = int(np.flatnonzero(row)[0])
        scale = 1 / (row[index] * features[index].factor)
        outputs.append((features[index].name, features[index].offset - constant * scale, scale))
    return outputs


def _convert_units(policy: Policy, designed: dict[str, Array]) -> LinearModel:
    dynamics, cost, gain = designed["dynamics"], designed["cost"] * designed["cost_unit"], designed["gain"]
    count, outputs = len(gain), dynamics.shape[1]
    size = len(dynamics) - 1 - count
    order = size // (outputs + count)
    step = np.vstack([dynamics.T, np.eye(size - outputs, len(dynamics), 1)])  # the next z from (1, u, z)
    a, b = step[:, 1 + count :], step[:, 1 : 1 + count]
    rest = np.linalg.lstsq(np.eye(size) - a - b @ gain[:, 1:], step[:, 0] + b @ gain[:, 0], rcond=1e-6)[0]

    quantities = list_action_quantities(policy.description.action_space, policy.run.net.base)
    actions = [
        (each.name, each.offset + each.factor * centre, each.factor * scale)
        for each, centre, scale in zip(quantities, designed["centre"], designed["scale"], strict=True)
    ]
    row = [*_list_outputs(policy, designed["projection"], designed["offset"]), *actions]
    lags = [lag + (place >= outputs) for lag in range(order) for place in range(len(row))]
    names = [f"{name} (t{f'-{lag}' if lag else ''})" for (name, _, _), lag in zip(row * order, lags, strict=True)]
    centres, scales = np.array([figures for _, *figures in row * order]).T
    action_centres, action_scales = np.array([figures for _, *figures in actions]).T
    is_output = designed["projection"].any(1)
    kept = np.flatnonzero(np.tile(np.append(is_output, np.ones(count, bool)), order))
    scales = scales[kept]
    states = 1 + count + kept
    return LinearModel(
        A=scales[:, None] * a[np.ix_(kept, kept)] / scales,
        B=scales[:, None] * b[kept] / action_scales,
        Q=cost[np.ix_(states, states)] / np.outer(scales, scales),
        R=cost[1 : 1 + count, 1 : 1 + count] / np.outer(action_scales, action_scales),
        N=cost[states, 1 : 1 + count] / np.outer(scales, action_scales),
        K=-action_scales[:, None] * gain[:, 1 + kept] / scales,
        gamma=policy.run.algo.gamma,
        x0=centres[kept] + scales * rest[kept],
        u0=action_centres + action_scales * (gain[:, 0] + gain[:, 1:] @ rest),
        states=[names[index] for index in kept],
        actions=[name for name, _, _ in actions],
        outputs=int(is_output.sum()),
        errors=designed["errors"][is_output],
    )
