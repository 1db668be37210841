"""Rollouts on their way to the learner: whole, once, in order, never overwritten while read, never too old."""

from __future__ import annotations

import threading
import time
from types import SimpleNamespace

import numpy as np
import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st

from slipstream.config.files import run_from_dict
from slipstream.errors import ConfigError
from slipstream.experience.rollout_queue import RolloutQueue, RolloutRing, count_slot_bytes
from slipstream.nets.distributions import Head
from slipstream.planning.completion import complete_run
from slipstream.rollout import get_rollout_shapes
from slipstream.store.contribution import Contribution
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import Layout, Word
from slipstream.store.parameters import Segment, Store, initialize

HEAD = Head("categorical", (3,))
T, B = 4, 2


class Table:
    """A store with rings, actors' ends of them, and a learner made to look by hand."""

    def __init__(self, folder, workers=2, stack=1, shape=(3,), moments=0, **split) -> None:
        self.run = complete_run(run_from_dict({"algorithm": "impala", "workers": workers, "copies": B, "split": split}))
        env = SimpleNamespace(shape=shape, head=HEAD, two_players=False, info_width=0)
        self.arrays = get_rollout_shapes(env, T, B, 2, stack, np.uint8 if stack > 1 else np.float32, behaviour=True)
        self.stack, self.shape, self.sizes = stack, shape, (moments,) if moments else ()
        layout = Layout(
            weights=16,
            optimizer=(("step", 1),),
            moments=moments,
            workers=workers + 1,
            rollouts=(self.run.slots_per_actor, count_slot_bytes(self.arrays, moments)),
        )
        self.segment = Segment.create(layout.locate_regions()[1], [str(folder)])
        initialize(self.segment.path, layout, np.zeros(16, np.float32))
        self.stores = [Store(self.segment.path, w) for w in range(workers)]
        self.rings = [RolloutRing(s, w, self.arrays, stack) for w, s in enumerate(self.stores)]
        self.version = 0
        for s in self.stores:
            s.row[Counter.ACTIVE] = 1
        self.learner = self.start()

    def start(self) -> RolloutQueue:
        """A learner over what there is, as after a restart."""
        self.store = Store(self.segment.path, len(self.stores))
        self.learner = RolloutQueue(
            self.run, self.store, self.arrays, self.stack, self.shape, self.sizes, np.random.default_rng(0)
        )
        return self.learner

    def collect(self, actor: int, value: int = 0, version: int | None = None, mask: bool = False):
        """Fill the next rollout of an actor with a pattern; it is not sent."""
        r = self.rings[actor].get_free_rollout()
        r.version = self.version if version is None else version
        r.samples = T * B
        r.mask = np.full((T, B, 3), True) if mask else None
        for name in self.arrays:
            if name != "mask":
                getattr(r, name)[:] = value
        r.moments = np.full(self.store.layout.moments, float(value))
        return r

    def send(self, actor: int, value: int = 0, **more) -> None:
        """Collect and send."""
        self.rings[actor].send(self.collect(actor, value, **more))

    def learn(self, count: int | None = None) -> list[int]:
        """One batch, made an update; returns the patterns it held."""
        self.learner.poll()
        count = self.learner.count_ready(self.version) if count is None else count
        batch = self.learner.take(self.version, count)
        found = [self.pattern(batch, i) for i in range(count)]
        self.publish()
        self.learner.release()
        return found

    def publish(self) -> None:
        """The transaction that an update of the batch makes."""
        with self.store.update() as slot:
            for actor, number in self.learner.taken:
                slot.applied[actor] = number
        self.version += self.run.updates_per_batch

    def pattern(self, batch, i: int) -> int:
        """The value that every array of the i-th rollout in a batch holds."""
        cut = slice(B * i, B * (i + 1))
        held = {
            name: getattr(batch, name)[cut] if name == "state" else getattr(batch, name)[:, cut]
            for name in self.arrays
            if name != "mask"
        }
        numbers = {float(x) for a in held.values() if a.dtype != bool for x in (a.min(), a.max())}
        assert len(numbers) == 1, numbers
        value = int(numbers.pop())
        assert all((a == bool(value)).all() for a in held.values() if a.dtype == bool)
        return value

    def close(self) -> None:
        for s in [*self.stores, self.store]:
            s.close()
        self.segment.close()


