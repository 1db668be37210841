"""Fits linear dynamics and a quadratic cost to one weighting of the data, in standardized units."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from enum import IntEnum

import numpy as np

from slipstream.learners.search.identification.data import PlantData
from slipstream.learners.search.identification.regression import RIDGE, fit_quadratic, regress
from slipstream.nets.small.feedback import Feedback
from slipstream.rollout import Array

MAX_SAMPLES = 12_000
MIN_CALM_SAMPLES, CALM_FRACTION, CALM_REACH = 300, 0.15, 10
SAMPLES_PER_WEIGHT = 3
PASSES = 3
CURVED = 0.05  # of a feature's linear residual, which remains when squares explain it
COST_ORDERS = (1, 4, 8, 16)
MAX_HIDDEN_STATES, HORIZON = 8, 32
HIDDEN_STATE_ADVANTAGE = 0.8  # of the error of a cost on one observation, below which one on hidden states replaces it


class Weighting(IntEnum):
    """Which steps a fit trusts."""

    CALM = 0  # those far from any high cost, where the plant is nearest to linear
    ROBUST = 1  # all, less so after high costs
    PLAIN = 2


@dataclass
class Model:
    """A plant with x = (1, u, z): the next outputs are x `dynamics`, and a step costs x' `cost` x.

    Attributes:
        projection, offset: give the outputs of an observation. A row of zeros is a feature that is left out.
        centre, scale: of raw actions.
        moments: of x in the data.
        cost_unit: the environment's cost that is 1 here.
    """

    projection: Array
    offset: Array
    centre: Array
    scale: Array
    dynamics: Array
    moments: Array
    cost: Array
    cost_unit: float

    @property
    def order(self) -> int:
        """The rows in its window."""
        return (len(self.dynamics) - 1 - len(self.centre)) // (len(self.offset) + len(self.centre))

    def standardize(self, rows: Array) -> Array:
        """Convert rows of observations and raw actions, which may have further columns."""
        features = self.projection.shape[1]
        actions = rows[:, features : features + len(self.centre)]
        return np.hstack([rows[:, :features] @ self.projection.T + self.offset, (actions - self.centre) / self.scale])

    def measure_errors(self, episodes: list[Array]) -> Array:
        """Return the RMS error of each predicted output in these episodes, as a fraction of its deviation there."""
        outputs = len(self.offset)
        windows = [
            gather_windows(self.standardize(rows), np.arange(self.order, len(rows)), self.order + 1)
            for rows in episodes
        ]
        seen, inputs = split_windows(np.concatenate([np.zeros((0, len(self.dynamics) + outputs)), *windows]), outputs)
        if not len(seen):
            return np.full(outputs, np.nan)
        errors = np.sqrt(np.square(seen - inputs @ self.dynamics).mean(0))
        return np.asarray(errors / np.maximum(seen.std(0), 1e-12))


def gather_windows(rows: Array, at: Array, lags: int) -> Array:
    """Return (1, row t, row t - 1, ...) for each t in `at`."""
    window = rows[at[:, None] - np.arange(lags)].reshape(len(at), lags * rows.shape[1])
    return np.column_stack([np.ones(len(at)), window])


def split_windows(windows: Array, outputs: int) -> tuple[Array, Array]:
    """Split windows into their newest outputs and the x that has led to those."""
    return windows[:, 1 : 1 + outputs], np.delete(windows, np.s_[1 : 1 + outputs], 1)


class Fit:
    """The weighted and standardized data with their cost, and the model of each order on demand."""

    def __init__(self, data: PlantData, sizes: Feedback, weighting: Weighting, rng: np.random.Generator) -> None:
        self.sizes = sizes
        self.ages = data.ages
        self.passes = 1 if weighting == Weighting.PLAIN else PASSES
        rows = data.rows.astype(np.float64)
        excess = rows[:, -1] - rows[data.ages > 0, -1].min()
        self.at = _choose_samples(data, excess, weighting, rng)
        self.weights = _weigh_samples(data.ages, excess, self.at, weighting)
        self.excess = excess[self.at]
        self.cost_unit = float(np.ptp(np.quantile(self.excess, [0.25, 0.75]))) or 1.0
        centre, scale = _measure_units(rows[self.at, :-1], self.weights)
        features = sizes.features
        projection = _project_features(
            (rows[self.at, :features] - centre[:features]) / scale[:features], self.weights, sizes
        )
        projection /= scale[:features]
        nothing = np.zeros((0, 0))
        self.units = Model(
            projection,
            -projection @ centre[:features],
            centre[features:],
            scale[features:],
            nothing,
            nothing,
            nothing,
            1,
        )
        self.rows = self.units.standardize(rows)
        self.dynamics: dict[int, tuple[Array, Array]] = {}
        self.cost_error, self.cost = min(self._list_costs(), key=lambda fit: fit[0])

    def allows(self, order: int) -> bool:
        """Tell whether the data suffice for a window of so many rows."""
        samples = int((self.ages[self.at] >= order).sum())
        return order == 1 or (order <= self.sizes.lags and SAMPLES_PER_WEIGHT * order * self.sizes.row <= samples)

    def estimate_order(self, orders: Iterable[int]) -> int:
        """Choose the order by the Bayesian information criterion. One long regression contains all shorter ones."""
        allowed = sorted(filter(self.allows, orders))
        is_full, following, inputs = self._gather(allowed[-1])
        rows = np.hstack([inputs, following]) * np.sqrt(self.weights[is_full] / self.weights[is_full].sum())[:, None]
        factor = np.linalg.cholesky(rows.T @ rows + RIDGE * np.eye(rows.shape[1]))
        explained = np.square(factor[inputs.shape[1] :])

        def compute_criterion(order: int) -> float:
            size = 1 + self.sizes.actions + order * self.sizes.row
            return float(np.log(explained[:, size:].sum(1)).mean() + size * np.log(len(rows)) / len(rows))

        return min(allowed, key=compute_criterion)

    def make_model(self, order: int) -> Model:
        """Fit the model with a window of so many rows."""
        dynamics, moments = self._fit_dynamics(order)
        lift = lift_to_two_rows(dynamics, self.sizes.actions)
        cost = lift.T @ self.cost @ lift
        if order > 1 and self.sizes.outputs < MAX_HIDDEN_STATES:
            error, hidden = self._fit_cost_of_hidden_states(order)
            cost = hidden if error < HIDDEN_STATE_ADVANTAGE * self.cost_error else cost
        units = self.units
        return Model(
            units.projection,
            units.offset,
            units.centre,
            units.scale,
            dynamics,
            moments,
            cost / self.cost_unit,
            self.cost_unit,
        )

    def _gather(self, order: int) -> tuple[Array, Array, Array]:
        """Return which samples have a full window, and their next outputs and inputs."""
        is_full = self.ages[self.at] >= order
        return is_full, *split_windows(gather_windows(self.rows, self.at[is_full], order + 1), self.sizes.outputs)

    def _fit_dynamics(self, order: int) -> tuple[Array, Array]:
        if order not in self.dynamics:
            is_full, following, inputs = self._gather(order)
            self.dynamics[order] = regress(inputs, following, self.weights[is_full], self.passes)
        return self.dynamics[order]

    def _list_costs(self) -> list[tuple[float, Array]]:
        """Fit forms in (1, next row, row) that read one observation: the next, the last, or the predicted next."""
        outputs, row = self.sizes.outputs, self.sizes.row
        seen = gather_windows(self.rows, self.at, 2)
        predicted = seen.copy()  # without the sensors' noise, which would flatten the fit
        order = max(filter(self.allows, COST_ORDERS))
        is_full, _, inputs = self._gather(order)
        predicted[is_full, 1 : 1 + outputs] = inputs @ self._fit_dynamics(order)[0]
        following, last = np.s_[1 : 1 + outputs], np.s_[1 + row : 1 + row + outputs]
        costs = []
        for windows, unread in ((seen, last), (seen, following), (predicted, last)):
            pick = np.delete(np.eye(1 + 2 * row), unread, 1)
            error, form = fit_quadratic(windows @ pick, self.excess, self.weights, self.passes)
            costs.append((error, pick @ form @ pick.T))
        return costs

    def _fit_cost_of_hidden_states(self, order: int) -> tuple[float, Array]:
        """A cost may depend on states that no sensor shows. The model's free response reveals those that it needs."""
        dynamics, moments = self._fit_dynamics(order)
        outputs, actions = self.sizes.outputs, self.sizes.actions
        size = len(dynamics)
        x = np.diag(np.arange(size) > actions).astype(np.float64)
        responses = []
        for _ in range(HORIZON):
            following = dynamics.T @ x
            responses.append(following / max(1.0, float(np.sqrt(np.trace(following @ moments @ following.T)))))
            x = np.vstack([np.zeros((1 + actions, size)), following, x[1 : size - outputs - actions]])
        response = np.vstack(responses)
        variances, axes = np.linalg.eigh(response @ moments @ response.T)
        largest = np.flatnonzero(variances > 1e-8 * variances[-1])[-MAX_HIDDEN_STATES:]
        states = (axes[:, largest] / np.sqrt(variances[largest])).T @ response
        pick = np.vstack([np.eye(1 + actions, size), states]).T
        is_full, _, inputs = self._gather(order)
        weights = self.weights[is_full]
        error, form = fit_quadratic(inputs @ pick, self.excess[is_full], weights / weights.sum(), self.passes)
        return error, pick @ form @ pick.T


