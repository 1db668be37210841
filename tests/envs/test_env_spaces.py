"""Observations and actions of every kind, and action masks, in every autoreset mode."""

from __future__ import annotations

import gymnasium as gym
import numpy as np
import pytest
from gymnasium import spaces
from helpers import KINDS, CounterEnv, collect, collector, each, rows

from slipstream.envs.core.spaces import make_action_decoder, make_observation_encoder
from slipstream.envs.core.sync_vector import Copies
from slipstream.errors import ConfigError, RunFailed

# -- spaces ----------------------------------------------------------------------------------------

BOX, F = spaces.Box, np.float32
INF = np.inf
OBSERVED = {
    "float32": (BOX(-1, 1, (2,), F), np.array([0.5, -1], F), [0.5, -1]),
    "float64": (BOX(-1, 1, (2,), np.float64), np.array([0.1, -1]), [0.1, -1]),
    "no bounds": (BOX(-INF, INF, (2,), F), np.array([1e30, -7], F), [1e30, -7]),
    "0-d": (BOX(-1, 1, (), F), np.array(0.25, F), [0.25]),
    "integers": (BOX(-5, 300, (2,), np.int32), np.array([-5, 300], np.int32), [-5, 300]),
    "8 bits that are no image": (BOX(0, 9, (2,), np.uint8), np.array([0, 9], np.uint8), [0, 9]),
    "matrix": (BOX(-9, 9, (2, 2), F), np.array([[1, 2], [3, 4]], F), [[1, 2], [3, 4]]),
    "discrete": (spaces.Discrete(3), 2, [0, 0, 1]),
    "discrete from -1": (spaces.Discrete(3, start=-1), -1, [1, 0, 0]),
    "multi-discrete": (spaces.MultiDiscrete([2, 3]), np.array([1, 0]), [0, 1, 1, 0, 0]),
    "multi-discrete of rank 2": (
        spaces.MultiDiscrete([[2, 2], [3, 2]], start=[[0, 1], [5, 0]]),
        np.array([[1, 1], [7, 0]]),
        [0, 1, 1, 0, 0, 0, 1, 1, 0],
    ),
    "multi-binary": (spaces.MultiBinary(3), np.array([1, 0, 1], np.int8), [1, 0, 1]),
    "multi-binary of rank 2": (spaces.MultiBinary([2, 2]), np.array([[1, 0], [0, 1]], np.int8), [1, 0, 0, 1]),
    "dict": (
        spaces.Dict({"b": BOX(-9, 9, (2,), F), "a": spaces.Discrete(2)}),
        {"b": np.array([5, 6], F), "a": 1},
        [0, 1, 5, 6],
    ),
    "tuple": (spaces.Tuple((spaces.Discrete(2), BOX(-9, 9, (), F))), (1, np.array(7, F)), [0, 1, 7]),
    "nested": (
        spaces.Dict(
            {
                "z": spaces.Tuple((BOX(-9, 9, (1, 2), F), spaces.Dict({"q": spaces.MultiBinary(2)}))),
                "c": spaces.MultiDiscrete([2]),
            }
        ),
        {"c": np.array([0]), "z": (np.array([[3, 4]], F), {"q": np.array([0, 1], np.int8)})},
        [1, 0, 3, 4, 0, 1],
    ),
    "image in a dict": (
        spaces.Dict({"image": BOX(0, 255, (1, 2), np.uint8), "x": BOX(0, 255, (1,), F)}),
        {"image": np.array([[0, 255]], np.uint8), "x": np.array([255], F)},
        [0, 1, 255],
    ),
}


class Shows(gym.Env):
    """Always observes the same; remembers the actions it was given."""

    def __init__(self, observation_space=None, obs=None, action_space=None):
        self.observation_space = observation_space or BOX(-1, 1, (1,), F)
        self.action_space = action_space or spaces.Discrete(2)
        self.obs = np.zeros(1, F) if obs is None else obs
        self.got, self.n = [], 0

    def reset(self, *, seed=None, options=None):
        self.n = 0
        return self.obs, {}

    def step(self, action):
        assert self.action_space.contains(action), action
        self.got.append(action)
        self.n += 1
        return self.obs, 0.0, self.n == 2, False, {}