@pytest.fixture
def table(tmp_path):
    """A function that makes a table."""
    made = []

    def make(**options) -> Table:
        made.append(Table(tmp_path, **options))
        return made[-1]

    yield make
    for t in made:
        t.close()


def test_rollouts_come_whole_and_once_oldest_policy_first(table):
    t = table(workers=2, queue=3, batch=2)
    t.send(0, 1, version=5)
    t.send(0, 2, version=7)
    t.send(1, 3, version=4)
    assert t.learn() == [3, 1]
    assert t.learner.count_ready(0) == 0  # one is left, and a batch is two
    t.send(1, 4, version=7)
    assert t.learn() == [2, 4]
    assert t.store.current.applied.tolist() == [2, 2]
    assert t.learner.count_remaining() == 0


def test_a_full_ring_holds_the_actor_back_and_what_is_read_is_not_overwritten(table):
    t = table(workers=1, queue=2)
    ring = t.rings[0]
    for value in (1, 2, 3):
        assert not ring.tally.full
        t.send(0, value)
    assert ring.tally.full
    t.learner.poll()
    t.learner.take(0, 1)
    assert ring.tally.full  # learned from, but not yet in the weights
    t.publish()
    t.learner.release()
    assert not ring.tally.full
    t.collect(0, 9)  # goes to the place given back, and nowhere else
    assert t.learn(1) == [2]
    assert t.learn(1) == [3]


def test_rings_go_round_many_times(table):
    t = table(workers=2, queue=1, batch=2)
    for i in range(1, 60):
        t.send(i % 2, i)
        t.send(1 - i % 2, 100 + i)
        assert sorted(t.learn()) == [i, 100 + i]


@pytest.mark.parametrize("moment", ["before taking", "after taking", "after publishing"])
def test_a_learner_that_dies_loses_and_doubles_nothing(moment, table):
    t = table(workers=2, queue=2)
    t.send(0, 1)
    t.send(1, 2)
    assert t.learn() == [1]
    t.learner.poll()
    if moment != "before taking":
        t.learner.take(t.version, 1)
    if moment == "after publishing":
        t.publish()
    t.store.close()
    t.start()
    t.send(0, 3)
    t.learner.poll()
    left = [3] if moment == "after publishing" else [2, 3]
    assert [t.learn(1)[0] for _ in left] == left
    assert t.learner.count_remaining() == 0
    assert not any(ring.tally.in_flight for ring in t.rings)


def test_an_actor_that_dies_while_collecting_has_sent_nothing(table):
    t = table(workers=1, queue=1)
    t.send(0, 1)
    t.collect(0, 66)  # half of it, say
    again = RolloutRing(t.stores[0], 0, t.arrays, t.stack)
    assert again.tally.next == 2
    t.rings[0] = again
    assert t.learn() == [1]
    assert t.learner.count_ready(0) == 0
    t.send(0, 2)
    assert t.learn() == [2]


