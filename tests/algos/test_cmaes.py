"""CMA-ES on functions with known optima, and the statistics around it."""

from __future__ import annotations

import numpy as np
import pytest

from slipstream.algos import cmaes
from slipstream.config.options import Net
from slipstream.learners.search.evolution import calibration
from slipstream.learners.search.evolution.failures import Failures
from slipstream.learners.search.evolution.incumbent import Incumbent
from slipstream.learners.search.evolution.measurement import Measurement
from slipstream.learners.search.evolution.noise import Effort
from slipstream.learners.search.evolution.space import Space
from slipstream.nets.distributions import Head
from slipstream.nets.small.blocks import Blocks, count_used_units


def minimize(hessian: np.ndarray, generations: int, **options: int) -> cmaes.Search:
    search = cmaes.Search(cmaes.Hyperparameters(**options), np.ones(len(hessian)), 0.5)
    rng = np.random.default_rng(0)
    for _ in range(generations):
        points = search.ask(rng)
        search.tell(points, -np.einsum("ni,ij,nj->n", points, hessian, points))
    return search


def test_the_covariance_becomes_the_inverse_hessian() -> None:
    axes = np.linalg.qr(np.random.default_rng(1).standard_normal((8, 8)))[0]
    hessian = axes * np.logspace(0, 5, 8) @ axes.T
    search = minimize(hessian, 300)
    assert search.mean @ hessian @ search.mean < 1e-10
    ratios = np.linalg.eigvals(search.covariance @ hessian).real
    assert ratios.max() / ratios.min() < 30
    assert search.has_converged()


def test_many_weights_get_a_diagonal_covariance() -> None:
    hessian = np.diag(np.logspace(0, 4, 40))
    search = minimize(hessian, 600, full_covariance=39)
    assert search.covariance.shape == (40,)
    assert search.mean @ hessian @ search.mean < 1e-8


def test_the_mean_is_the_weighted_mean_of_the_better_half() -> None:
    search = cmaes.Search(cmaes.Hyperparameters(population=4), np.zeros(1), 1.0)
    search.tell(np.array([[1.0], [2.0], [3.0], [4.0]]), np.array([0.0, 9.0, -5.0, 1.0]))
    first, second = np.log(2.5), np.log(2.5 / 2)
    assert search.mean[0] == pytest.approx((2 * first + 4 * second) / (first + second))


@pytest.mark.parametrize(("noise", "episodes"), [(0.01, (1, 2)), (10, (20, 20))])
def test_only_an_unreliable_ranking_gets_more_episodes(noise: float, episodes: tuple[int, int]) -> None:
    effort = Effort()
    rng = np.random.default_rng(0)
    for _ in range(150):
        returns = rng.standard_normal((16, 1)) + noise * rng.standard_normal((16, round(effort.episodes)))
        effort.adapt(returns, 100, 10**9, 20)
    assert episodes[0] <= round(effort.episodes + 0.4) <= episodes[1]


def test_kept_failures_have_their_frequency_as_weight() -> None:
    failures = Failures()
    returns = np.random.default_rng(0).standard_normal(3_000)
    returns[::300] = -1_000
    failures.set_threshold(returns)
    failures.examine(np.arange(3_000), returns[None])
    assert failures.seeds.tolist() == list(range(0, 3_000, 300))
    assert failures.weigh_seeds(5, 2) @ [0, 0, 0, -1_000, -1_000] == pytest.approx(-1_000 / 300)


def test_a_challenger_that_fails_rarely_does_not_replace_the_incumbent() -> None:
    incumbent = Incumbent(np.zeros(1))
    lead = 1 + 0.1 * np.random.default_rng(0).standard_normal(50)
    weights = Failures(found=1, recent=300).weigh_seeds(51, 1)
    assert not incumbent.judge(np.ones(1), np.append(lead, -1_000), weights, 1)
    assert not incumbent.judge(np.ones(1), np.append(lead - lead.mean() + 1e-3, 0), weights, 1)
    assert incumbent.judge(np.ones(1), np.append(lead, 0), weights, 1)
    assert incumbent.weights.tolist() == [1]


@pytest.mark.parametrize(("distance", "step_size"), [(10, 1.0), (0.1, 0.03), (0, 0.01)])
def test_the_first_step_size_follows_the_distance_to_the_optimum(distance: float, step_size: float) -> None:
    points = calibration.sample_points(np.zeros(4), 1.0, np.random.default_rng(0))
    chosen = calibration.choose_step_size(-np.square(points - distance / 2).sum(1), 1.0)
    assert step_size <= chosen <= 3.4 * step_size


@pytest.mark.parametrize("features", [3, 70])
def test_new_units_and_further_tanh_units_keep_the_policy(features: int) -> None:
    rng = np.random.default_rng(0)
    blocks = Blocks(features, Head("gaussian", (1, 1)), Net(), None)
    inputs = 50 + rng.standard_normal((400, features)) @ rng.standard_normal((features, features))
    measurement = Measurement(blocks)
    for row in inputs:
        measurement.add([row[None]])
    space = Space(4, np.zeros(features), np.ones(features))
    weights = space.decode(blocks, 0.01 * rng.standard_normal((1, blocks.count_weights(4))))[0]
    space.measure(blocks, measurement.get_moments()[None])
    np.testing.assert_allclose([space.centre, space.scale], [inputs.mean(0), inputs.std(0)])
    space.units = 8
    again = space.decode(blocks, space.encode(blocks, weights, rng)[None])[0]
    assert count_used_units(blocks, again) == 4
    for before, after in zip(*(blocks.each[0].view_weights(each) for each in (weights, again)), strict=True):
        np.testing.assert_allclose(after[:6], before[:6], atol=1e-5)


@pytest.mark.parametrize(("full_covariance", "generations"), [(300, 200), (0, 40)])
def test_the_active_update_is_faster_on_an_ill_conditioned_function(full_covariance: int, generations: int) -> None:
    hessian = np.diag([1e6] + [1.0] * 11)  # a discus
    passive, active = (minimize(hessian, generations, active=each, full_covariance=full_covariance) for each in (0, 1))
    assert active.deviations.min() > 0
    assert active.mean @ hessian @ active.mean < passive.mean @ hessian @ passive.mean / 3
