"""Drawing from replay while others write: whole transitions, each step counted once, neither side far ahead.

In the tests with processes a `Coder` fills every number of a row with who wrote it and when; what was torn shows.
"""

from __future__ import annotations

import itertools
import multiprocessing
import random
import signal
import threading
import time
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from types import SimpleNamespace

import numpy as np
import pytest
import store_tools as tools
from hypothesis import given, settings
from hypothesis import strategies as st
from test_buffer import ACTIONS, GAMMA, World

from slipstream.config.options import Replay
from slipstream.experience.normalizer import Normalizer
from slipstream.experience.replay_buffer.batches import Inserter, Limiter, ReplayBatches
from slipstream.experience.replay_buffer.buffer import ReplayBuffer, count_buffer_bytes, describe, describe_row, refill
from slipstream.experience.replay_buffer.flags import VALID
from slipstream.experience.replay_buffer.samplers import prioritized, uniform
from slipstream.nets.distributions import Head
from slipstream.rollout import Batch, Rollout, get_rollout_shapes
from slipstream.store.counters import Counter
from slipstream.store.layout import Header, Word
from slipstream.store.parameters import Store
from slipstream.store.running_stats import compute_moments, merge_each

KINDS = {"uniform": uniform, "prioritized": prioritized}


@pytest.fixture(scope="module")
def pool():
    """Two processes for the others of a test."""
    with ProcessPoolExecutor(2, multiprocessing.get_context("spawn")) as made:
        yield made


def options(batch=32, start=1, ratio=0.0, T=4, n_step=3, total=1000, save_mib=100, chain=None):
    """What is asked of a run."""
    kept = Replay(batch=batch, start=start, samples_per_insert=ratio, alpha=0.6, beta=0.4, save_mib=save_mib)
    replay = SimpleNamespace(**vars(kept))  # that tests may change
    algo = SimpleNamespace(rollout_steps=T, n_step=n_step, gamma=GAMMA)
    return SimpleNamespace(
        replay=replay,
        algo=algo,
        total_steps=total,
        chain=chain,
        n_step=n_step,
        seed=0,
        first_step=0,
        has_owner=False,
        waits_or_is_expensive=True,
    )


class Table:
    """A store with a memory, worlds that write to it, and a learner that draws."""

    def __init__(
        self, row, rows, worlds=(), actors=1, stack=1, weights=4, kind="prioritized", sizes=(), **more
    ) -> None:
        self.sizes = sizes
        self.run, self.worlds, self.kind, self.row_form, self.stack = options(**more), worlds, kind, row, stack
        state = (("target", weights), ("step", 1))
        replay = rows, count_buffer_bytes(row, actors, rows, sum(sizes))
        self.segment = tools.make(weights, actors + 1, sum(sizes), state=state, replay=replay)
        self.store = Store(self.segment.path, actors)
        self.store.rows[:actors, Counter.ACTIVE] = 1
        self.memory = ReplayBuffer(self.store, row, stack)
        self.path, self.lived = self.segment.path, 0
        self.start()

    def start(self) -> ReplayBatches:
        """A learner over what there is, as after a restart."""
        sampler = KINDS[self.kind].Sampler(self.memory.cells, self.run.replay)
        self.recall = ReplayBatches(self.run, self.store, self.memory, sampler, np.random.default_rng(0), self.sizes)
        return self.recall

    def write(self, actor: int = 0) -> None:
        """One more rollout of an actor."""
        r = self.worlds[actor].rollout()
        if self.sizes:
            r.moments = np.concatenate([compute_moments(r.reward[:, i : i + 1]) for i in range(len(self.sizes))])
        self.memory.append(actor, r)
        self.lived += r.samples

    def push(self, batch: Batch) -> None:
        """What an update does: a version if there was something to learn from."""
        with self.store.update() as slot:
            for actor, number in self.recall.taken:
                slot.applied[actor] = max(int(slot.applied[actor]), number)
            slot.header[Header.STEPS] += batch.steps
            slot.header[Header.VERSION] += bool(batch.samples)

    def learn(self, errors=None) -> Batch | None:
        """Collect, learn and release, if there is anything."""
        batch = self.recall.collect(self.store.current.version, lambda: True)
        if batch is not None:
            if batch.samples:
                batch.error[:] = self.recall.rng.normal(size=batch.samples) if errors is None else errors
            self.push(batch)
            self.recall.release()
        return batch

    def close(self) -> None:
        self.store.close()
        self.segment.close()