def lift_to_two_rows(dynamics: Array, actions: int) -> Array:
    """Return the matrix that maps x to (1, next row, row)."""
    identity = np.eye(len(dynamics))
    return np.vstack([identity[0], dynamics.T, identity[1 : 1 + dynamics.shape[1] + 2 * actions]])


def _choose_samples(data: PlantData, excess: Array, weighting: Weighting, rng: np.random.Generator) -> Array:
    at = np.flatnonzero(data.ages > 0)
    if weighting == Weighting.CALM:  # what comes shortly before a divergence is already far from linear
        left = data.count_following_rows()[at]
        lags = range(-CALM_REACH, CALM_REACH + 1, 2)
        around = np.max([excess[at + np.clip(lag, 1 - data.ages[at], left)] for lag in lags], 0)
        at = np.sort(at[np.argsort(around, kind="stable")[: max(int(CALM_FRACTION * len(at)), MIN_CALM_SAMPLES)]])
    if len(at) > MAX_SAMPLES:  # prefer what is recent and what is excited
        chance = (1 + 3 * data.is_excited[at]) * np.arange(1, len(at) + 1)
        at = np.sort(rng.choice(at, MAX_SAMPLES, replace=False, p=chance / chance.sum()))
    return at


def _weigh_samples(ages: Array, excess: Array, at: Array, weighting: Weighting) -> Array:
    weights = np.ones(len(at))
    if weighting != Weighting.PLAIN:
        lately = np.max([excess[at - np.minimum(lag, ages[at] - 1)] for lag in range(1, 5)], 0)
        weights /= np.square(1 + lately / (np.quantile(lately, 0.9) + 1e-12))
    return np.asarray(weights / weights.sum())


