"""The player of a search: its kernel computes the small policy, and its loop in C changes no bit."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import gymnasium as gym
import numpy as np
import pytest

from slipstream.assembly import store_contents
from slipstream.config.facts import Facts
from slipstream.examination.planning import make_plan, make_request
from slipstream.learners.search.batches import EpisodeBatch, Purpose
from slipstream.learners.search.replayer import play_batch
from slipstream.learners.search.workers.player import PopulationPlayer
from slipstream.nets.kernels.library import get_library
from slipstream.planning.completion import complete_run

pytestmark = pytest.mark.skipif(not get_library(), reason="needs the kernels")
ACTIONS = {
    "ordered": gym.spaces.Discrete(7),
    "choices": gym.spaces.MultiDiscrete([2, 3]),
    "continuous": gym.spaces.Box(-2, 2, (2,), np.float32),
}


class Drifting(gym.Env):
    """Its episodes differ in length, and a few of its steps raise, return lists, or have an `info`."""

    observation_space = gym.spaces.Box(-np.inf, np.inf, (3,))

    def __init__(self, actions: str) -> None:
        self.action_space = ACTIONS[actions]

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        self.state = self.np_random.normal(size=3)
        return self.state, {}

    def step(self, action: Any) -> Any:
        luck = self.np_random.random()
        if luck < 0.002:
            raise RuntimeError("the solver diverged")
        self.state = 0.9 * self.state + 0.1 * np.sum(action) + self.np_random.normal(size=3)
        obs = self.state.tolist() if luck > 0.99 else self.state
        return obs, -float(self.state @ self.state), 0.5 < luck < 0.52, False, {"luck": luck} if luck < 0.3 else {}


def make_player(actions: str, **changes: Any) -> PopulationPlayer:
    options = {"algorithm": "cmaes", "backend": "thread", "copies": 5, "algo.episode_steps": 60}
    options |= {"env_kwargs": {"actions": actions}, "net.ordered": actions == "ordered", "limits.max_env_failures": 99}
    request, objects = make_request(Drifting, None, options)
    facts = Facts("gaussian" if actions == "continuous" else "categorical", features=3)
    run = replace(complete_run(make_plan(request, objects, examine=lambda *_: facts).run), **changes)
    return PopulationPlayer(run, objects, 0, store_contents.plan_store(run, objects)[1], np.zeros(0))


@pytest.mark.parametrize("actions", list(ACTIONS))
def test_the_kernel_computes_the_small_policy(actions: str) -> None:
    player = make_player(actions)
    network = player.network
    rng = np.random.default_rng(0)
    weights = rng.standard_normal((9, network.blocks.size), np.float32)
    obs = rng.standard_normal((9, 3), np.float32)
    expected = network.compute_outputs([obs[:, None]], network.view_weights(weights))
    np.testing.assert_allclose(player.compiled.compute_outputs(obs, weights), expected, rtol=1e-4, atol=1e-3)


@pytest.mark.parametrize("actions", list(ACTIONS))
def test_both_loops_give_the_same_episodes(actions: str) -> None:
    compiled, python = make_player(actions), make_player(actions)
    python.has_loop = False
    weights = np.random.default_rng(1).standard_normal((6, compiled.network.blocks.size), np.float32)
    batch = EpisodeBatch(Purpose.GENERATION, 0, weights, np.arange(12))
    actual, expected = (play_batch(player, batch).list_episodes() for player in (compiled, python))
    np.testing.assert_equal([vars(each) for each in actual], [vars(each) for each in expected])
    assert compiled.loops
    assert any(each.is_cut for each in actual)
    assert compiled.env.recent.steps == python.env.recent.steps
