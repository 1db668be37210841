"""Clipped affine feedback on a window of observations and actions, in NumPy; `module.py` exports it.

    y = P x + c,    z = (y_t, u_t-1, y_t-1, u_t-2, ...),    u_t = K_age z + k_age

An episode's first steps have gains of their own, as their window is not yet full. The hidden state is the window
without its newest observation, and then the age.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from slipstream.nets.kernels.parameters import Shapes
from slipstream.nets.pieces import lay_out_parameters
from slipstream.rollout import Array

MAX_FEATURES, MAX_ACTIONS = 128, 8  # of lqr, whose cost has a term for each pair
MAX_OUTPUTS = 20  # a larger observation is reduced to so many principal components
MAX_WINDOW = 1_024
UNBOUNDED = 1e30  # the slack of an action without bounds


class FeedbackViews(NamedTuple):
    """The parameters of one policy, or with a leading axis those of many. Actions are clipped to 1 + `slack`."""

    projection: Array
    offset: Array
    gains: Array
    constants: Array
    slack: Array


class Feedback:
    """The sizes of such a policy for so many `features` and `actions`, with a window of `lags` rows."""

    def __init__(self, features: int, actions: int, lags: int) -> None:
        self.features = features
        self.actions = actions
        self.lags = lags
        self.outputs = min(features, MAX_OUTPUTS)
        self.row = self.outputs + actions
        self.window = lags * self.row
        self.state_size = self.window - self.outputs + 1
        sizes = (self.outputs, features), (self.outputs,), (lags + 1, actions, self.window), (lags + 1, actions)
        names = (f"feedback.{name}" for name in FeedbackViews._fields)
        self.shapes: Shapes = list(zip(names, (*sizes, (actions,)), strict=True))
        self.pieces, self.size = lay_out_parameters(self.shapes)

    def view_weights(self, weights: Array) -> FeedbackViews:
        """View the parameters in the weights `[..., size]`."""
        lead = weights.shape[:-1]
        return FeedbackViews(
            *(weights[..., each.offset : each.end].reshape(*lead, *each.shape) for each in self.pieces)
        )

    def compute_outputs(self, x: Array, state: Array, views: FeedbackViews) -> tuple[Array, Array]:
        """Return the unclipped actions and the windows of a batch; `views` have one policy, or one for each row."""
        y = (views.projection @ x[:, :, None])[..., 0] + views.offset
        window = np.concatenate([y, state[:, :-1]], 1)
        chosen = np.arange(len(x)) % len(views.gains), state[:, -1].astype(np.int64)
        return (views.gains[chosen] @ window[:, :, None])[..., 0] + views.constants[chosen], window

    def advance(self, window: Array, state: Array, action: Array) -> Array:
        """Return the next hidden state, after the clipped `action`."""
        age = np.minimum(state[:, -1:] + 1, self.lags)
        return np.concatenate([action, window[:, : self.window - self.row], age], 1, dtype=np.float32)


def clip_actions(actions: Array, slack: Array) -> Array:
    """Clip raw actions as their environment does."""
    return np.asarray(np.minimum(np.maximum(actions, -1 - slack), 1 + slack))
