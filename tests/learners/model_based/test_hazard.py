"""The test of whether the policy has any influence on the ends of its episodes."""

from __future__ import annotations

from collections.abc import Callable

import numpy as np
import pytest

from slipstream.learners.model_based.hazard import are_ends_uncaused, fit_hazard

Hazard = Callable[[float, int], float]  # of the state and the age


def play(hazard: Hazard, seed: int, steps: int = 3_000) -> tuple[np.ndarray, np.ndarray, np.ndarray]:
    """The state settles from 3 towards 0, so late steps differ from early ones."""
    rng = np.random.default_rng(seed)
    rows = []
    x, age = 3.0, 0
    for _ in range(steps):
        x = 0.8 * x + 0.5 * rng.normal()
        ended = rng.random() < hazard(x, age)
        rows.append((x, age, ended))
        x, age = (3.0, 0) if ended else (x, age + 1)
    states, ages, ends = map(np.array, zip(*rows, strict=True))
    return states[:, None], ages, ends.astype(float)


@pytest.mark.parametrize(
    ("hazard", "least", "most"),
    [
        (lambda x, age: 0.04, 18, 20),
        (lambda x, age: 0.2 * (age > 15), 18, 20),
        (lambda x, age: x < -1.2, 0, 0),
        (lambda x, age: age > 10 and abs(x) > 1.5, 0, 0),
        (lambda x, age: 0.03 + (x < -1.6), 0, 0),
        (lambda x, age: 0.002, 0, 0),
    ],
    ids=["constant", "late", "a limit", "two limits", "a limit and chance", "too few"],
)
def test_only_ends_that_nothing_predicts_are_uncaused(hazard: Hazard, least: int, most: int) -> None:
    assert least <= sum(are_ends_uncaused(*play(hazard, seed)) for seed in range(20)) <= most


def test_the_hazard_is_the_rate_of_ends_or_follows_a_countdown() -> None:
    left = np.tile(np.arange(30), 100)
    ended = (left == 0).astype(float)
    assert fit_hazard(np.zeros((len(left), 0)), ended) == pytest.approx([np.log(1 / 29)])
    countdown = (left[:, None] - left.mean()) / left.std()
    slope, constant = fit_hazard(countdown, ended)
    probabilities = 1 / (1 + np.exp(-slope * countdown[:30, 0] - constant))
    assert probabilities[0] > 0.5 > 10 * probabilities[4:].max()
