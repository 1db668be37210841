"""Whether an environment is partially observable: does the history predict what the observation does not?

Ridge regression predicts the reward and the change of the observation from the observation and the action, with random
nonlinear features. It is then given one earlier step too. Both are judged on steps that they were not fitted to.
Where observations repeat exactly, steps are also compared in pairs, which finds any dependence, however nonlinear.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np

from slipstream.rollout import Array

MAX_FEATURES = 64  # features of an observation or an action; with more, a few thousand steps decide nothing
MIN_SAMPLES = 40  # samples of a regression
LAGS = 8
RANDOM_FEATURES = 128
FOLDS = 4
MIN_EXPLAINED_GAIN = 0.3  # the fraction of a target's variance that history must explain in addition
MAX_RESIDUAL_FRACTION = 0.25  # and the largest fraction of the error that it may leave
MIN_EXPECTED_DISAGREEMENTS = 10  # that chance must predict among pairs of steps before their absence is evidence
MIN_NOISE_FRACTION = 0.2  # the fraction of a feature's variance from which its noise is worth filtering


@dataclass(frozen=True)
class Transitions:
    """Consecutive steps `[N, ...]` of one environment; `age` counts the steps of the episode before each."""

    obs: Array
    action: Array
    reward: Array
    next_obs: Array
    age: Array
    terminated: Array


def detect_hidden_state(steps: Transitions) -> str:
    """Describe the signal that history predicts and the observation does not; the text is empty if there is none."""
    if len(steps.age) < MIN_SAMPLES or not all(np.isfinite(a).all() for a in (steps.obs, steps.next_obs, steps.reward)):
        return ""
    rows = np.arange(len(steps.age))
    moving = rows[~steps.terminated & (steps.age > 0)]
    change = _standardize_columns((steps.next_obs - steps.obs)[moving])
    if change.size and _find_explained_targets(steps, moving, change, [moving - 1]).mean() >= 0.5:
        return "the previous step predicts the next observation"
    if change.size and _find_noisy_features(steps, moving).mean() >= 0.5:
        return "earlier steps average out the noise of the observation"
    delayed = [np.where(steps.age[moving] >= lag, moving - lag, moving) for lag in range(2, LAGS + 1)]
    if change.size and _find_explained_targets(steps, moving, change, delayed).mean() >= 0.5:
        return "an earlier step predicts the next observation, as after a delay"
    rewarded = rows[steps.reward != 0]  # of sparse rewards, which one comes may be predicted, if not when
    for chosen in [rows, rewarded][: 1 + (len(rewarded) < len(rows) / 2)]:
        age, reward = steps.age[chosen], _standardize_columns(steps.reward[chosen, None])
        earlier = [chosen - np.minimum(lag, age) for lag in range(1, LAGS + 1)] + [chosen - age]
        if reward.size and (
            _find_explained_targets(steps, chosen, reward, earlier).any()
            or _history_explains_rewards(steps, chosen, earlier)
        ):
            return "earlier steps predict the reward"
    return ""


def _find_noisy_features(steps: Transitions, rows: Array) -> Array:
    """Mark the features with much measurement noise.

    It enters the errors of two successive predictions with opposite signs. Noise of the process itself leaves them
    uncorrelated, and dynamics that the regression cannot fit correlate them positively.
    """
    following = _standardize_columns(steps.next_obs[rows])
    successive = np.flatnonzero(np.diff(rows) == 1)
    if len(successive) < MIN_SAMPLES or not following.size:
        return np.zeros(1, bool)
    errors = _compute_residuals(_build_current_features(steps, rows), following)
    variance, covariance = np.square(errors).mean(0), (errors[successive] * errors[successive + 1]).mean(0)
    return np.asarray((variance > MIN_NOISE_FRACTION) & (covariance < -variance * 4 / np.sqrt(len(successive))))


def _history_explains_rewards(steps: Transitions, rows: Array, earlier: list[Array]) -> bool:
    """Whether steps of equal observation and action differ in their rewards, unless an earlier step is equal too."""
    now, reward = _label_equal_rows(steps.obs[rows], steps.action[rows]), steps.reward[rows]
    outcome = _label_equal_rows(now, reward)
    others = np.bincount(now)[now]
    chance = (others - np.bincount(outcome)[outcome]) / np.maximum(others - 1, 1)  # that another such step disagrees
    for past in earlier:
        alike = _label_equal_rows(now, steps.obs[past])
        order = np.argsort(alike, kind="stable")
        pairs = np.flatnonzero(np.diff(alike[order]) == 0)
        first, second = order[pairs], order[pairs + 1]
        expected = float((chance[first] + chance[second]).sum()) / 2
        differing = np.count_nonzero(reward[first] != reward[second])
        if (
            expected >= max(MIN_EXPECTED_DISAGREEMENTS, MIN_EXPLAINED_GAIN * len(pairs) / 2)
            and differing < MAX_RESIDUAL_FRACTION * expected
        ):
            return True
    return False


def _label_equal_rows(*columns: Array) -> Array:
    """Label each row with an integer that equal rows share."""
    rows = np.ascontiguousarray(np.column_stack(columns), np.float64)
    return np.unique(rows.view(f"V{rows.strides[0]}").ravel(), return_inverse=True)[1]


def _build_current_features(steps: Transitions, rows: Array) -> Array:
    """The features of a regression on the observation and the action."""
    obs, action, rng = steps.obs[rows], steps.action[rows], np.random.default_rng(0)
    now = _standardize_columns(np.hstack([obs, action]))
    planes = rng.standard_normal((now.shape[1], min(RANDOM_FEATURES, len(rows) // 8))) / np.sqrt(now.shape[1] or 1)
    bent = np.cos(np.float32(now @ planes + rng.uniform(0, 2 * np.pi, planes.shape[1])))
    return np.hstack([now, _standardize_columns(np.hstack([*_build_interaction_terms(obs, action, len(rows)), bent]))])


def _find_explained_targets(steps: Transitions, rows: Array, targets: Array, earlier: list[Array]) -> Array:
    """Mark the targets `[len(rows), K]` that the most promising choice of earlier steps explains."""
    if len(rows) < MIN_SAMPLES:
        return np.zeros(1, bool)
    obs, action, present = steps.obs[rows], steps.action[rows], _build_current_features(steps, rows)
    residuals = _compute_residuals(present, targets)
    without = np.square(residuals).mean(0)
    if without.max() < MIN_EXPLAINED_GAIN:
        return np.zeros(1, bool)

    def build_features(past: Array) -> Array:
        seen = np.hstack([obs - steps.obs[past], steps.action[past] * (past < rows)[:, None]])
        return _standardize_columns(np.hstack([seen, *_build_interaction_terms(seen, action, len(rows))]))

    best = max(map(build_features, earlier), key=lambda x: float(np.abs(x.T @ residuals).max(initial=0)))
    error = np.square(_compute_residuals(np.hstack([present, best]), targets)).mean(0)
    return np.asarray((np.minimum(without, 1) - error > MIN_EXPLAINED_GAIN) & (error < MAX_RESIDUAL_FRACTION * without))


def _build_interaction_terms(features: Array, action: Array, samples: int) -> Iterator[Array]:
    """Each feature times each component of the action, if the samples are enough to fit that many."""
    if features.shape[1] * action.shape[1] <= min(RANDOM_FEATURES, samples // 4):
        yield (features[:, :, None] * action[:, None]).reshape(samples, -1)


def _standardize_columns(x: Array) -> Array:
    """The columns that vary, with mean 0 and variance 1."""
    if not len(x):
        return x
    deviation = x.std(0)
    varies = deviation > 1e-6 * np.abs(x).max(0)
    return np.asarray((x - x.mean(0))[:, varies] / deviation[varies])


def _compute_residuals(features: Array, targets: Array) -> Array:
    """The cross-validated errors of a regression; folds are contiguous, as neighbouring steps are alike."""
    features = np.hstack([features, np.ones((len(features), 1))])
    folds = list(zip(np.array_split(features, FOLDS), np.array_split(targets, FOLDS), strict=True))
    grams, moments = [x.T @ x for x, _ in folds], [x.T @ y for x, y in folds]
    gram, moment = sum(grams) + np.eye(features.shape[1]), sum(moments)
    errors = [x @ np.linalg.solve(gram - g, moment - m) - y for (x, y), g, m in zip(folds, grams, moments, strict=True)]
    return np.concatenate(errors)