@pytest.mark.parametrize("case", OBSERVED.values(), ids=OBSERVED)
@pytest.mark.parametrize("kind", KINDS)
def test_every_kind_of_observation(kind, case):
    space, obs, expected = case
    assert space.contains(obs)
    env = rows(kind, lambda: Shows(space, obs), 2)
    assert env.dtype == np.float32
    assert env.shape == np.shape(expected)
    expected = np.array([expected, expected], F)
    np.testing.assert_array_equal(env.reset()[0], expected)
    for _ in range(3):
        step = env.step(np.zeros(2, np.int64))
        assert step.obs.dtype == np.float32
        np.testing.assert_array_equal(step.obs, expected)
        if step.final is not None:
            np.testing.assert_array_equal(step.final[1], expected)


@pytest.mark.parametrize("kind", KINDS)
def test_images_stay_8_bit_up_to_the_network(kind):
    image = np.arange(12, dtype=np.uint8).reshape(3, 2, 2) * 20
    env = rows(kind, lambda: Shows(BOX(0, 255, (3, 2, 2), np.uint8), image), 2)
    assert (env.shape, env.dtype) == ((3, 2, 2), np.uint8)
    c = collector(env, 5)
    rollout, _ = next(collect(c))
    assert rollout.obs.dtype == np.uint8
    assert rollout.obs.nbytes == 6 * 2 * 12
    np.testing.assert_array_equal(rollout.obs, np.broadcast_to(image, (6, 2, 3, 2, 2)))


def test_float_images_are_not_divided():
    encoder = make_observation_encoder(BOX(0, 1, (2, 2), F))
    assert encoder.dtype == np.float32
    np.testing.assert_array_equal(encoder.encode(np.full((2, 2), 0.5, F)), np.full((2, 2), 0.5, F))
    partial = BOX(np.array([0, 1], np.uint8), np.array([255, 255], np.uint8), dtype=np.uint8)
    assert make_observation_encoder(partial).dtype == np.float32


def test_the_order_of_parts_is_the_spaces_not_the_observations():
    space = spaces.Dict({"b": BOX(-9, 9, (2,), F), "a": BOX(-9, 9, (1,), F)})

    class Turning(CounterEnv):
        def __init__(self):
            super().__init__(4)
            self.observation_space = space

        def seen(self):
            parts = {"a": np.array([1], F), "b": np.array([2, 3], F)}
            return dict(sorted(parts.items(), reverse=bool(self.n % 2)))

    for kind in KINDS:
        rollout, _ = next(collect(collector(rows(kind, Turning, 2), 9)))
        np.testing.assert_array_equal(rollout.obs, np.broadcast_to(np.array([1, 2, 3], F), (10, 2, 3)))


ACTED = {
    "discrete": (spaces.Discrete(3), [2, 0], [2, 0]),
    "discrete from 5": (spaces.Discrete(3, start=5), [2, 0], [7, 5]),
    "multi-discrete": (spaces.MultiDiscrete([2, 3]), [[1, 2], [0, 1]], [[1, 2], [0, 1]]),
    "multi-discrete of rank 2": (
        spaces.MultiDiscrete([[2, 3], [4, 2]], start=[[0, 10], [0, -1]]),
        [[1, 2, 3, 0], [0, 0, 0, 1]],
        [[[1, 12], [3, -1]], [[0, 10], [0, 0]]],
    ),
    "box": (BOX(-2, 2, (1,), F), [[0], [0.5]], [[0], [1]]),
    "box, far outside": (BOX(-2, 2, (1,), F), [[50], [-50]], [[2], [-2]]),
    "asymmetric": (BOX(np.array([0, -3], F), np.array([90, 1], F)), [[0, 0], [9, -9]], [[45, -1], [90, -3]]),
    "float64": (BOX(-2, 2, (1,), np.float64), [[0.5], [7]], [[1], [2]]),
    "no bounds": (BOX(-INF, INF, (2,), F), [[3, -40], [0, 0.5]], [[3, -40], [0, 0.5]]),
    "bounded on one side": (
        BOX(np.array([0, -INF], F), np.array([INF, 1], F)),
        [[-3, -40], [7, 9]],
        [[0, -40], [7, 1]],
    ),
    "0-d": (BOX(-2, 2, (), F), [[0.5], [-9]], [1, -2]),
    "matrix": (BOX(-2, 2, (2, 1), F), [[0.5, 0], [1, -1]], [[[1], [0]], [[2], [-2]]]),
}


