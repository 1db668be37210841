"""Replay memory: what is gathered is what happened, at every boundary of episodes, rollouts, workers and the ring.

A `World` makes rollouts in which every observation says who saw it, in which column and when. Rewards are whole numbers
and the discount is a half, so that sums are exact.
"""

from __future__ import annotations

import json
import random
from types import SimpleNamespace

import numpy as np
import pytest
import store_tools as tools
from hypothesis import example, given, settings
from hypothesis import strategies as st

from slipstream.experience.replay_buffer.buffer import ReplayBuffer, count_buffer_bytes, describe, describe_row, refill
from slipstream.experience.replay_buffer.flags import STARTS, TERMINATED, TRUNCATED, VALID
from slipstream.nets.distributions import Head
from slipstream.rollout import Rollout, get_rollout_shapes, stacked
from slipstream.store.parameters import Store

GAMMA, ACTIONS = 0.5, 5
# an episode ends, or who acts waits
HOW = ("terminated", "terminated at once", "truncated", "truncated at once", "failed", "waits")


class World:
    """What one actor sees: episodes of random length that end in every way there is."""

    def __init__(
        self, T=4, B=2, stack=1, who=0, seed=0, ends=0.3, flip=False, masked=False, shape=None, state=0, turns=True
    ) -> None:
        self.T, self.B, self.stack, self.who, self.ends, self.masked = T, B, stack, who, ends, masked
        self.rng = np.random.default_rng((seed, who))
        self.shape = shape or ((4,) if stack == 1 else (1, 2, 2))
        env = SimpleNamespace(
            shape=(stack * self.shape[0], *self.shape[1:]),
            head=Head("categorical", (ACTIONS,)),
            two_players=False,
            info_width=0,
        )
        env.two_players = flip
        self.arrays = get_rollout_shapes(env, T, B, state, stack, np.uint8, behaviour=False)
        self.now, self.turns = 0, turns
        self.starts, self.resets = [np.ones(B, bool)], np.zeros(B, bool)
        self.rows: list[dict] = []  # what was done in every row
        self.first: list[np.ndarray] = []  # row in which the episode of each row began
        self.masks = [self.mask()]

    @property
    def row(self):
        """What a row of memory holds of it."""
        return describe_row(self.arrays, self.stack, ACTIONS)

    def mask(self) -> np.ndarray:
        """What is allowed next."""
        return self.rng.random((self.B, ACTIONS)) < 0.6 if self.masked else np.ones((self.B, ACTIONS), bool)

    def frame(self, b: int, t: int) -> np.ndarray:
        """What column b saw in row t."""
        number = np.array([self.who, b, t % 256, t // 256], np.uint8)
        return np.resize(number, self.shape)

    def seen(self, t: int, b: int) -> np.ndarray:
        """The stacked frames that column b was given in row t."""
        first = t if self.starts[t][b] else int(self.first[t - 1][b])
        return np.concatenate([self.frame(b, max(t - k, first)) for k in range(self.stack - 1, -1, -1)])

    def known(self, t: int, b: int) -> bool:
        """Whether there is a transition to learn from."""
        r = self.rows[t]
        return bool(r["valid"][b] and not (r["truncated"][b] and r["has_bootstrap"][b]))

    def step(self) -> None:
        """Live through one row."""
        B, rng, starts, t = self.B, self.rng, self.starts[-1], len(self.rows)
        row = {n: np.zeros(B, bool) for n in ("terminated", "truncated", "has_bootstrap", "flip")}
        row["valid"], nothing, again = np.ones(B, bool), np.zeros(B, bool), np.zeros(B, bool)
        for b in range(B):
            if self.resets[b]:
                row["valid"][b], again[b] = False, True
            elif rng.random() < self.ends:
                how = HOW[rng.integers(len(HOW))]
                name = how.split()[0]
                if name in row:
                    row[name][b] = True
                    row["has_bootstrap"][b] = again[b] = how.endswith("at once")
                    nothing[b] = not again[b]
                else:
                    row["valid"][b], again[b] = False, how == "failed" or not self.turns
        row["flip"][:] = rng.random(B) < 0.5
        row["action"], row["reward"] = rng.integers(0, ACTIONS, B), rng.integers(-9, 9, B).astype(np.float32)
        self.first.append(np.where(starts, t, self.first[-1] if t else 0))
        self.rows.append(row)
        self.resets = nothing
        self.starts.append(again)
        self.masks.append(self.mask())

    def rollout(self) -> Rollout:
        """The next T rows; memory of its own."""
        made = {n: np.zeros(s, d) for n, (s, d) in self.arrays.items()}
        r, begun = Rollout(**made, stack=self.stack, version=self.now), self.now
        for _ in range(self.T):
            self.step()
        for b in range(self.B):
            for i in range(self.T + self.stack):
                t = begun + i - self.stack + 1
                t = max(t, self.first[begun][b]) if t < begun else t
                r.obs[i, b] = self.frame(b, t)
        for t, row in enumerate(self.rows[begun:]):
            for name, value in row.items():
                if getattr(r, name) is not None:
                    getattr(r, name)[t] = value
        r.starts[:] = self.starts[begun:]
        r.state[:] = 1000 * np.arange(self.B)[:, None] + begun
        if self.masked:
            r.mask, r.mask_after = np.array(self.masks[begun:-1]), self.masks[-1]
        r.samples, self.now = int(r.valid.sum()), begun + self.T
        return r

    def skip(self, rollouts: int) -> World:
        """Live through some rollouts that nobody keeps."""
        for _ in range(rollouts):
            self.rollout()
        return self

    def waits(self, t: int, b: int) -> bool:
        """Whether nothing is done because it is another's turn; not so where nobody at all has one: that is blank."""
        begun = t // self.T * self.T
        acted = any(row["valid"].any() for row in self.rows[begun : begun + self.T])
        return acted and not self.rows[t]["valid"][b] and not self.starts[t + 1][b]

    def transition(self, t: int, b: int, steps: int, head: int) -> tuple[float, float, int]:
        """(return, discount, row of what follows), the plain way."""
        total, discount, k = 0.0, 1.0, t
        for _ in range(steps):
            if k == head or not self.known(k, b):
                break
            row = self.rows[k]
            before = discount
            total += discount * row["reward"][b]
            discount *= 0 if row["terminated"][b] else -GAMMA if row["flip"][b] and "flip" in self.arrays else GAMMA
            k += 1
            if row["terminated"][b] or row["truncated"][b]:
                break
            while k < head and self.waits(k, b):  # the step goes on
                total += before * self.rows[k]["reward"][b]
                k += 1
        return total, discount, k


@pytest.fixture
def memory():
    """A function that makes the memory of some worlds, alike; all is given back at the end."""
    made = []

    def create(world: World, rows: int, actors: int = 1) -> ReplayBuffer:
        segment = tools.make(16, actors + 1, 0, replay=(rows, count_buffer_bytes(world.row, actors, rows)))
        made.append(segment)
        return ReplayBuffer(Store(segment.path, 0), world.row, world.stack)

    yield create
    for segment in made:
        segment.close()


def cells_of(m: ReplayBuffer, actor: int, rows, b: int) -> np.ndarray:
    return np.asarray(m.get_cell_index(actor, np.asarray(rows), b), np.int64)


def check(m: ReplayBuffer, world: World, actor: int = 0, steps=(1, 2, 3, 5), begun: int = 0, since: int = 0) -> int:
    """Every transition that is whole is the world's, whose row 0 is row `begun`, from its row `since` on."""
    heads = m.heads
    head, checked = int(heads[actor]) - begun, 0
    rows = np.arange(max(int(m.find_oldest_row(heads[actor], 0)) - begun, since), head)
    for b in range(world.B):
        cells = cells_of(m, actor, rows + begun, b)
        known = [world.known(t, b) for t in rows]
        assert ((m.flat["flags"][cells] & VALID) > 0).tolist() == known
        cells, there = cells[known], rows[known]
        checked += len(cells)
        for n in steps:
            batch = m.gather(cells, heads, n, GAMMA, np.ones(len(cells)))
            total, discount, then = np.array([world.transition(t, b, n, head) for t in there]).reshape(-1, 3).T
            np.testing.assert_array_equal(batch.reward, total)
            np.testing.assert_array_equal(batch.discount, discount)
            on = discount != 0
            if world.stack == 1:
                np.testing.assert_array_equal(batch.obs, [world.frame(b, t) for t in there] or batch.obs)
                frames = [world.frame(b, int(t)) for t in then[on]]
                np.testing.assert_array_equal(batch.following[on], frames or batch.following[on])
            masks = [world.masks[int(t)][b] for t in then[on]]
            np.testing.assert_array_equal(batch.mask[on], masks or batch.mask[on])
            np.testing.assert_array_equal(batch.action, [world.rows[t]["action"][b] for t in there])
            np.testing.assert_array_equal(
                m.fields["version"][actor, (there + begun) % m.rows], there // world.T * world.T
            )
    return checked


@given(
    T=st.sampled_from([1, 3, 8]),
    B=st.sampled_from([1, 3]),
    flip=st.booleans(),
    masked=st.booleans(),
    seed=st.integers(0, 2**31),
    ends=st.sampled_from([0.02, 0.3, 0.8]),
    rows=st.sampled_from([23, 40]),
)
@settings(max_examples=8)
def test_transitions_are_what_happened(memory, T, B, flip, masked, seed, ends, rows):
    """For 1, 2, 3 and 5 steps, after every rollout, several times round the ring; two actors do not mix."""
    worlds = [World(T, B, who=w, seed=seed, ends=ends, flip=flip, masked=masked) for w in range(2)]
    m, checked = memory(worlds[0], rows, actors=2), 0
    for i in range(3 * rows // T):
        actor = i % 3 % 2  # one of them writes twice as often
        m.append(actor, worlds[actor].rollout())
        if i % 4 == 0 or i * T > 2.8 * rows:
            checked += check(m, worlds[0], 0) + check(m, worlds[1], 1)
    assert checked
    assert m.heads.tolist() == [w.now for w in worlds]
    assert m.steps.tolist() == [sum(int(r["valid"].sum()) for r in w.rows) for w in worlds]


def test_a_return_by_hand(memory):
    """Rewards 1, 2, 4 and 8, the third step truncated; the opponent moves after the first."""
    world = World(T=4, B=1, ends=0.0, flip=True)
    r = world.rollout()
    r.reward[:, 0], r.flip[:, 0] = [1, 2, 4, 8], [True, False, False, False]
    r.truncated[2], r.valid[3], r.starts[4] = True, False, True
    m = memory(world, 20)
    m.append(0, r)
    cells, ones = np.arange(3), np.ones(3)
    for steps, reward, discount, then in (
        (1, [1, 2, 4], [-0.5, 0.5, 0.5], [1, 2, 3]),
        (2, [0, 4, 4], [-0.25, 0.25, 0.5], [2, 3, 3]),
        (3, [-1, 4, 4], [-0.125, 0.25, 0.5], [3, 3, 3]),
        (9, [-1, 4, 4], [-0.125, 0.25, 0.5], [3, 3, 3]),
    ):
        b = m.gather(cells, m.heads, steps, 0.5, ones)
        assert (b.reward.tolist(), b.discount.tolist(), b.following[:, 2].tolist()) == (reward, discount, then)
    assert b.reward.dtype == b.discount.dtype == b.error.dtype == np.float32
    assert b.samples == 3


@given(
    T=st.sampled_from([1, 2, 5, 8]),
    seed=st.integers(0, 2**31),
    ends=st.sampled_from([0.1, 0.5]),
    late=st.integers(0, 3),
    stack=st.sampled_from([2, 4]),
)
@settings(max_examples=20)
def test_frames_are_stacked_as_they_were_seen(memory, T, seed, ends, late, stack):
    """Twice round the ring; `late`: rollouts before the first that is kept, so that it begins amid episodes."""
    world = World(T, 3, stack, seed=seed, ends=ends).skip(late)
    m, seen = memory(world, 31), {}
    for _ in range(70 // T):
        r = world.rollout()
        begun = world.now - T
        seen |= {begun + t: obs for t, obs in enumerate(r.observations().copy())}
        m.append(0, r)
        head = int(m.heads[0])
        ahead = head - world.now  # rows for the frames seen before the first rollout
        assert ahead == (-late * T if world.starts[late * T].all() else stack - 1 - late * T)
        rows = np.arange(max(int(m.find_oldest_row(head, 0)), late * T + ahead), head + 1)
        for b in range(world.B):
            got = m.observations(np.zeros(len(rows), int), rows, np.full(len(rows), b))
            np.testing.assert_array_equal(got, [seen[t - ahead][b] for t in rows])
    check(m, world, begun=ahead, since=late * T)


def test_stacked_images_lie_as_convolutions_read_them():
    frames = np.random.default_rng(0).integers(0, 256, (9, 1, 5, 6), np.uint8)
    places = np.array([[0, 1, 2, 3], [5, 5, 6, 8]])
    found = stacked(frames, places)
    np.testing.assert_array_equal(found, frames[places][:, :, 0])
    assert found.transpose(0, 2, 3, 1).flags.c_contiguous  # each pixel's channels side by side


@pytest.mark.parametrize("stack", [1, 4])
@pytest.mark.parametrize("late", [0, 3])
def test_a_new_worker_ends_what_was_before(memory, stack, late):
    """Nothing goes on across it, and nothing is lost: neither before nor after. `late`: it begins amid episodes."""
    old, new = World(8, 2, stack, ends=0.05, seed=1), World(8, 2, stack, who=9, ends=0.05, seed=2).skip(late)
    m = memory(old, 64)
    for _ in range(4):
        m.append(0, old.rollout())
    head, r = int(m.heads[0]), new.rollout()
    m.fields["flags"][0, head] |= VALID  # the old one died as it wrote this row
    m.append(0, r)
    begun = int(m.heads[0]) - 8
    assert begun == head + 1 + (stack - 1 if late and stack > 1 else 0)  # the row led to, and frames before
    for b in (0, 1):
        heads = np.array([head])
        rows = np.arange(head - 8, head)
        cells = cells_of(m, 0, rows, b)[[old.known(t, b) for t in rows]]
        before = m.gather(cells, heads, 5, GAMMA, np.ones(len(cells)))
        after = m.gather(cells, m.heads, 5, GAMMA, np.ones(len(cells)))
        for name in ("obs", "reward", "discount", "following", "mask"):
            np.testing.assert_array_equal(getattr(before, name), getattr(after, name))
        got = m.observations(np.zeros(9, int), begun + np.arange(9), np.full(9, b))
        np.testing.assert_array_equal(got, r.observations()[:, b])
    assert not (m.fields["flags"][0, head:begun] & (VALID | STARTS)).any()
    for _ in range(3):
        m.append(0, new.rollout())
    assert check(m, new, begun=begun - 8 * late, since=8 * late)


def test_a_new_worker_that_sees_the_same_is_another(memory):
    """The old one died amid an episode, and what a new one sees first is what the old one saw last."""
    old, new = World(4, 1, ends=0.0, seed=3), World(4, 1, ends=0.0, seed=4)
    m, r = memory(old, 30), new.rollout()
    m.append(0, old.rollout())
    r.obs[0] = old.frame(0, 4)
    m.append(0, r)
    assert int(m.heads[0]) == 9
    b = m.gather(np.array([3]), m.heads, 3, GAMMA, np.ones(1))
    assert (b.discount[0], b.following[0, 2]) == (GAMMA, 4)


def test_an_environment_that_was_replaced_does_not_disturb_the_others(memory):
    """Its first observation is another one; those of the other columns go on, frames and all."""
    world = World(6, 2, 4, ends=0.0)
    m = memory(world, 60)
    m.append(0, world.rollout())
    world.starts[-1] = np.array([False, True])
    r = world.rollout()
    r.obs[:4, 1] = 77
    m.append(0, r)
    rows = int(m.heads[0]) - 6 + np.arange(7)
    for b in (0, 1):
        np.testing.assert_array_equal(m.observations(rows * 0, rows, rows * 0 + b), r.observations()[:, b])
    end = m.gather(cells_of(m, 0, [5], 0), m.heads, 3, GAMMA, np.ones(1))
    assert (end.discount[0], end.following[0, -1, 1, 0]) == (GAMMA, 6)


def test_rows_that_a_reader_does_not_know_of_change_nothing_for_it(memory):
    """What is drawn belongs to the number of rows that the sampler knew, whatever has been written since."""
    world = World(6, 1, ends=0.0, flip=True)
    m, found = memory(world, 30), []
    m.append(0, world.rollout())
    heads = m.heads
    for _ in range(2):
        found.append(m.gather(np.arange(6), heads, 5, GAMMA, np.ones(6)))
        m.append(0, world.rollout())
    for name in ("reward", "discount", "following", "mask"):
        np.testing.assert_array_equal(*(getattr(b, name) for b in found))


def test_cells_and_rows_are_told_from_each_other(memory):
    world = World(4, 3)
    m = memory(world, 19, actors=2)
    m.numbers[:, 0] = 7, 100
    cells = np.arange(m.cells)
    actor, row, column = m.locate_cells(cells, m.heads)
    np.testing.assert_array_equal(m.get_cell_index(actor, row, column), cells)
    assert (row < m.heads[actor]).all()
    assert (row >= m.heads[actor] - 19).all()
    assert len(set(zip(actor.tolist(), row.tolist(), column.tolist(), strict=True))) == len(cells) == 2 * 19 * 3


def test_flags_say_how_it_ended(memory):
    world = World(40, 3, ends=0.5)
    m, r = memory(world, 50), world.rollout()
    m.append(0, r)
    flags = m.fields["flags"][0, :41]
    for bit, wanted in ((TERMINATED, r.terminated), (TRUNCATED, r.truncated), (STARTS, r.starts)):
        np.testing.assert_array_equal((flags[: len(wanted)] & bit) > 0, wanted)
    assert not flags[40:].any() or (flags[40:] == STARTS * r.starts[40:]).all()


# -- saved and filled --------------------------------------------------------------------------------


def saved(m: ReplayBuffer) -> dict[str, np.ndarray]:
    return {f"memory.{name}": array.copy() for name, array in m.save(m.heads).items()}


@pytest.mark.parametrize(("stack", "rollouts"), [(1, 0), (1, 3), (1, 9), (1, 40), (4, 3), (4, 40)])
def test_what_was_saved_is_there_again(memory, stack, rollouts):
    """A ring that has not filled, just so, and gone round; the worker goes on in it as if nothing had been."""
    worlds = [World(4, 2, stack, who=w, masked=True) for w in range(2)]
    one, two = memory(worlds[0], 37, 2), memory(worlds[0], 37, 2)
    for i in range(rollouts):
        one.append(i % 3 % 2, worlds[i % 3 % 2].rollout())
    described = json.loads(json.dumps(describe(one.row, one.stack)))
    assert refill(two.store, described, saved(one) | {"sampler.weights": np.zeros(3)})
    assert two.heads.tolist() == two.filled.tolist() == one.heads.tolist()
    for _ in range(2):
        for actor, world in enumerate(worlds):
            check(two, world, actor)
            if rollouts:
                m, r = world.now, world.rollout()
                one.append(actor, r)
                two.append(actor, r)
                assert one.heads[actor] == two.heads[actor] == m + 4
    cells = np.arange(one.cells)
    for a, b in zip(*(vars(m.gather(cells, m.heads, 3, GAMMA, np.ones(1))).values() for m in (one, two)), strict=True):
        if rollouts == 40:
            np.testing.assert_array_equal(a, b)


def test_a_buffer_of_another_layout_is_rejected(memory):
    world = World(4, 2)
    m = memory(world, 30)
    for _ in range(3):
        m.append(0, world.rollout())
    early = {n: a.copy() for n, a in m.save(m.heads).items()}
    assert memory(world, 13).fill(early)
    assert memory(world, 100).fill(early)  # has not gone round: rows lie where they would
    for other in [memory(World(4, 3), 30), memory(World(4, 2, shape=(5,)), 30)]:
        assert not other.fill(early)
        assert not other.numbers.any()
        assert not other.fields["flags"].any()
    assert not refill(m.store, describe(m.row, 1), {})


@pytest.mark.heavy
@given(
    seed=st.integers(0, 2**31),
    before=st.integers(1, 4),
    after=st.integers(1, 5),
    stack=st.sampled_from([1, 4]),
    rollouts=st.integers(0, 60),
    room=st.sampled_from([60, 120, 200]),
)
@example(seed=42992, before=2, after=2, stack=4, rollouts=22, room=120)  # a ring buffer that has just wrapped
@settings(max_examples=60)
def test_the_buffer_is_redistributed_to_other_actors(memory, seed, before, after, stack, rollouts, room):
    """A run is resumed with other workers, or with room for more or less: what they get are whole transitions.

    They are nearly all that there were, or the newest of each actor.
    """
    worlds = [World(4, 2, stack, who=w, seed=seed, turns=False) for w in range(before)]
    one, two = memory(worlds[0], 120 // before, before), memory(worlds[0], room // after, after)
    chance = random.Random(seed)
    for _ in range(rollouts):
        actor = chance.randrange(before)
        one.append(actor, worlds[actor].rollout())
    heads = one.heads
    assert two.fill({n: a.copy() for n, a in one.save(heads).items()})

    def whole(m):
        """Cells of transitions that are there."""
        cells = np.arange(m.cells)
        actor, row, _ = m.locate_cells(cells, m.heads)
        head = m.heads[actor]
        first = np.where(head >= m.rows, head - m.rows + stack, 0)  # older ones have lost a frame, and are not sampled
        return cells[(row >= first) & (row < head) & ((m.flat["flags"] & VALID) > 0)]

    had, has = whole(one), whole(two)
    actor, row, _ = one.locate_cells(had, heads)
    had = had[row >= heads[actor] - room // before]
    assert len(had) - len(has) <= 2 * (before + after) * (stack + 1)
    b = two.gather(has, two.heads, 1, GAMMA, np.ones(len(has)))
    for i in range(len(has)):
        a, column, low, high = (int(v) for v in b.obs[i][-4:].ravel()[-4:])
        row = 256 * high + low
        total, discount, then = worlds[a].transition(row, column, 1, int(heads[a]))
        assert (b.reward[i], b.discount[i]) == (total, discount)
        if discount:
            np.testing.assert_array_equal(b.following[i], worlds[a].seen(then, column))
        np.testing.assert_array_equal(b.obs[i], worlds[a].seen(row, column))


def test_a_million_frames_of_atari_fit():
    """84 x 84 bytes each, stacked four: below 8 GiB with everything else (stored whole they would be 53)."""
    env = SimpleNamespace(shape=(4, 84, 84), head=Head("categorical", (18,)), two_players=False, info_width=0)
    row = describe_row(get_rollout_shapes(env, 20, 8, 0, 4, np.uint8, behaviour=False), 4, 18)
    assert 1_000_000 * 84 * 84 < count_buffer_bytes(row, 8, 1_000_000 // 64) < 8 * 2**30


def test_the_whole_buffer_is_inside_the_segment(memory):
    world = World(4, 3, 4)
    m = memory(world, 17, 2)
    ends = [a.__array_interface__["data"][0] + a.nbytes for a in m.fields.values()]
    begins = np.frombuffer(m.store.memory, np.uint8).__array_interface__["data"][0]
    assert max(ends) <= begins + m.store.layout.locate_regions()[1]
    assert m.store.layout.replay[1] >= sum(a.nbytes for a in m.fields.values()) + m.numbers.nbytes
