"""How transitions are chosen: the sum tree against a plain list, and both samplers against their formulas."""

from __future__ import annotations

import math
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from slipstream.experience.replay_buffer.samplers import prioritized, uniform
from slipstream.experience.replay_buffer.samplers._sum_tree import SumTree

SIZES = (1, 2, 15, 16, 17, 255, 256, 257, 4097)
UNLIKELY = 1e-3  # seeds are fixed: a test that passes goes on passing
seeds = st.integers(0, 2**32 - 1)


def chance(seen: Any, expected: Any = None) -> float:
    """That even draws are as far from `expected` as those (chi-square); even ones if that is left out."""
    from scipy.stats import chisquare  # takes seconds, in each of pytest's processes

    return float(chisquare(seen, expected).pvalue)


def tree_of(weights) -> SumTree:
    """A tree with these weights."""
    tree = SumTree(len(weights))
    tree.set(np.arange(len(weights)), weights)
    return tree


def sampler_of(priorities, alpha: float = 0.6) -> prioritized.Sampler:
    """A prioritized sampler all of whose cells hold a transition, with these priorities."""
    sampler = prioritized.Sampler(len(priorities), SimpleNamespace(alpha=alpha))
    cells = np.arange(len(priorities))
    sampler.put(cells, np.ones(len(cells), bool))
    sampler.update(cells, np.asarray(priorities, np.float32))
    return sampler


def check_sums(tree: SumTree) -> None:
    """Every node is the sum of its children, and what lies beyond the leaves weighs nothing."""
    for below, above in zip(tree.levels[:-1], tree.flat[1:], strict=True):
        np.testing.assert_array_equal(below.sum(1), above[: len(below)])
        assert not above[len(below) :].any()


# -- the tree ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("size", SIZES)
@settings(max_examples=15)
@given(seed=seeds, rounds=st.integers(1, 6))
def test_it_is_a_list_with_sums(size, seed, rounds):
    """Whole numbers, so that sums are exact in any order; leaves that come twice take their last weight."""
    rng, tree, plain = np.random.default_rng(seed), SumTree(size), [0] * size
    for _ in range(rounds):
        leaves = rng.integers(0, size, rng.choice([1, 3, 64, 65, 300]))
        weights = rng.integers(0, 50, len(leaves)) * (rng.random(len(leaves)) < 0.7)
        tree.set(leaves, weights)
        for leaf, weight in zip(leaves.tolist(), weights.tolist(), strict=True):
            plain[leaf] = weight
        assert tree.total == sum(plain)
        assert tree.weights(np.arange(size)).tolist() == plain
        check_sums(tree)
        if tree.total:
            at = np.concatenate([rng.integers(0, int(tree.total), 40), rng.random(40) * tree.total])
            np.testing.assert_array_equal(tree.find(at), np.searchsorted(np.cumsum(plain), at, side="right"))


@pytest.mark.parametrize("size", SIZES)
def test_every_leaf_is_found_at_both_of_its_ends(size):
    weights = np.arange(size) % 7 + 1
    ends = np.cumsum(weights)
    tree = tree_of(weights)
    np.testing.assert_array_equal(tree.find(ends - weights), np.arange(size))
    np.testing.assert_array_equal(tree.find(np.nextafter(ends, 0)), np.arange(size))
    assert tree.find(np.array([tree.total])) == size - 1  # rounding may lead there


def test_the_last_of_two_weights_counts():
    tree = SumTree(20)
    tree.set(np.array([3, 19, 3]), np.array([5.0, 1.0, 2.0]))
    assert tree.total == 3.0
    check_sums(tree)


weights_of_any_size = st.lists(
    st.sampled_from([0.0, 5e-324, 1e-300, 1e-6, 0.1, 1.0, 3.3, 1e6, 1e300]), min_size=1, max_size=300
)


@given(weights_of_any_size, seeds)
def test_a_leaf_of_weight_zero_is_never_found(weights, seed):
    """Whatever rounding does: with huge and tiny weights together, at the ends, and just before each of them."""
    tree, plain = tree_of(np.array(weights)), np.array(weights)
    if not plain.any():
        return
    ends = np.cumsum(plain)
    places = np.concatenate([[0.0, tree.total], ends, np.nextafter(ends, 0), np.random.default_rng(seed).random(200)])
    places[-200:] *= tree.total
    assert (plain[tree.find(np.clip(places, 0, tree.total))] > 0).all()