def _measure_units(rows: Array, weights: Array) -> tuple[Array, Array]:
    centre = weights @ rows
    scale = np.sqrt(weights @ np.square(rows - centre))
    return centre, np.where(scale > 1e-7 * np.abs(centre), scale, 1.0)


def _project_features(x: Array, weights: Array, sizes: Feedback) -> Array:
    """Keep the standardized features that vary and are not curved, or else the principal components of those."""
    is_kept = weights @ np.square(x) > 0.5
    is_kept[_find_curved_features(x, weights)] = False
    projection = np.zeros((sizes.outputs, sizes.features))
    if is_kept.sum() <= sizes.outputs:
        projection[np.arange(is_kept.sum()), np.flatnonzero(is_kept)] = 1
        return projection
    variances, axes = np.linalg.eigh((x[:, is_kept].T * weights) @ x[:, is_kept])
    largest = np.flatnonzero(variances > 1e-6)[::-1][: sizes.outputs]
    projection[np.ix_(np.arange(len(largest)), is_kept)] = (axes[:, largest] / np.sqrt(variances[largest])).T
    return projection


def _find_curved_features(x: Array, weights: Array) -> list[int]:
    """Find those that squares of the others explain, such as a cosine beside its sine. They would be spurious modes."""
    count = x.shape[1]
    terms = np.column_stack([np.ones(len(x)), x, np.square(x)])
    moments = (terms.T * weights) @ terms + 1e-9 * np.eye(1 + 2 * count)
    found: list[int] = []
    for feature in np.argsort(-np.abs(weights @ x**3)).tolist():
        others = 1 + np.setdiff1d(np.arange(count), [feature, *found])
        choices = np.r_[1 + feature, 0, others], np.r_[1 + feature, 0, others, others + count]
        linear, squared = (1 / np.linalg.inv(moments[np.ix_(each, each)])[0, 0] for each in choices)
        if linear > 0.1 and squared < CURVED * linear:
            found.append(feature)
    return found