@pytest.mark.parametrize("case", ACTED.values(), ids=ACTED)
@pytest.mark.parametrize("kind", KINDS)
def test_the_right_action_reaches_the_environment(kind, case):
    space, raw, expected = case
    env = rows(kind, lambda: Shows(action_space=space), 2)
    env.reset()
    raw = np.array(raw, env.head.action_dtype)
    assert raw.shape[1:] == env.head.action_shape
    before = raw.copy()
    env.step(raw)
    np.testing.assert_array_equal(raw, before)  # the raw sample is what is learned from
    for one, want in zip(env.envs if kind == "copies" else env.env.envs, expected, strict=True):
        [got] = one.got
        np.testing.assert_allclose(got, want)
        assert space.contains(got)


@pytest.mark.parametrize("kind", KINDS)
def test_the_raw_sample_is_stored_and_the_clipped_one_reaches_the_environment(kind):
    """Mean 5 in bounds [-2, 2]: stored as drawn, so that its log-probability is its own."""
    mean = lambda obs, state, starts: (np.tile(np.array([[5, 0]], F), (len(obs), 1)), state)  # noqa: E731
    env = rows(kind, lambda: Shows(action_space=BOX(-2, 2, (1,), F)), 2)
    rollout, _ = next(collect(collector(env, 40, mean)))
    assert rollout.action.mean() == pytest.approx(5, abs=0.5)
    assert rollout.action.std() > 0.5
    got = np.array([a for one in (env.envs if kind == "copies" else env.env.envs) for a in one.got])
    assert got.max() == 2
    assert (np.abs(got) <= 2).all()


@pytest.mark.parametrize(
    ("space", "said"),
    [
        (spaces.Sequence(spaces.Discrete(5)), "Sequence"),
        (spaces.Sequence(spaces.Discrete(2)), "Sequence"),
        (spaces.Graph(BOX(0, 1, (1,), F), None), "Graph"),
        (spaces.Dict({"a": spaces.Tuple((spaces.Sequence(spaces.Discrete(3)), spaces.Discrete(2)))}), "Sequence"),
    ],
)
def test_an_observation_space_that_is_not_supported_is_named(space, said):
    with pytest.raises(ConfigError, match=rf"observation space .*{said}.* not supported"):
        Copies(lambda: Shows(space, "x"), 1, np.random.SeedSequence(0), 1)


@pytest.mark.parametrize(
    ("space", "said"),
    [
        (spaces.Text(3), "Text"),
        (spaces.Dict({"a": spaces.Discrete(2), "b": spaces.Text(3)}), "Text"),
    ],
)
def test_an_action_space_that_is_not_supported_is_named(space, said):
    with pytest.raises(ConfigError, match=r"action space .*not supported") as e:
        Copies(lambda: Shows(action_space=space), 1, np.random.SeedSequence(0), 1)
    assert said in str(e.value)
    assert make_action_decoder(spaces.Discrete(2)).head.kind == "categorical"


# -- action masks ----------------------------------------------------------------------------------