def test_huge_and_tiny_weights_are_sampled_by_their_share():
    weights = np.full(1000, 1e-300)
    weights[[10, 500]] = 1e300, 3e300
    rng, tree = np.random.default_rng(0), tree_of(weights)
    found = tree.find(rng.random(40_000) * tree.total)
    assert set(found.tolist()) == {10, 500}
    assert (found == 500).mean() == pytest.approx(0.75, abs=0.02)
    tree.set(np.array([10, 500]), np.zeros(2))  # what was huge leaves no rest behind
    assert tree.total == pytest.approx(998e-300, rel=1e-12)
    found = tree.find(rng.random(100_000) * tree.total)
    assert chance(np.bincount(found, minlength=1000)[weights == 1e-300]) > UNLIKELY


def test_sums_do_not_drift():
    """Two million changes of leaves, over twelve orders of magnitude."""
    rng, tree = np.random.default_rng(1), SumTree(70_001)
    leaves = rng.integers(0, 70_001, (40, 50_000))
    for row in leaves:
        tree.set(row, 10.0 ** rng.uniform(-6, 6, len(row)))
    exact = math.fsum(tree.flat[0].tolist())
    assert tree.total == pytest.approx(exact, rel=1e-12)
    check_sums(tree)


# -- prioritized -------------------------------------------------------------------------------------


@pytest.mark.parametrize("alpha", [0.0, 0.6, 1.0])
def test_samples_follow_the_priorities(alpha):
    """P(i) = p_i^alpha / sum_k p_k^alpha, by a chi-squared test."""
    rng = np.random.default_rng(2)
    priorities = rng.gamma(1.0, 1.0, 500).astype(np.float32) + np.float32(0.01)
    sampler = sampler_of(priorities, alpha)
    drawn = np.concatenate([sampler.sample(50, rng, 0.4)[0] for _ in range(4000)])
    expected = priorities.astype(np.float64) ** alpha
    assert chance(np.bincount(drawn, minlength=500), expected / expected.sum() * len(drawn)) > UNLIKELY


def test_each_stratum_gives_one():
    """With 64 transitions alike, 64 draws are each of them once; with 16 heavy ones, each of these at least once."""
    rng, sampler = np.random.default_rng(3), sampler_of(np.ones(64))
    for _ in range(50):
        np.testing.assert_array_equal(sampler.sample(64, rng, 0.4)[0], np.arange(64))
    priorities = np.full(64, 1e-3)
    priorities[::4] = 1.0
    sampler = sampler_of(priorities, 1.0)
    for _ in range(50):
        assert set(range(0, 64, 4)) <= set(sampler.sample(48, rng, 0.4)[0].tolist())


def test_importance_weights_by_hand():
    """Priorities 1, 4, 9 with alpha 0.5: P = 1/6, 2/6, 3/6; (3 P)^-beta = 2^beta, 1, (2/3)^beta over the largest."""
    rng, sampler = np.random.default_rng(4), sampler_of([1.0, 4.0, 9.0], 0.5)
    for beta in (0.0, 0.4, 1.0):
        cells, weights = sampler.sample(60, rng, beta)
        assert weights.dtype == np.float32
        np.testing.assert_allclose(weights, (1 / (1 + cells)) ** beta, rtol=1e-6)
        assert set(cells.tolist()) == {0, 1, 2}
    sampler.put(np.array([0]), np.array([False]))  # P = 2/5, 3/5: the largest weight in the batch is that of 1
    cells, weights = sampler.sample(60, rng, 1.0)
    np.testing.assert_allclose(weights, np.where(cells == 1, 1, 2 / 3), rtol=1e-6)


def test_new_transitions_have_the_largest_priority_so_far():
    sampler = prioritized.Sampler(8, SimpleNamespace(alpha=0.5))
    sampler.put(np.array([0, 1]), np.array([True, True]))
    assert sampler.tree.weights(np.arange(8)).tolist() == [1, 1, 0, 0, 0, 0, 0, 0]
    sampler.update(np.array([0, 1]), np.array([-16, 0.25], np.float32))  # the sign does not matter
    sampler.put(np.array([2]), np.array([True]))
    assert sampler.tree.weights(np.arange(3)).tolist() == [4, 0.5, 4]
    sampler.update(np.array([0, 2]), np.array([1, 1], np.float32))
    sampler.put(np.array([1, 3]), np.array([True, True]))  # 1 holds another one now
    assert sampler.tree.weights(np.arange(4)).tolist() == [1, 4, 1, 4]
    assert sampler.size == 4