def test_columns_frames_masks_and_moments_of_a_batch(table):
    t = table(workers=2, queue=2, batch=2, stack=4, shape=(4, 5, 5), moments=3)
    first, second = t.collect(0, 1), t.collect(1, 2, mask=True)
    for r in (first, second):
        r.obs[:] = np.arange(r.obs.size).reshape(r.obs.shape) % 251 + 2 * (r is second)
        r.starts[:] = False
        r.starts[2, 1] = True
        r.moments = np.array([2.0, 1.0 + 2 * (r is second), 0.0])
    second.mask[1, 0, 2] = False
    expected = [r.observations().copy() for r in (first, second)]
    t.rings[0].send(first)
    t.rings[1].send(second)
    t.learner.poll()
    batch = t.learner.take(0, 2)
    np.testing.assert_array_equal(batch.obs, np.concatenate(expected, 1))
    assert batch.stack == 1
    assert batch.mask[:, :B].all()  # the actor without masks may do anything
    assert (~batch.mask).sum() == 1
    assert not batch.mask[1, B, 2]
    assert batch.samples == 2 * T * B
    np.testing.assert_allclose(batch.moments, [4.0, 2.0, 4.0])  # of 1, 1, 3, 3
    t.send(0, 5)
    t.learner.poll()
    assert t.learner.take(0, 1).reward.shape == (T, B)  # a smaller batch, in the first columns


def test_a_partial_batch_is_taken_when_nobody_will_send_more(table):
    t = table(workers=2, queue=2, batch=2)
    t.send(0, 1)
    t.learner.poll()
    assert t.learner.count_ready(0) == 0
    t.store.control[Word.PAUSE] = 1
    t.stores[0].row[Counter.PAUSED] = 1
    assert t.learner.count_ready(0) == 0  # the other may still send
    assert not t.learner.are_actors_paused()
    t.stores[1].row[Counter.PAUSED] = 1
    assert t.learner.are_actors_paused()
    assert t.learn() == [1]
    assert t.learner.collect(t.version, lambda: False) is None  # all is learned from, and all have paused
    t.store.control[Word.RESUME] = 1
    t.send(1, 2)
    t.stores[0].row[Counter.ACTIVE] = 0  # it died; the other goes on
    assert t.learner.count_ready(t.version) == 0


@pytest.mark.quiet
def test_an_empty_ring_is_waited_for_and_a_stop_is_heard(table):
    t = table(workers=1)
    stop = []
    thread = threading.Thread(target=lambda: (time.sleep(0.2), t.send(0, 7)))
    thread.start()
    begun, cpu = time.monotonic(), time.process_time()
    batch = t.learner.collect(0, lambda: bool(stop))
    assert batch is not None
    assert t.pattern(batch, 0) == 7
    assert time.monotonic() - begun >= 0.15
    assert time.process_time() - cpu < 0.15  # it slept
    assert t.store.row[Counter.T_IDLE] > 0.1
    thread.join()
    t.publish()
    t.learner.release()
    stop.append(1)
    assert t.learner.collect(0, lambda: bool(stop)) is None


def test_the_wrong_rollout_is_never_sent_or_taken(table):
    t = table(workers=1, queue=2)
    r = t.collect(0, 1)
    t.rings[0].send(r)
    with pytest.raises(ValueError, match="collected into the ring"):
        t.rings[0].send(r)
    with pytest.raises(ValueError, match="not where it was sent to"):
        t.rings[0].receive(2)