class Masked(CounterEnv):
    """Allows action n % 3 and its follower after n steps; raises when given another. Nothing in the final state.

    `tells` says when the mask is in the info: always, not in reset, or not in step.
    """

    action_space = spaces.Discrete(3)

    def __init__(self, tells="always", length=4, dtype=np.int8):
        super().__init__(length)
        self.tells, self.dtype = tells, dtype

    def info(self, when):
        over = self.n == self.length
        mask = np.array([not over and a in (self.n % 3, (self.n + 1) % 3) for a in range(3)], self.dtype)
        return {} if self.tells == f"not in {when}" else {"action_mask": mask}

    def reset(self, *, seed=None, options=None):
        obs, _ = super().reset(seed=seed)
        return obs, self.info("reset")

    def step(self, action):
        told = self.tells == "always" or self.tells != f"not in {'step' if self.n else 'reset'}"
        assert not told or action in (self.n % 3, (self.n + 1) % 3), f"{action} after {self.n}"
        return *super().step(action)[:4], self.info("step")


@pytest.mark.parametrize("tells", ["always", "not in reset", "not in step"])
@pytest.mark.parametrize("kind", KINDS)
def test_masks_are_obeyed_and_stored_where_they_applied(kind, tells):
    env = rows(kind, each(lambda: Masked(tells), lambda: Masked(tells, 3), lambda: Masked(tells)), 3, failures=0)
    c = collector(env, 7)
    chosen = set()
    for rollout, _ in collect(c, 12):
        n = rollout.obs[:-1, :, 0].astype(int)
        expected = (np.arange(3) == n[..., None] % 3) | (np.arange(3) == (n[..., None] + 1) % 3)
        expected[(n == 0) & (tells == "not in reset")] = True
        expected[(n != 0) & (tells == "not in step")] = True
        np.testing.assert_array_equal(rollout.mask[rollout.valid], expected[rollout.valid])
        assert rollout.mask[~rollout.valid].all()
        assert np.take_along_axis(rollout.mask, rollout.action[..., None], -1).all()
        chosen |= set(zip(n[rollout.valid], rollout.action[rollout.valid], strict=True))
    assert len(chosen) == {"always": 8, "not in reset": 9, "not in step": 11}[tells]


@pytest.mark.parametrize("kind", KINDS)
def test_a_mask_that_allows_nothing_is_an_error_with_the_copy(kind):
    class Stuck(Masked):
        def info(self, when):
            return {"action_mask": np.zeros(3, np.int8) if self.base and self.n == 2 else np.ones(3, np.int8)}

        def step(self, action):
            return *CounterEnv.step(self, action)[:4], self.info("step")

    def stuck():
        env = Stuck()
        env.base = 1.0
        return env

    env = rows(kind, each(Stuck, stuck), 2)
    env.reset()
    env.step(np.zeros(2, np.int64))
    with pytest.raises(RunFailed, match=r"copy 1.*allows no action"):
        env.step(np.zeros(2, np.int64))


def test_environments_without_masks_have_none():
    for kind in KINDS:
        env = rows(kind, CounterEnv, 2)
        rollout, _ = next(collect(collector(env, 5)))
        assert rollout.mask is None


@pytest.mark.parametrize(
    "space", [BOX(-2, 1, (1,), np.int8), BOX(252, 255, (1,), np.uint8), BOX(0, 1, (1,), bool)], ids=str
)
def test_every_value_of_a_box_of_integers_has_the_same_width(space):
    decoder = make_action_decoder(space)
    decoded = decoder.decode(np.linspace(-1, 1, 801, dtype=np.float32)[:, None])
    values, counts = np.unique(decoded, return_counts=True)
    assert (decoded.dtype, values.tolist()) == (space.dtype, list(range(int(space.low[0]), int(space.high[0]) + 1)))
    assert np.ptp(counts) <= 2
    assert (decoder.decode(decoder.encode(decoded)) == decoded).all()
