"""Elo ratings of players from the games between them.

The model is Bradley and Terry's (1952, "Rank analysis of incomplete block designs"): the expected score at a rating
difference d is 1 / (1 + 10^(-d / 400)), and a draw is half a win. Ratings are maximum-likelihood estimates with a prior
of one draw for each pair, which keeps the rating of a 100 % score finite.

Games are resampled in pairs, one from each seat, because the two may share an opening.
"""

from __future__ import annotations

from dataclasses import asdict, dataclass

import numpy as np
from numpy.typing import NDArray

from slipstream.config.values import Json
from slipstream.rollout import Array
from slipstream.verdict.statistics.intervals import find_central_interval

SCALE = 400 / np.log(10)
PRIOR_DRAWS = 1.0  # virtual draws for each pair of players
POINTS = np.arange(5) / 2  # a player's possible points from a pair of games
UNSEEN = np.array([0.5, 0.0, 0.0, 0.0, 0.5])  # the prior game in a resample: half a pair lost, half a pair won
RESAMPLES = 1000


@dataclass(frozen=True)
class Rating:
    """A player's Elo rating and its 95 % interval."""

    elo: float
    low: float
    high: float

    def to_dict(self) -> Json:
        """Return the fields as a JSON-compatible dict."""
        return asdict(self)


def rate_players(pairs: NDArray[np.int64], anchor: int | None = None, seed: int = 0) -> list[Rating]:
    """Ratings with 95 % bootstrap intervals.

    Args:
        pairs: `[P, P, 5]`, how many pairs of games gave player i 0, 1/2, 1, 3/2, 2 points against j; only j > i
            is read.
        anchor: the player whose rating is 0; without one the mean is 0.
        seed: of the resamples.
    """
    best = fit_ratings(*_tabulate_pairs(pairs), anchor)
    low, high = find_central_interval(fit_ratings(*_tabulate_pairs(_resample(pairs, seed)), anchor))
    return [Rating(float(b), float(min(a, b)), float(max(b, c))) for a, b, c in zip(low, best, high, strict=True)]


def fit_ratings(points: Array, games: Array, anchor: int | None = None) -> Array:
    """Maximum-likelihood ratings `[..., P]`, by Newton's method.

    Args:
        points: `[..., P, P]`, what i scored against j.
        games: `[..., P, P]`, games between i and j.
        anchor: the player whose rating is 0; without one the mean is 0.
    """
    count = points.shape[-1]
    others = 1 - np.eye(count)
    points, games = (points + PRIOR_DRAWS / 2) * others, (games + PRIOR_DRAWS) * others
    x = np.zeros(points.shape[:-1])
    for _ in range(200):
        expected = 1 / (1 + np.exp(x[..., None, :] - x[..., :, None]))
        grad = (points - games * expected).sum(-1)
        weight = games * expected * (1 - expected)
        curvature = weight.sum(-1)[..., None] * np.eye(count) - weight
        step = np.linalg.solve(curvature + 1, grad[..., None])[..., 0]  # + 1 keeps the sum of the ratings fixed
        largest = np.abs(step).max(-1, keepdims=True)
        x += step / np.maximum(1, largest)  # a full step could overshoot far from the optimum
        if largest.max() < 1e-10:
            break
    origin = x.mean(-1) if anchor is None else x[..., anchor]
    return np.asarray(SCALE * (x - origin[..., None]))


def _tabulate_pairs(pairs: Array) -> tuple[Array, Array]:
    """Points and games `[..., P, P]` of pairs `[..., P, P, 5]` for j > i."""
    upper = np.triu(np.ones(pairs.shape[-3:-1]), 1)
    made, played = pairs @ POINTS * upper, 2 * pairs.sum(-1) * upper
    flipped, games = np.swapaxes(played - made, -1, -2), played + np.swapaxes(played, -1, -2)
    return made + flipped, games


def _resample(pairs: NDArray[np.int64], seed: int) -> NDArray[np.int64]:
    """`[RESAMPLES, P, P, 5]`: bootstrap samples of the played pairs and the prior."""
    rng = np.random.default_rng(seed)
    drawn = np.zeros((RESAMPLES, *pairs.shape), np.int64)
    for i, j in zip(*np.triu_indices(len(pairs), 1), strict=True):
        weights = pairs[i, j] + PRIOR_DRAWS / 2 * UNSEEN
        drawn[:, i, j] = rng.multinomial(int(pairs[i, j].sum()), weights / weights.sum(), RESAMPLES)
    return drawn
