"""Turns a model into the weights of a feedback policy, under one choice of the settings that a race decides."""

from __future__ import annotations

from dataclasses import replace
from typing import NamedTuple

import numpy as np

from slipstream.config.run import Run
from slipstream.learners.search.identification.model import Model, Weighting, lift_to_two_rows
from slipstream.nets.small.feedback import Feedback
from slipstream.rollout import Array

ORDERS = (1, 4, 8, 16, 32, 64, 128, 256)
EFFORTS = (0.0, 0.01, 0.1, 1.0, 10.0)
STAYS = (0.0, 0.01, 0.3, 10.0)
REDRAWN = (("order", "weighting"), ("effort", "stay"), ("order",), ("effort",))


def list_orders(lags: int) -> list[int]:
    """List the orders that a policy with so many lags can hold."""
    return sorted({min(order, lags) for order in ORDERS})


class Settings(NamedTuple):
    """The choices of one design.

    Attributes:
        order: the rows in the model's window.
        effort: an added cost of moving the action.
        stay: an added cost of leaving the data's centre, which stands in for terminations.
    """

    order: float = 4
    weighting: float = Weighting.CALM
    effort: float = 0.01
    stay: float = 0.01

    def redraw(self, names: tuple[str, ...], lags: int, rng: np.random.Generator) -> Settings:
        """Return them with random values for some."""
        choices = {"order": list_orders(lags), "weighting": list(Weighting), "effort": EFFORTS, "stay": STAYS}
        return self._replace(**{name: float(rng.choice(choices[name])) for name in names})  # type: ignore[call-overload]


def design_policy(run: Run, model: Model, settings: Settings) -> tuple[Model, Array] | None:
    """Return the model with the added costs, and its optimal gain; None if it has none."""
    outputs, actions = len(model.offset), len(model.centre)
    rows = lift_to_two_rows(model.dynamics, actions)
    following = rows[1 : 1 + outputs]
    action = rows[1 + outputs : 1 + outputs + actions]
    move = action - rows[1 + 2 * outputs + actions :]
    added = settings.stay / outputs * following.T @ following
    added += settings.effort / actions * (move.T @ move + 0.1 * action.T @ action)
    model = replace(model, cost=model.cost + added)
    assert run.traits.design_feedback is not None
    try:
        with np.errstate(all="ignore"):
            gain = run.traits.design_feedback(run.algo, model.dynamics, model.cost, actions)
    except np.linalg.LinAlgError:
        return None
    return None if gain is None else (model, gain)


def write_policy(model: Model, gain: Array, sizes: Feedback, weights: Array) -> None:
    """Write a gain for standardized units into a policy's weights.

    Until its window is full, the policy acts on the expected value of the missing part, given the part that it has.
    """
    actions = sizes.actions
    order = model.order
    moments = np.delete(np.delete(model.moments, np.s_[1 : 1 + actions], 0), np.s_[1 : 1 + actions], 1)
    gains = np.zeros((sizes.lags + 1, *gain.shape))
    gains[order:] = gain
    for age in range(order):
        known = 1 + age * sizes.row + sizes.outputs
        gains[age, :, :known] = np.linalg.solve(moments[:known, :known], moments[:known] @ gain.T).T
    centre = np.tile(np.append(np.zeros(sizes.outputs), model.centre), order)
    scale = np.tile(np.append(np.ones(sizes.outputs), model.scale), order)
    slopes = model.scale[:, None] * gains[..., 1:] / scale
    views = sizes.view_weights(weights)
    views.projection[:] = model.projection
    views.offset[:] = model.offset
    views.gains[:] = 0
    views.gains[..., : order * sizes.row] = slopes
    views.constants[:] = model.centre + model.scale * gains[..., 0] - slopes @ centre