@pytest.mark.heavy
@settings(max_examples=60)
@given(
    st.integers(1, 4),
    st.integers(1, 4),
    st.integers(1, 3),
    st.integers(1, 12),
    st.sampled_from([1, 2, 4]),
    st.integers(0, 2**32 - 1),
)
def test_no_rollout_is_older_than_allowed_and_nobody_waits_for_ever(
    tmp_path_factory, workers, queue, batch, max_lag, epochs, seed
):
    """Actors of any speeds, one of them slow; any order of who moves."""
    split = {"queue": queue, "batch": batch, "max_lag": max_lag}
    options = {"algorithm": "appo", "workers": workers, "copies": B, "split": split, "algo": {"epochs": epochs}}
    try:
        run = complete_run(run_from_dict(options))
    except ConfigError as e:
        assume("split" not in str(e))
        raise
    t = Table(tmp_path_factory.getbasetemp(), workers=workers)
    try:
        t.run = t.learner.run = run
        depth = run.slots_per_actor
        rng, collecting, held, moved = np.random.default_rng(seed), {}, [0] * workers, 0
        speeds = rng.random(workers) ** 3 + 0.02
        acted: list[tuple[int, int, int]] = []  # what the learner's queue would hold
        for _ in range(400):
            w = int(rng.choice(workers + 2))
            row = t.stores[min(w, workers - 1)].row
            if w < workers and w in collecting:
                if rng.random() < speeds[w]:
                    acted.append((collecting.pop(w), w, 0))
                    acted.sort()
                    row[Counter.PHASE] = Phase.WAIT
            elif w < workers:
                if held[w] < depth:
                    row[Counter.PULLED], row[Counter.PHASE] = t.version, Phase.COLLECT
                    collecting[w] = t.version
                    held[w] += 1
            else:
                t.learner.queue = acted
                count = t.learner.count_ready(t.version)
                for version, actor, _ in acted[:count]:
                    assert t.version - version <= max_lag
                    held[actor] -= 1
                acted = acted[count:]
                t.version += run.updates_per_batch * bool(count)
                moved += bool(count)
            stuck = not collecting and all(h >= depth for h in held)
            t.learner.queue = acted
            assert not stuck or t.learner.count_ready(t.version)
        assert moved > 0 or min(speeds) < 0.1
    finally:
        t.close()


def test_a_bound_that_cannot_hold_is_rejected():
    options = {"algorithm": "appo", "workers": 4, "algo": {"epochs": 4, "minibatches": 4}}
    with pytest.raises(ConfigError, match=r"split\.max_lag: 20 is less than the 64 updates"):
        complete_run(run_from_dict({**options, "split": {"max_lag": 20}}))
    assert complete_run(run_from_dict({**options, "split": {"max_lag": 64}})).slots_per_actor == 1
    with pytest.raises(ConfigError, match=r"split\.batch: 9 rollouts are more than the 8"):
        complete_run(run_from_dict({"algorithm": "impala", "workers": 4, "split": {"batch": 9}}))


@pytest.mark.parametrize(
    ("options", "said"),
    [
        ({"algorithm": "impala", "update": "hogwild"}, "has one learner"),
        ({"algorithm": "a3c", "split": {"queue": 3}}, r"split\.queue: 3 is an option of algorithms with a learner"),
        ({"algorithm": "impala", "split": {"queue": 0}}, r"split\.queue: 0 is too small"),
    ],
)
def test_invalid_options_are_rejected(options, said):
    with pytest.raises(ConfigError, match=said):
        complete_run(run_from_dict({"workers": 2, **options}))


def test_what_was_learned_from_is_part_of_the_weights(table):
    """Written in the transaction of the update itself (store/optimizer.py)."""
    from slipstream.store.optimizer import SharedOptimizer

    t = table(workers=2)
    stepper = SharedOptimizer(t.store, "sgd", 1e-5, 0.99, ())
    c = Contribution(np.ones(16, np.float32), True, 8, 0, 0, 2, 0, 0, np.zeros(0), taken=((1, 3), (0, 2)))
    with t.store.update() as slot:
        stepper.apply(slot, [c], lambda _: 0.1)
    assert t.store.current.applied.tolist() == [2, 3]
    c.finite = False
    c.taken = ((0, 4),)
    with t.store.update() as slot:
        assert not stepper.apply(slot, [c], lambda _: 0.1)
    assert t.store.current.applied.tolist() == [4, 3]  # dropped is done with


def test_rollouts_that_arrive_past_the_largest_lag_do_not_stop_the_learner(table):
    """The learner hears late of an actor on another node."""
    t = table(workers=3, queue=1, batch=1, max_lag=8)
    t.version = 20
    for actor in range(3):
        t.send(actor, actor, version=0)
    assert [t.learn() for _ in range(3)] == [[0], [1], [2]]
