"""Ridge regressions that test whether the rows of a table are interchangeable.

The shared model has the same weights for every row. From a row, its action, the mean row and the other features it
predicts the row's change, its mask and its action; the sum over the rows predicts the reward. Two comparisons of
cross-validated errors follow from it:

    alignment  the shared model must lose if an action or a column is shuffled across the rows
    identity   a model that knows a row's place must not gain on the shared model's residuals

Each target has variance 1, so a gain is a fraction of its variance.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import pairwise

import numpy as np

from slipstream.rollout import Array

FOLDS = 4  # of consecutive steps, as neighbouring steps are alike
BLOCKS = 20  # of consecutive steps, whose means are taken as independent
PENALTIES = (1e-5, 1e-2, 1e-1, 1.0, 1e3)  # for each sample; the last one predicts nothing
MAX_FEATURES = 300  # of one regression
MAX_MULTIPLIED_COLUMNS = 6  # more get their squares alone
OUTLIER = 6.0  # standard deviations, at which values are clipped
REWARD, MASK, ACTION, CHANGE = "reward", "mask", "action", "change"

Target = tuple[str, int]  # its kind, and its column
Errors = dict[Target, Array]  # the mean squared error of each step


@dataclass(frozen=True)
class RowSteps:
    """N steps of a table with R rows. All numbers are standardized.

    Attributes:
        rows, changes: `[N, R, columns]`.
        is_present: `[N, R]`, False for padding.
        has_change: `[N, R]`, the row is present before and after the step.
        actions, masks: `[N, R, width]` of each row; the width may be 0.
        context: `[N, features]`, the other features and actions.
        rewards: `[N]`.
    """

    rows: Array
    changes: Array
    is_present: Array
    has_change: Array
    actions: Array
    masks: Array
    context: Array
    rewards: Array


@dataclass(frozen=True)
class Gain:
    """The fraction of a target's variance that one model predicts beyond another, and its t statistic."""

    size: float
    t: float


def standardize(values: Array) -> Array:
    """Give each entry of the last axis mean 0 and variance 1, or only zeros if it is constant."""
    axes = tuple(range(values.ndim - 1))
    values = np.nan_to_num(values.astype(np.float64), posinf=0, neginf=0)
    for _ in range(2):  # the second time without the weight of outliers
        deviation = values.std(axes)
        varies = deviation > 1e-6 * np.abs(values).max(axes, initial=0)
        values = np.clip((values - values.mean(axes)) * varies / np.where(varies, deviation, 1), -OUTLIER, OUTLIER)
    return values


def compare_errors(better: Errors, worse: Errors) -> dict[Target, Gain]:
    """Measure the gain on each target that both models predict."""
    gains = {}
    for target in better.keys() & worse.keys():
        blocks = np.array([block.mean() for block in np.array_split(worse[target] - better[target], BLOCKS)])
        error = blocks.std(ddof=1) / np.sqrt(BLOCKS)
        gains[target] = Gain(float(blocks.mean()), float(blocks.mean() / max(error, 1e-9)))
    return gains


class SharedModel:
    """The cross-validated residuals `[N, R, targets]` of each kind of target; those of the reward have one row."""

    def __init__(self, steps: RowSteps) -> None:
        self.steps = steps
        self.state = _list_state_terms(steps)
        self.own = _join(self.state, steps.actions, steps.actions**2, _multiply(steps.actions, self.state, steps))
        mean_row = steps.rows.mean(1)
        surroundings = _repeat_for_rows(_join(steps.context, mean_row), steps)
        crossed = _multiply_all(steps.actions, surroundings)
        pooled = self.own.mean(1)

        of_state = _join(self.state, surroundings)
        of_step = _join(self.own, surroundings, crossed, _repeat_for_rows(pooled, steps))
        of_reward = _join(pooled, steps.context, crossed.mean(1), steps.context**2, steps.actions.mean(1) ** 2)
        self.residuals = {
            REWARD: _predict_rows(of_reward[:, None], steps.rewards[:, None, None]),
            MASK: _predict_rows(of_state, steps.masks),
            ACTION: _predict_rows(of_state, steps.actions),
            CHANGE: _predict_rows(of_step * steps.has_change[..., None], steps.changes),
        }
        self.errors = _measure_errors(self.residuals)

    def measure_identity_gains(self) -> list[dict[Target, Gain]]:
        """Measure the gains of models that tell the rows apart."""
        models = self._fit_each_row(), self._fit_flat(), self._fit_neighbours(), self._fit_odd_part()
        return [compare_errors(_measure_errors(residuals), self.errors) for residuals in models]

    def _list_row_targets(self) -> list[tuple[str, Array, Array]]:
        """List each kind with the terms that may predict it, and the weight `[N, R, 1]` of its samples."""
        steps = self.steps
        ones = np.ones_like(self.state[..., :1])
        state = _join(steps.rows, steps.is_present[..., None])
        both = _join(state, steps.actions)
        return [(MASK, state, ones), (ACTION, state, ones), (CHANGE, both, ones * steps.has_change[..., None])]

    def _fit_each_row(self) -> dict[str, Array]:
        """Give each row its own weights."""
        context = _repeat_for_rows(self.steps.context, self.steps)
        by_term = self.own.transpose(0, 2, 1).reshape(len(self.own), 1, -1)
        left = {REWARD: _predict_rows(by_term, self.residuals[REWARD])}
        for kind, _, weights in self._list_row_targets():
            terms = self.own if kind == CHANGE else self.state
            features = (_add_constant(_join(terms, context)) * weights).transpose(1, 0, 2)[:, :, None]
            targets = self.residuals[kind].transpose(1, 0, 2)[:, :, None]
            left[kind] = _cross_validate(features, targets)[:, :, 0].transpose(1, 0, 2)
        return left

    def _fit_flat(self) -> dict[str, Array]:
        """Let each row's targets depend on every feature and action, as a network on the flattened table does."""
        left = {}
        for kind, terms, weights in self._list_row_targets():
            flat = _add_constant(terms.reshape(len(terms), 1, -1))
            residuals = self.residuals[kind]
            fitted = _cross_validate(flat[None], residuals.reshape(1, len(flat), 1, -1))
            left[kind] = fitted.reshape(residuals.shape) * weights
            if kind == CHANGE:
                left[REWARD] = _predict_rows(flat, self.residuals[REWARD])
        return left

    def _fit_odd_part(self) -> dict[str, Array]:
        """Fit the reward by random nonlinear features f(rows) - f(rows in reverse), which no symmetric function has."""
        rows = self.steps.rows
        rng = np.random.default_rng(0)
        weights = rng.standard_normal((rows[0].size, MAX_FEATURES)) / np.sqrt(rows[0].size)
        phases = rng.uniform(0, 2 * np.pi, MAX_FEATURES)
        forward, backward = (
            np.cos(each.reshape(len(rows), 1, -1) @ weights + phases) for each in (rows, rows[:, ::-1])
        )
        return {REWARD: _predict_rows(forward - backward, self.residuals[REWARD], has_constant=False)}

    def _fit_neighbours(self) -> dict[str, Array]:
        """Let each row's targets depend on the rows above and below it, which needs far fewer samples."""
        left = {}
        for kind, terms, weights in self._list_row_targets():
            above, below = np.roll(terms, 1, 1), np.roll(terms, -1, 1)
            left[kind] = _predict_rows(_join(above, below) * weights, self.residuals[kind], has_constant=False)
        return left


