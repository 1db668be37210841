"""The compiled loop over environments gives the steps that the Python loop gives."""

from __future__ import annotations

import sys
import time
from contextvars import copy_context

import gymnasium as gym
import numpy as np
import pytest

from slipstream.envs.core.failures import HEARTBEAT, Stopped
from slipstream.envs.core.sync_vector import Copies
from slipstream.errors import ConfigError, RunFailed
from slipstream.nets.kernels import library

pytestmark = pytest.mark.skipif(not library.get_library(), reason="needs the kernels")
OBSERVATION, ACTIONS = np.ones((2, 3), np.float32), np.zeros(4, np.int64)
FORMS = (
    lambda x: x,
    lambda x: x.astype(np.float32),
    lambda x: x.astype(">f4"),
    lambda x: x.astype(np.float16),
    lambda x: x.astype(np.int32),
    lambda x: x.astype(np.float32)[::-1],
    lambda x: np.frombuffer(b"." + x.tobytes(), offset=1).reshape(x.shape),
    np.asfortranarray,
    np.ndarray.tolist,
)


class Scripted(gym.Env):
    observation_space, action_space = gym.spaces.Box(-9, 9, (2, 3)), gym.spaces.Discrete(2)

    def __init__(self, make_result):
        self.make_result = make_result

    def reset(self, *, seed=None, options=None):
        super().reset(seed=seed)
        return OBSERVATION, {}

    def step(self, action):
        return self.make_result(self.np_random)


def open_copies(make_result, seed=0, failures=0, compiled=True):
    copies = Copies(lambda: Scripted(make_result), 4, np.random.SeedSequence(seed), failures)
    copies.kernels = copies.kernels if compiled else None
    copies.reset()
    return copies


def sample_result(rng):
    if rng.random() < 0.005:
        raise RuntimeError("the solver diverged")
    obs = FORMS[rng.integers(len(FORMS) if rng.random() < 0.3 else 2)](rng.uniform(-9, 9, (2, 3)))
    reward = (float, np.float64, float, np.float32, int)[rng.integers(5)](rng.normal(0, 5))
    ends = [(bool, np.bool_, int)[rng.integers(3)](rng.random() < 0.03) for _ in range(2)]
    info = {"cost": 1.0} if rng.random() < 0.1 else {"action_mask": [1, 0]} if rng.random() < 0.002 else {}
    return (list if rng.random() < 0.05 else tuple)([obs, reward, *ends, info])


@pytest.mark.heavy
@pytest.mark.parametrize("seed", range(6))
def test_both_loops_agree_on_results_of_every_form(seed):
    sides = [open_copies(sample_result, seed, 100, compiled) for compiled in (True, False)]
    for side in sides:
        side.same_step = seed % 2 == 1
    for actions in np.random.default_rng(seed).integers(2, size=(150, 4)):
        steps = [side.step(actions) for side in sides]
        np.testing.assert_equal(*(step._replace(failures=[f.split(":")[0] for f in step.failures]) for step in steps))
        np.testing.assert_equal(*((side.recent.steps, side.recent.steps_before, side.save()) for side in sides))


@pytest.mark.parametrize("compiled", [True, False])
@pytest.mark.parametrize(
    ("result", "error", "text"),
    [
        (None, ConfigError, "step returned NoneType"),
        ((OBSERVATION, 0.0, False, {}), ConfigError, "step returned 4 values"),
        ((np.ones((2, 4), np.float32), 0.0, False, False, {}), ConfigError, "shape"),
        ((OBSERVATION, np.ones(2), False, False, {}), ConfigError, "a reward is one number"),
        ((OBSERVATION, 0.0, np.zeros(2, bool), False, {}), RunFailed, "truth value"),
    ],
)
def test_a_wrong_result_is_named(result, error, text, compiled):
    with pytest.raises(error, match=text):
        open_copies(lambda _: result, compiled=compiled).step(ACTIONS)


def test_slow_environments_are_stopped_between_two_steps():
    made = []

    def wait(_):
        made.append(time.sleep(0.003))
        return OBSERVATION, 0.0, False, False, {}

    def stop_after_two():
        if len(made) == 2:
            raise Stopped

    context = copy_context()
    context.run(HEARTBEAT.set, stop_after_two)
    with pytest.raises(Stopped):
        context.run(open_copies(wait).step, ACTIONS)
    assert len(made) == 2


@pytest.mark.parametrize("info", [{}, {"note": "text"}])
def test_no_reference_is_leaked(info):
    result = OBSERVATION.copy(), np.float64(1), False, False, info
    copies = open_copies(lambda _: result)
    watched = result, *result[:2], info, copies.obs, *copies.envs
    before = list(map(sys.getrefcount, watched))
    for _ in range(50):
        copies.step(ACTIONS)
    assert list(map(sys.getrefcount, watched)) == before
