"""How well the model predicts rows of the data that it has not been fitted to."""

from __future__ import annotations

import numpy as np

from slipstream.algos.mbpg import Hyperparameters
from slipstream.learners.model_based.dataset import Dataset, Scales
from slipstream.learners.model_based.gradients import Gradients
from slipstream.learners.model_based.state import PREDICTED_STEPS
from slipstream.rollout import Array


def measure_model_error(data: Dataset, gradients: Gradients, rows: Array) -> float:
    """Return the mean absolute error one step ahead, over that of predicting no change."""
    real = data.take_sequences(rows, 1)
    errors = real.changes - gradients.predict_changes(real.start, real.actions, real.given)
    return float(np.abs(errors).sum() / max(np.abs(real.changes - real.given).sum(), 1e-9))


def predict_sequence(data: Dataset, gradients: Gradients, scales: Scales, rows: Array) -> Array:
    """Return the real and the open-loop predicted observations `[2, T, features]` of the longest sequence."""
    start = rows[[data.remaining[rows].argmax()]]
    real = data.take_sequences(start, min(PREDICTED_STEPS, int(data.remaining[start[0]])))
    changes = np.stack([real.changes, gradients.predict_changes(real.start, real.actions, real.given)])[:, :, 0]
    first = scales.mean + scales.obs * real.start[0, : len(scales.mean)]
    return np.asarray(first + scales.change * changes.cumsum(1))


def compare_returns(
    hyper: Hyperparameters, data: Dataset, gradients: Gradients, scales: Scales, starts: Array
) -> tuple[float, float]:
    """Return the mean sum of the imagined rewards from these rows on, and that of the real ones.

    Both last `horizon` steps, or as long as the real sequence. Terminal steps are left out, so `gradients` must be of
    a plant that cannot terminate.
    """
    real = data.take_sequences(starts, hyper.horizon)
    rows = data.follow_rows(starts, hyper.horizon)
    is_counted = (rows >= 0) & (data.terminated[rows] == 0)
    _, _, imagined = gradients.differentiate_policy(real, np.zeros_like(real.actions))
    of_model = scales.reward * imagined.rewards + scales.reward_mean
    of_plant = scales.reward * data.rewards[rows] + scales.reward_mean
    return float(of_model[is_counted].sum()) / len(starts), float(of_plant[is_counted].sum()) / len(starts)