def test_errors_that_are_not_finite_change_nothing():
    sampler = sampler_of([1.0, 2.0, 3.0, 4.0], 1.0)
    before = sampler.tree.flat[0].copy()
    sampler.update(np.arange(3), np.array([np.nan, np.inf, -np.inf], np.float32))
    np.testing.assert_array_equal(sampler.tree.flat[0], before)
    assert (sampler.top, sampler.tree.total) == (4.0, 10.0)
    sampler.update(np.arange(2), np.array([np.nan, 7.0], np.float32))
    assert sampler.tree.weights(np.arange(4)).tolist() == [1, 7, 3, 4]


def test_priorities_are_bounded():
    sampler = sampler_of([0.0, 1e30, 1.0], 1.0)
    assert sampler.tree.weights(np.arange(3)) == pytest.approx(
        [prioritized.MIN_PRIORITY, prioritized.MAX_PRIORITY, 1.0]
    )
    sampler = sampler_of(np.zeros(10))
    rng = np.random.default_rng(5)
    assert set(np.concatenate([sampler.sample(5, rng, 1.0)[0] for _ in range(50)]).tolist()) == set(range(10))
    _, weights = sampler.sample(5, rng, 1.0)
    np.testing.assert_allclose(weights, 1, rtol=1e-6)


# -- both --------------------------------------------------------------------------------------------


def make(kind: str, cells: int):
    """A sampler of either kind."""
    options = SimpleNamespace(alpha=0.6)
    return {"uniform": uniform, "prioritized": prioritized}[kind].Sampler(cells, options)


def learn(sampler, rng) -> np.ndarray:
    """One draw, with errors for it."""
    cells, weights = sampler.sample(32, rng, 0.5)
    sampler.update(cells, rng.normal(size=32).astype(np.float32))
    return np.concatenate([cells, weights])


@pytest.mark.parametrize("kind", ["uniform", "prioritized"])
@settings(max_examples=30)
@given(size=st.sampled_from([1, 2, 17, 300]), seed=seeds)
def test_only_what_is_there_is_sampled(kind, size, seed):
    """Random puts, of which some take away: the size is right, and nothing else is ever drawn."""
    rng, sampler, there = np.random.default_rng(seed), make(kind, size), np.zeros(size, bool)
    for _ in range(12):
        cells = rng.permutation(size)[: rng.integers(0, size + 1)]
        valid = rng.random(len(cells)) < rng.choice([0.1, 0.5, 1.0])
        sampler.put(cells, valid)
        there[cells] = valid
        assert sampler.size == there.sum()
        if sampler.size:
            drawn, weights = sampler.sample(40, rng, 0.4)
            assert len(drawn) == len(weights) == 40
            assert there[drawn].all()
            assert 0 < weights.min() <= weights.max() == 1
            sampler.update(drawn, rng.normal(size=40).astype(np.float32))
            assert sampler.size == there.sum()


@pytest.mark.parametrize("share", [0.02, 0.5, 1.0])
def test_uniform_is_uniform(share):
    rng, sampler = np.random.default_rng(6), make("uniform", 3000)
    valid = rng.random(1000) < share
    sampler.put(np.arange(1000), valid)  # the rest was never filled
    drawn = np.concatenate([sampler.sample(64, rng, 0.4)[0] for _ in range(1000)])
    counts = np.bincount(drawn, minlength=3000)
    assert not counts[:1000][~valid].any()
    assert not counts[1000:].any()
    assert chance(counts[:1000][valid]) > UNLIKELY


def test_a_nearly_empty_buffer_of_two_actors_is_sampled_without_rejection():
    sampler, cells = make("uniform", 1_000_000), np.r_[:50, 500_000:500_050]
    sampler.put(cells, np.ones(100, bool))
    drawn = sampler.sample(256, np.random.default_rng(0), 0.4, 60)[0]
    assert np.array_equal(drawn, cells[np.random.default_rng(0).integers(0, 100, 256 * 60)])


@pytest.mark.parametrize("kind", ["uniform", "prioritized"])
def test_what_was_saved_continues_the_same(kind):
    rng, sampler = np.random.default_rng(7), make(kind, 500)
    sampler.put(np.arange(400), rng.random(400) < 0.8)
    for _ in range(20):
        learn(sampler, rng)
    saved = {name: array.copy() for name, array in sampler.save().items()}
    there, state = make(kind, 500), rng.bit_generator.state
    there.restore(saved)
    assert there.size == sampler.size

    def more(one) -> np.ndarray:
        rng.bit_generator.state = state
        found = [learn(one, rng) for _ in range(50)]
        one.put(np.arange(350, 450), rng.random(100) < 0.5)
        return np.array(found + [learn(one, rng) for _ in range(50)])

    np.testing.assert_array_equal(more(sampler), more(there))
