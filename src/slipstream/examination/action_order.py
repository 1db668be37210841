"""Tests whether a discrete action is a quantity, such as the size of an order."""

from __future__ import annotations

import numpy as np

from slipstream.envs.sampled_steps import Samples
from slipstream.nets.distributions import Head

MIN_CHOICES = 6  # fewer cost little as separate logits
MIN_STEPS = 100
MAX_FEATURES = 256
MIN_EXPLAINED = 0.8  # of an effect of the action, by a straight line


def is_action_ordered(head: Head, samples: Samples) -> bool:
    """Tell whether the first action has an effect on the next observation that is linear in its number."""
    if not head.choices or min(head.sizes) < MIN_CHOICES or len(samples.before) < MIN_STEPS:
        return False
    before = np.nan_to_num(np.array(samples.before, np.float64)[:, :MAX_FEATURES])
    effects = np.nan_to_num(np.array(samples.after, np.float64)[:, :MAX_FEATURES])
    actions = np.array(samples.actions)[:, 0].astype(np.int64)
    known = np.column_stack([np.ones(len(before)), (before - before.mean(0)) / np.maximum(before.std(0), 1e-30)])
    effects -= effects.mean(0)
    residuals = effects - known @ np.linalg.lstsq(known, effects, rcond=1e-6)[0]

    counts = np.bincount(actions)
    means = np.zeros((len(counts), residuals.shape[1]))
    np.add.at(means, actions, residuals / counts[actions, None])
    total = np.square(residuals).sum(0)
    by_action = counts @ np.square(means)
    chance = (total - by_action) * len(counts) / max(1, len(actions) - len(counts))
    centred = actions - actions.mean()
    by_line = np.square(centred @ residuals) / max(centred @ centred, 1.0)
    has_effect = (by_action > 3 * chance) & (total > 1e-9 * np.square(effects).sum(0))
    return bool((has_effect & (by_line > MIN_EXPLAINED * (by_action - chance))).any())