@pytest.fixture
def table():
    """A function that makes a table of worlds (`who`: one each)."""
    made = []

    def make(rows=40, actors=1, B=2, stack=1, seed=0, ends=0.3, T=4, **more) -> Table:
        worlds = [World(T, B, stack, who=w, seed=seed, ends=ends) for w in range(actors)]
        made.append(Table(worlds[0].row, rows, worlds, actors, stack, T=T, **more))
        return made[-1]

    yield make
    for t in made:
        t.close()


# -- one process: what is drawn ----------------------------------------------------------------------


@given(seed=st.integers(0, 2**31), kind=st.sampled_from(list(KINDS)), stack=st.sampled_from([1, 4]))
@settings(max_examples=5)
@pytest.mark.heavy
def test_only_complete_transitions_are_sampled(table, seed, kind, stack):
    """The sampler knows exactly the transitions that stay whole for two rollouts more; batches are the worlds'."""
    t = table(rows=41, actors=2, seed=seed, kind=kind, stack=stack)
    m, chance = t.memory, random.Random(seed)
    for _ in range(60):
        for _ in range(chance.choice([1, 1, 1, 3, 30])):
            t.write(chance.choice([0, 0, 1]))
        t.recall.poll()
        heads = m.heads
        wanted = {
            int(m.get_cell_index(a, row, b))
            for a, world in enumerate(t.worlds)
            for row in range(m.find_oldest_row(heads[a], 2 * world.T), heads[a])
            for b in range(world.B)
            if world.known(row, b)
        }
        assert t.recall.sampler.size == t.store.row[Counter.REPLAY_SIZE] == len(wanted)
        if (batch := t.learn()) is None or not batch.samples:
            continue
        assert set(t.recall.cells.tolist()) <= wanted
        for i, cell in enumerate(t.recall.cells):
            a, row, b = (int(v[0]) for v in m.locate_cells(np.array([cell]), heads))
            total, discount, _ = t.worlds[a].transition(row, b, 3, int(heads[a]))
            assert (batch.reward[i], batch.discount[i]) == (total, discount)
            assert np.array_equal(batch.obs[i][-4:].ravel()[-4:], [a, b, row % 256, row // 256])


@pytest.mark.parametrize("kind", KINDS)
def test_td_errors_of_overwritten_transitions_are_ignored(table, kind):
    t = table(rows=40, ends=0.0, kind=kind)
    for _ in range(9):
        t.write()
    r = t.recall
    batch = r.collect(0, lambda: True)
    batch.error[:] = 5e5
    fresh = np.unique(r.cells[r.first >= 36 + 3 * 4 - 40 + 8 + 2])  # rows that stay when three rollouts more are there
    assert 0 < len(fresh) < len(np.unique(r.cells))
    for _ in range(3):
        t.write()
    r.release()
    if kind == "prioritized":
        high = np.flatnonzero(r.sampler.tree.flat[0] > 1)
        np.testing.assert_array_equal(high, fresh)
    batch = r.collect(0, lambda: True)
    batch.error[:] = 1e6
    before = {n: a.copy() for n, a in r.sampler.save().items()}
    for _ in range(10):  # every cell holds another one now, and all these are there to stay
        t.write()
    r.poll()
    weights = r.sampler.save()
    r.release()
    for name in before:
        np.testing.assert_array_equal(r.sampler.save()[name], weights[name])
    if kind == "prioritized":
        assert r.sampler.top == before["top"][0]


@pytest.mark.parametrize(
    ("kind", "rows", "batch"), [("uniform", 40, 32), ("prioritized", 40, 32), ("uniform", 2000, 4)]
)
@pytest.mark.parametrize("rollouts", [17, 51])
def test_a_restored_buffer_samples_the_same(table, kind, rows, batch, rollouts):
    """The next 100 batches after a resume are those that would have been, bit for bit, with new experience between."""
    one = table(rows, actors=2, kind=kind, batch=batch)
    for i in range(rollouts):
        one.write(i % 2)
        one.learn()
    assert (one.recall.used < one.recall.drawn.samples) == (rows == 2000)  # some are drawn already
    values, arrays = one.recall.save()
    arrays = {n: a.copy() for n, a in arrays.items()}
    two = table(rows, actors=2, kind=kind, batch=batch)
    two.store.current.header[:6] = one.store.current.header[:6]
    one.push(Batch(*[np.zeros(0)] * 8, steps=one.recall.count_remaining()))
    two.store.current.header[Header.STEPS] = one.store.current.steps
    assert refill(two.store, describe(two.memory.row, 1), arrays)
    two.recall.restore(values, arrays)
    two.recall.rng.bit_generator.state = one.recall.rng.bit_generator.state
    assert two.recall.sampler.size == one.recall.sampler.size
    for i in range(100):
        a, b = one.learn(), two.learn()
        assert a.samples == b.samples == batch
        np.testing.assert_array_equal(one.recall.cells, two.recall.cells)
        for name in ("obs", "action", "reward", "discount", "following", "mask", "weight"):
            np.testing.assert_array_equal(getattr(a, name), getattr(b, name))
        if i % 3 == 0:
            rollout = one.worlds[i % 2].rollout()
            one.memory.append(i % 2, rollout)
            two.memory.append(i % 2, rollout)


def test_what_does_not_fit_is_not_restored(table):
    one = table()
    for _ in range(5):
        one.write()
        one.learn()
    values, arrays = one.recall.save()
    larger, empty, full = table(rows=60), table(), table(save_mib=0)
    assert refill(larger.store, describe(larger.memory.row, 1), arrays)
    larger.recall.restore(values, arrays)  # other cells: all is new to the sampler, and nothing is lost
    larger.recall.poll()
    assert larger.recall.sampler.size == one.recall.sampler.size > 0
    assert set(larger.recall.sampler.tree.flat[0]) == {0.0, 1.0}
    for _ in range(6):  # not filled by the parent: what an actor wrote since is something else
        empty.write()
    empty.recall.restore(values, arrays)
    assert not empty.recall.heads.any()
    full.write()
    assert full.recall.save() == ({"memory": False}, {})
    full.recall.restore({"memory": False}, {})


# -- counting and waiting ----------------------------------------------------------------------------


@given(st.lists(st.sampled_from(["write 0", "write 1", "learn", "killed", "killed after"]), max_size=60))
def test_every_step_is_counted_once(table, events):
    """`killed`: the learner dies with a batch it has not pushed; `killed after`: with one that it has."""
    t = table(actors=2, start=6)
    for event in events:
        if event.startswith("write"):
            t.write(int(event[-1]))
        elif event == "learn":
            t.learn()
        else:
            batch = t.recall.collect(0, lambda: True)
            if batch is not None and event == "killed after":
                t.push(batch)
            t.start()
    while (batch := t.learn()) is not None and (batch.steps or not batch.samples):
        pass
    assert t.store.current.steps == t.lived
    assert t.store.current.applied.tolist() == t.memory.steps.tolist()
    assert t.recall.count_remaining() == 0


def test_each_rollouts_statistics_count_once_however_often_it_polls(table):
    """To the last bit: a replay of the run looks at other moments."""
    eager, late = (table(actors=2, sizes=(3, 3), seed=5) for _ in range(2))
    found, chance = [np.zeros(6), np.zeros(6)], random.Random(0)
    for _ in range(20):
        for _ in range(chance.randint(1, 5)):
            actor = chance.randrange(2)
            for t in (eager, late):
                t.write(actor)
            eager.recall.poll()
        batches = [t.learn() for t in (eager, late)]
        assert batches[0].moments.tobytes() == batches[1].moments.tobytes()
        merge_each(found[0], batches[0].moments, (3, 3))
    rewards = [[row["reward"][b] for row in w.rows] for w in late.worlds for b in range(2)]
    for i, part in enumerate(found[0].reshape(2, 3)):
        expected = compute_moments(np.concatenate([np.array(r) for r in rewards[i::2]])[:, None])
        np.testing.assert_allclose(part, expected)


def test_a_batch_is_normalized_by_the_current_statistics(table):
    t = table(sizes=(3, 3), ends=0.0)
    for _ in range(8):
        t.write()
    batch = t.learn()
    batch.obs, batch.following = batch.obs.astype(np.float32), batch.following.astype(np.float32)
    before = [a.copy() for a in (batch.obs, batch.following, batch.reward)]
    by = Normalizer(batch.obs.shape[1:], True, True, GAMMA)
    by.mean[:], by.scale[:], by.reward_scale = 3.0, 0.01, 0.125
    t.recall.normalize(by)
    np.testing.assert_allclose(batch.obs, np.clip((before[0] - 3) * 0.01, -10, 10), rtol=1e-5)
    np.testing.assert_allclose(batch.following, np.clip((before[1] - 3) * 0.01, -10, 10), rtol=1e-5)
    np.testing.assert_allclose(batch.reward, before[2] / 8)


def test_the_ratio_by_hand(table):
    """Two actors, two columns, four steps: slack 2 x 16 x 8 / 32 + 1 = 9; ahead = (steps - 20) x 8 / 32 - version."""
    t = table(actors=2, start=20, ratio=8.0)
    limiter, slot, m = Limiter(t.run, t.memory), t.store.current, t.memory
    inserter = Inserter(t.run, m, 0, {n: np.zeros(s, d) for n, (s, d) in t.worlds[0].arrays.items()})
    assert limiter.slack == 9
    for here, applied, counted, version, ahead in (
        ((0, 0), (0, 0), 0, 0, -1),
        ((10, 9), (0, 0), 0, 0, -1),
        ((10, 10), (0, 0), 0, 0, 0),
        ((14, 10), (0, 0), 0, 0, 1),
        ((14, 10), (14, 10), 24, 1, 0),
        ((30, 26), (14, 10), 24, 1, 8),
        ((32, 28), (14, 10), 24, 1, 9),
        ((33, 28), (14, 10), 24, 1, 9.25),
        ((33, 28), (33, 28), 61, 2, 8.25),
        ((0, 0), (0, 0), 1020, 250, 0),
    ):
        m.numbers[:, 8], slot.applied[:] = here, applied
        slot.header[Header.STEPS], slot.header[Header.VERSION], m.numbers[:, 0] = counted, version, 20
        assert limiter.count_allowed_updates() == ahead
        assert limiter.must_actors_wait() == inserter.full() == (ahead > 9)
    slot.header[Header.VERSION] = 0
    assert limiter.must_actors_wait()
    m.numbers[:, 0] = 4  # a resumed run whose memory begins empty: first it must hold `start` again
    assert (limiter.count_allowed_updates(), limiter.must_actors_wait()) == (-1, False)
    t.run.replay.samples_per_insert, m.numbers[:, 0] = 0, 20
    assert (limiter.count_allowed_updates(), limiter.must_actors_wait()) == (1, False)


@pytest.mark.heavy
@pytest.mark.parametrize("faster", ["actors", "learner"])
def test_the_faster_side_waits(table, faster):
    t = table(actors=2, start=20, ratio=8.0, rows=100, total=10**6)
    inserters = [
        Inserter(t.run, t.memory, a, {n: np.zeros(s, d) for n, (s, d) in t.worlds[0].arrays.items()}) for a in range(2)
    ]
    waits = {"actors": 0, "learner": 0}
    for i in range(600):
        for _ in range(1 if faster == "learner" else 3):
            if inserters[i % 2].full():
                waits["actors"] += 1
            else:
                r = t.worlds[i % 2].rollout()
                t.lived += r.samples
                assert inserters[i % 2].send(r) > 0
        for _ in range(9 if faster == "learner" else 1):
            batch = t.learn()
            waits["learner"] += batch is None or not batch.samples
        ahead = (t.lived - 20) * 8 / 32 - t.store.current.version
        assert -8 <= ahead <= 9 + 4  # a rollout more than the slack
    assert waits[faster] > 100
    assert t.store.current.version > 300


def test_the_learner_waits_for_experience_and_obeys_a_pause(table):
    t = table(start=16, ends=0.0)
    assert t.recall.collect(0, lambda: True) is None
    later = threading.Timer(0.1, lambda: [t.write() for _ in range(2)])
    later.start()
    found = [t.recall.collect(0, lambda: False) for _ in range(3)]
    later.join()
    assert sum(b.steps for b in found) == 16
    assert found[-1].samples == 32
    assert t.store.row[Counter.T_IDLE] > 0.05
    t.write()
    t.store.control[Word.PAUSE] = 1
    assert t.recall.collect(0, lambda: False).samples == 32  # the actor has not obeyed yet
    t.write()
    t.store.rows[0, Counter.PAUSED] = 1
    assert t.recall.collect(0, lambda: False).samples == 0  # only counts
    assert t.recall.collect(0, lambda: False) is None
    assert t.recall.heads.tolist() == t.memory.heads.tolist() == [16]


# -- several processes -------------------------------------------------------------------------------


class Coder:
    """Rollouts in which every number says whose they are: (actor, column, life of the worker, step)."""

    def __init__(self, T: int, B: int, width: int, actor: int = 0, life: int = 0) -> None:
        env = SimpleNamespace(shape=(4 * width,), head=Head("categorical", (ACTIONS,)), two_players=False, info_width=0)
        arrays = get_rollout_shapes(env, T, B, 0, 1, np.float32, behaviour=False)
        self.row, self.now, self.T = describe_row(arrays, 1, ACTIONS), 0, T
        self.r = r = Rollout(**{n: np.zeros(s, d) for n, (s, d) in arrays.items()}, samples=T * B)
        self.codes = r.obs.reshape(T + 1, B, width, 4)
        self.codes[..., 0], self.codes[..., 1], self.codes[..., 2] = actor, np.arange(B)[:, None], life
        r.valid[:], r.mask = True, np.zeros((T, B, ACTIONS), bool)

    def rollout(self) -> Rollout:
        """The next one, in the same memory."""
        r, t = self.r, self.now + np.arange(self.T + 1)
        self.codes[..., 3], r.action[:], r.reward[:] = t[:, None, None], t[:-1, None], t[:-1, None]
        masks = np.broadcast_to(bits(t)[:, None], (self.T + 1, r.action.shape[1], ACTIONS))
        r.mask[:], r.mask_after, r.starts[0] = masks[:-1], masks[-1], self.now == 0
        self.now += self.T
        return r


def bits(t) -> np.ndarray:
    """The mask of a step."""
    return (np.asarray(t).astype(int)[:, None] >> np.arange(ACTIONS)) % 2 == 1


def torn(batch: Batch, steps: int = 3) -> int:
    """Transitions whose numbers do not belong together."""
    seen, then = batch.obs.reshape(len(batch.obs), -1, 4), batch.following.reshape(len(batch.obs), -1, 4)
    code, t = seen[:, 0], seen[:, 0, 3]
    k = -np.log2(batch.discount)
    i = np.arange(steps)
    bad = (seen != code[:, None]).any((1, 2)) | (then != then[:, :1]).any((1, 2)) | (k < 1) | (batch.action != t)
    bad |= (then[:, 0] - code != np.stack([0 * k, 0 * k, 0 * k, k], 1)).any(1) | (bits(t + k) != batch.mask).any(1)
    bad |= batch.reward != np.where(i < k[:, None], GAMMA**i * (t[:, None] + i), 0).sum(1).astype(np.float32)
    return int(bad.sum())


def write(path, T, B, width, actor):
    """Append until told to stop."""
    store, coder = Store(path, actor), Coder(T, B, width, actor)
    memory = ReplayBuffer(store, coder.row, 1)
    while not store.control[Word.STOP]:
        memory.append(actor, coder.rollout())
        store.row[Counter.UPDATES] += 1
        if coder.now > 2**19:  # what float32 still tells
            coder.now = 0


@contextmanager
def at_work(pool, table, *bodies):
    """Have bodies run meanwhile; they stop at the end, and what they raise is raised."""
    found = [pool.submit(*b) for b in bodies]
    try:
        rows = table.store.rows[: len(bodies), Counter.UPDATES]
        tools.until(lambda: (rows > 0).all() or any(f.done() for f in found), "nobody began")
        yield found
    finally:
        table.store.control[Word.STOP] = 1
    for f in found:
        f.result(60)


@pytest.mark.guarantee
@pytest.mark.heavy
@pytest.mark.parametrize(
    ("width", "rows", "wanted"), [pytest.param(1, 512, 400, marks=pytest.mark.slow), (500, 256, 200)]
)
def test_nothing_torn_is_sampled_while_two_write(pool, width, rows, wanted):
    t = Table(Coder(4, 2, width).row, rows, actors=2, n_step=3)
    again, torn_unchecked, made = 0, 0, 0
    with at_work(pool, t, *((write, t.path, 4, 2, width, a) for a in range(2))):
        end = time.monotonic() + 60
        while (made < wanted or not torn_unchecked) and time.monotonic() < end:
            t.recall.poll()
            cells, weight = t.recall.sampler.sample(32, t.recall.rng, 1.0)
            time.sleep(1e-3)  # as a busy machine would
            torn_unchecked += torn(t.memory.gather(cells, t.recall.heads, 3, GAMMA, weight))
            for _ in range(20):
                t.recall.poll()
                if not t.recall.draw(0):
                    again += 1
                    continue
                assert torn(t.recall.rollout) == 0
                t.recall.rollout.error[:] = 1
                t.recall.release()
                made += 1
    assert made >= wanted
    assert torn_unchecked > 0  # without the check some would have been
    assert t.store.row[Counter.SAMPLES_AGAIN] == 32 * again
    t.close()


def whole(m: ReplayBuffer, actor: int, T: int, lives: set[int]) -> tuple[int, int]:
    """(transitions that are in an actor's ring, those that are wrong): torn, out of order, or of nobody."""
    head = int(m.heads[actor])
    cells = m.get_cell_index(actor, np.arange(m.find_oldest_row(head, T), head)[:, None], np.arange(m.columns)).astype(
        np.int64
    )
    known = (m.flat["flags"][cells] & VALID) > 0
    batch = m.gather(cells[known], m.heads, 3, GAMMA, np.ones(known.sum()))
    wrong = torn(batch)
    codes = m.flat["obs"][cells][..., :4]
    for b in range(m.columns):  # lives follow each other, and in each no step is missing
        life, t = codes[known[:, b], b, 2].astype(int), codes[known[:, b], b, 3]
        same = life[1:] == life[:-1]
        wrong += int((t[1:] - t[:-1] != 1)[same].sum() + (t[1:] != 0)[~same].sum() + len(set(life.tolist()) - lives))
    return int(known.sum()), wrong + int((~known).any(1).sum() > len(lives))


def kill_writers(path, T, B, width, kills, longest):
    """Fork a writer, kill it amid its appends, look at what it left; again and again.

    Every second one dies at a random moment, which on a busy machine is seldom inside an append; the others wait
    for it at one of the fences, of which an append has three.
    """
    store, chance, found = Store(path, 0), random.Random(0), {"seen": 0, "wrong": 0, "inside": 0}
    m = ReplayBuffer(store, Coder(T, B, width).row, 1)

    def victim(life: int) -> None:
        mine, coder = Store(path, 0), Coder(T, B, width, 0, life)
        memory = ReplayBuffer(mine, coder.row, 1)
        fences = itertools.count(life // 2 % 3)

        def fence() -> None:
            if next(fences) == 12:
                mine.row[Counter.BEAT] = life
                time.sleep(60)

        if life % 2:
            mine.fence = fence
        while True:
            memory.append(0, coder.rollout())
            mine.row[Counter.UPDATES] += 1

    for life in range(kills):
        before = store.row[Counter.UPDATES]
        pid = tools.spawn_victim(lambda life=life: victim(life))
        tools.until(lambda: store.row[Counter.UPDATES] > before + 2, "a writer wrote nothing")  # noqa: B023
        if life % 2:
            tools.until(lambda: store.row[Counter.BEAT] == life, "a writer did not stop")  # noqa: B023
        end = time.perf_counter() + chance.uniform(0, longest)
        while time.perf_counter() < end:
            pass
        assert tools.kill(pid) == -signal.SIGKILL
        head = int(m.heads[0])
        seen, wrong = whole(m, 0, T, set(range(life + 1)))
        found["seen"], found["wrong"] = found["seen"] + seen, found["wrong"] + wrong
        begun = m.fields["obs"][0, (head + 1) % m.rows, 0, 3] == m.fields["obs"][0, head % m.rows, 0, 3] + 1
        found["inside"] += int(begun)  # rows beyond the newest
    return found


@pytest.mark.guarantee
@pytest.mark.heavy
@pytest.mark.parametrize(
    ("width", "T", "rows", "kills"), [pytest.param(1, 4, 200, 60, marks=pytest.mark.slow), (2000, 16, 100, 40)]
)
def test_a_writer_killed_as_it_writes_leaves_nothing_torn(pool, width, T, rows, kills):
    """Of one row or many, small or large: what it had not finished is not there, and another goes on in its ring."""
    t = Table(Coder(T, 2, width).row, rows, T=T)
    work, drawn = pool.submit(kill_writers, t.path, T, 2, width, kills, 2e-3), 0
    while not work.done():  # and a learner draws all the time
        t.recall.poll()
        if t.recall.sampler.size and t.recall.draw(0):
            drawn += t.recall.rollout.samples
            assert torn(t.recall.rollout) == 0
    found = work.result()
    assert found["wrong"] == 0
    assert found["seen"] > 20 * kills
    assert found["inside"] >= kills // 4
    assert drawn > 1000
    t.close()
