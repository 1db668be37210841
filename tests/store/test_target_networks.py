"""Target networks follow their weights, and are read with them as of one version."""

from __future__ import annotations

import multiprocessing
from concurrent.futures import ProcessPoolExecutor

import numpy as np
import pytest
from test_batches import Coder, Table, at_work

from slipstream.store.contribution import Contribution
from slipstream.store.counters import Counter
from slipstream.store.layout import Header, Snapshot, Word
from slipstream.store.parameters import Store


@pytest.fixture(scope="module")
def pool():
    """Two processes for the others of a test."""
    with ProcessPoolExecutor(2, multiprocessing.get_context("spawn")) as made:
        yield made


FOLLOW = {"hard": lambda since: float(since >= 3), "soft": lambda since: 0.5}
TARGET = {"hard": lambda k: k // 3 * 3, "soft": lambda k: k - 1 + 0.5**k}  # where version k has weights k


def push(store, target_update):
    """A function that makes one update after which version k has k in every weight."""
    from slipstream.rules.lock import Rule
    from slipstream.store.optimizer import SharedOptimizer

    rule = Rule(store, SharedOptimizer(store, "sgd", 1e-5, 0.99, target_update=target_update), lambda _: 1.0)
    gradient = np.full(store.layout.weights, -1, np.float32)

    def once(finite: bool = True) -> None:
        rule.push(Contribution(gradient, finite, 1, store.tick, store.current.version, 0, 0, 0, np.zeros(0)))

    return once


def push_on(path, worker, how):
    """Update until told to stop."""
    import torch

    torch.set_num_threads(1)
    store = Store(path, worker)
    once = push(store, FOLLOW[how])
    while not store.control[Word.STOP]:
        once()


@pytest.mark.heavy
@pytest.mark.parametrize("how", FOLLOW)
def test_weights_and_target_are_read_of_one_version(pool, how):
    """5,000 reads against two writers; a target that has not changed is not copied again."""
    t = Table(Coder(1, 1, 1).row, 16, actors=2, weights=1000)
    mine = Snapshot(np.zeros(1000, np.float32), 0, np.zeros(1000, np.float32))
    versions, reads = set(), 0
    with at_work(pool, t, *((push_on, t.path, w, how) for w in range(2))):
        while reads < 5_000 or len(versions) < 500:
            k = t.store.read(mine)
            assert mine.weights.min() == mine.weights.max() == k
            low, high = float(mine.target.min()), float(mine.target.max())
            assert low == high == pytest.approx(TARGET[how](k), abs=0.01)
            versions.add(k)
            reads += 1
    k = t.store.read(mine)
    assert mine.target[0] == t.store.current.optimizer["target"][0] == pytest.approx(TARGET[how](k), abs=0.01)
    assert (t.store.rows[:2, Counter.UPDATES] > 100).all()
    t.close()


@pytest.mark.parametrize("tau", [0.005, 0.3])
def test_a_soft_target_after_k_updates(tau):
    """theta_bar_k = sum_i tau (1 - tau)^(k - i) theta_i (theta_0 = 0), whichever of two handles made them."""
    t = Table(Coder(1, 1, 1).row, 16, actors=2)
    handles = [push(Store(t.path, w), lambda since: tau) for w in range(2)]
    for k in range(1, 301):
        handles[k * k % 5 % 2]()
        handles[0](finite=False)  # counts a step, and moves nothing
        i = np.arange(1, k + 1)
        expected = (tau * (1 - tau) ** (k - i) * i).sum()
        np.testing.assert_allclose(t.store.current.optimizer["target"], expected, rtol=1e-4)
    t.close()


def test_a_hard_target_is_a_copy_every_so_many_updates():
    t = Table(Coder(1, 1, 1).row, 16, actors=2)
    handles = [push(Store(t.path, w), lambda since: float(since >= 4)) for w in range(2)]
    for k in range(1, 40):
        handles[k % 2](finite=False)
        handles[k % 3 % 2]()
        slot = t.store.current
        assert slot.optimizer["target"].tolist() == [k // 4 * 4] * 4
        assert (slot.version, slot.header[Header.TARGET]) == (k, k // 4 * 4)
    t.close()