def explain_columns(steps: RowSteps, columns: Array) -> Errors:
    """Predict some columns from the others in the same row."""
    others = _join(np.delete(steps.rows, columns, -1), steps.is_present[..., None])
    features = _join(others, others**2, _repeat_for_rows(steps.rows.mean(1), steps))
    return _measure_errors({"column": _predict_rows(features, steps.rows[..., columns])})


def _list_state_terms(steps: RowSteps) -> Array:
    rows = steps.rows
    products = rows**2
    if rows.shape[-1] <= MAX_MULTIPLIED_COLUMNS:
        first, second = np.triu_indices(rows.shape[-1])
        products = rows[..., first] * rows[..., second]
    return _join(rows, steps.is_present[..., None], products)


def _multiply(actions: Array, state: Array, steps: RowSteps) -> Array:
    """Multiply the actions by the linear terms of their rows."""
    return _multiply_all(actions, state[..., : steps.rows.shape[-1] + 1])


def _multiply_all(first: Array, second: Array) -> Array:
    products = first[..., None] * second[..., None, :]
    return products.reshape(*first.shape[:-1], first.shape[-1] * second.shape[-1])


def _join(*parts: Array) -> Array:
    return np.concatenate(parts, -1, dtype=np.float32)


def _add_constant(features: Array) -> Array:
    return _join(np.ones((*features.shape[:-1], 1)), features[..., :MAX_FEATURES])


def _repeat_for_rows(values: Array, steps: RowSteps) -> Array:
    return np.broadcast_to(values[:, None], (*steps.is_present.shape, values.shape[-1]))


def _measure_errors(residuals: dict[str, Array]) -> Errors:
    errors = {}
    for kind, values in residuals.items():
        for column, error in enumerate(np.square(values).mean(1).T):
            errors[kind, column] = error
    return errors


def _predict_rows(features: Array, targets: Array, has_constant: bool = True) -> Array:
    """Return the residuals `[N, R, targets]` of one regression for all rows. A row without features is no sample."""
    if has_constant:
        features = _join(np.asarray(features.any(-1, keepdims=True)), features[..., :MAX_FEATURES])
    return np.asarray(_cross_validate(features[None], targets[None])[0])


def _cross_validate(features: Array, targets: Array) -> Array:
    """Return the held-out residuals of independent ridge regressions.

    Args:
        features: `[regressions, N, samples of a step, features]`.
        targets: `[regressions, N, samples of a step, targets]`. Each gets the penalty that suits it best.
    """
    if not targets.size:
        return targets
    count, steps, samples, width = features.shape
    x = features.reshape(count, steps * samples, width).astype(np.float64)
    y = targets.reshape(count, steps * samples, -1).astype(np.float64)
    edges = np.linspace(0, steps, FOLDS + 1).astype(int) * samples
    folds = [slice(*ends) for ends in pairwise(edges)]
    grams = np.array([x[:, fold].transpose(0, 2, 1) @ x[:, fold] for fold in folds])
    moments = np.array([x[:, fold].transpose(0, 2, 1) @ y[:, fold] for fold in folds])

    residuals = np.empty((len(PENALTIES), *y.shape))
    for fold, gram, moment in zip(folds, grams.sum(0) - grams, moments.sum(0) - moments, strict=True):
        for index, penalty in enumerate(PENALTIES):
            weights = np.linalg.solve(gram + penalty * steps * samples * np.eye(width), moment)
            residuals[index, :, fold] = y[:, fold] - np.clip(x[:, fold] @ weights, -OUTLIER, OUTLIER)
    best = np.square(residuals).sum((1, 2)).argmin(0)
    return np.take_along_axis(residuals, best[None, None, None], 0).reshape(targets.shape)
