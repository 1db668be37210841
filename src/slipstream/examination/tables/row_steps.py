"""Arranges the sampled steps of an environment by the rows of a possible table."""

from __future__ import annotations

from dataclasses import replace

import numpy as np
from gymnasium import spaces

from slipstream.envs.core.spaces import list_leaves
from slipstream.envs.description import Description
from slipstream.envs.sampled_steps import Samples
from slipstream.envs.tables.layout import RowAction
from slipstream.examination.tables.row_models import RowSteps, standardize
from slipstream.rollout import Array

# These bound the time of the regressions; what is left out makes them less sensitive.
MAX_ROW_SAMPLES, MIN_KEPT_STEPS = 24_000, 200
MAX_COLUMNS, MAX_ROW_OUTPUTS, MAX_CONTEXT = 16, 6, 24
TOLERANCE = 1e-4  # of the comparison with padding
ROUNDING = 1e-6  # of float32


class RowArranger:
    """Holds the steps as arrays. `outputs` are the actions as the policy's outputs: one-hot if discrete."""

    def __init__(self, env: Description, samples: Samples, rows: int, padding: float) -> None:
        kept = slice(max(MIN_KEPT_STEPS, MAX_ROW_SAMPLES // rows))
        self.env = env
        self.padding = padding
        self.before = np.nan_to_num(np.array(samples.before[kept], np.float64), posinf=0, neginf=0)
        self.after = np.nan_to_num(np.array(samples.after[kept], np.float64), posinf=0, neginf=0)
        self.continues = ~np.array(samples.terminated[kept])
        self.rewards = standardize(np.array(samples.rewards[kept])[:, None])[:, 0]
        self.outputs = _encode_actions(env, np.array(samples.actions[kept]))
        everything = np.ones(self.outputs.shape[1], bool)
        self.masks = np.array([everything if mask is None else mask for mask in samples.masks[kept]])

    def locate_outputs(self, link: RowAction, rows: int, first: int) -> Array:
        """Return the indices `[rows, width]` of a link's outputs, if `first` further actions precede the rows'."""
        indices = link.start + min(first, link.further) + np.arange(rows * link.width).reshape(rows, link.width)
        return indices[:, :MAX_ROW_OUTPUTS]

    def arrange(self, cells: Array, links: list[RowAction], first: int, context: Array | None = None) -> RowSteps:
        """Arrange the steps of the table with these cells. The features in `context` are the first of the others."""
        rows = len(cells)
        outputs = np.hstack([np.zeros((rows, 0), int), *(self.locate_outputs(link, rows, first) for link in links)])
        actions = self.outputs[:, outputs]
        before = self.before[:, cells]
        after = self.after[:, cells]
        is_present = self._find_present_rows(before)
        is_kept = np.ones_like(is_present)
        if len(links) == 1 and isinstance(list_leaves(self.env.action_space)[links[0].leaf], spaces.Discrete):
            after, is_kept = _reopen_gaps(before, after, actions[..., 0] > 0)
        has_change = is_present & self._find_present_rows(after) & is_kept & self.continues[:, None]

        others = np.setdiff1d(np.arange(self.before.shape[1]), cells)
        if context is not None:
            others = np.concatenate([context.ravel(), np.setdiff1d(others, context)])
        plain = standardize(np.hstack([self.before[:, others], np.delete(self.outputs, outputs.ravel(), 1)]))
        return RowSteps(
            rows=standardize(before[..., :MAX_COLUMNS]),
            changes=_standardize_changes(before, after, has_change)[..., :MAX_COLUMNS],
            is_present=is_present,
            has_change=has_change,
            actions=standardize(actions),
            masks=standardize(self.masks[:, outputs]),
            context=plain[:, plain.any(0)][:, :MAX_CONTEXT],
            rewards=self.rewards,
        )

    def _find_present_rows(self, rows: Array) -> Array:
        return np.asarray((np.abs(rows - self.padding) > TOLERANCE).any(-1))


def shuffle_actions(steps: RowSteps, columns: Array) -> RowSteps:
    """Give some of each step's row actions, with their masks, to other rows."""
    return replace(steps, actions=_shuffle(steps.actions, columns), masks=_shuffle(steps.masks, columns))


def shuffle_columns(steps: RowSteps, columns: Array) -> RowSteps:
    """Give some of each step's columns, with their changes, to other rows."""
    return replace(steps, rows=_shuffle(steps.rows, columns), changes=_shuffle(steps.changes, columns))


def _shuffle(values: Array, columns: Array) -> Array:
    order = np.random.default_rng(0).random(values.shape[:2]).argsort(1)
    shuffled = values.copy()
    shuffled[..., columns] = np.take_along_axis(values[..., columns], order[..., None], 1)
    return shuffled


def _standardize_changes(before: Array, after: Array, has_change: Array) -> Array:
    changes = np.zeros(before.shape)
    if has_change.any():
        known = (after - before)[has_change]
        exceeds_rounding = known.std(0) > ROUNDING * np.abs(before).max((0, 1))
        changes[has_change] = standardize(known * exceeds_rounding) / np.sqrt(has_change.mean())
    return changes


def _encode_actions(env: Description, actions: Array) -> Array:
    sizes = env.head.sizes if env.head.choices else ()
    one_hot = [actions[:, i, None] == np.arange(size) for i, size in enumerate(sizes)]
    return np.hstack([*one_hot, np.clip(actions[:, len(sizes) :], -1, 1)], dtype=np.float64)


def _reopen_gaps(before: Array, after: Array, is_chosen: Array) -> tuple[Array, Array]:
    """Move the rows of a list that closes the gap of the chosen row back to their places; mark those that remain."""
    is_below = np.cumsum(is_chosen, 1) > is_chosen
    moved_back = np.where(is_below[..., None], np.roll(after, 1, 1), after)
    scale = np.maximum(before.std((0, 1)), 1e-30)
    is_above = ~(is_below | is_chosen)
    distance = (np.abs(after - before) / scale).sum(-1)
    distance_back = (np.abs(moved_back - before) / scale).sum(-1)
    if is_below.any() and is_above.any():
        as_they_are = distance[is_below].mean()
        if max(distance_back[is_below].mean(), distance[is_above].mean()) < as_they_are / 2:
            return moved_back, ~is_chosen
    return after, np.ones_like(is_chosen)
