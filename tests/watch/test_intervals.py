"""Intervals hold where the truth is known."""

from __future__ import annotations

import numpy as np
import pytest

from benchmarks.learning import coverage
from slipstream.verdict.statistics.catastrophes import find_catastrophe
from slipstream.verdict.statistics.intervals import estimate_margin, estimate_mean, estimate_rate


@pytest.mark.parametrize("episodes", [2, 5, 8, 50])
def test_the_interval_covers_the_mean_in_95_of_100_cases(episodes: int) -> None:
    samples = np.random.default_rng(0).normal(size=(4_000, episodes))
    assert np.mean([abs(s.mean()) < estimate_margin(s.tolist()) for s in samples]) == pytest.approx(0.95, abs=0.012)


@pytest.mark.parametrize(("count", "total"), [(0, 1), (0, 112), (12, 50), (999, 1_000), (8, 8)])
def test_the_interval_of_a_rate_is_that_of_scipy(count: int, total: int) -> None:
    expected = pytest.importorskip("scipy.stats").binomtest(count, total).proportion_ci()
    interval = estimate_rate(count, total)
    assert (interval.low, interval.high) == pytest.approx(expected, abs=1e-9)


def test_without_a_failure_gaffke_s_bound_is_that_of_a_rate() -> None:
    assert estimate_mean([1.0] * 59, lowest=0.0).low == pytest.approx(0.025 ** (1 / 59), abs=0.006)


@pytest.mark.heavy
@pytest.mark.parametrize(("rate", "episodes"), [(0.01, 112), (0.05, 30), (0.1, 8)])
def test_catastrophes_of_training_widen_the_interval(rate: float, episodes: int) -> None:
    figures = coverage.measure_catastrophes(rate, episodes, 60)
    assert figures.covered_by_student < 0.9 <= figures.covered
    assert figures.called_better <= 0.05


@pytest.mark.heavy
@pytest.mark.parametrize("episodes", [8, 112])
def test_normal_returns_keep_their_width(episodes: int) -> None:
    assert coverage.measure_catastrophes(0, episodes, 60).width <= 1.2


def test_a_learning_curve_has_no_catastrophe() -> None:
    rng = np.random.default_rng(0)
    training = -np.geomspace(1e4, 1, 2_000) * rng.gamma(8, size=2_000)
    fresh = rng.normal(-3, 0.5, 100).tolist()
    assert find_catastrophe(fresh, [training.tolist()]) is None
    training[1_500] = -1e4
    assert find_catastrophe(fresh, [training.tolist()]) == -1e4


def test_the_first_episodes_of_a_quick_learner_are_no_catastrophe() -> None:
    rng = np.random.default_rng(0)
    training = rng.normal(-10, 2, 300)
    training[:16] = -np.geomspace(1_600, 20, 16)
    fresh = rng.normal(-10, 2, 100).tolist()
    assert find_catastrophe(fresh, [training.tolist()]) is None
    training[50] = -500
    assert find_catastrophe(fresh, [training.tolist()]) == -500
