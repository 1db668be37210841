"""Gymnasium environments that hold several agents as tuples."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
from gymnasium import spaces

import slipstream as ss
from slipstream.envs import registry
from slipstream.envs.families.multi_agent.rows import Agents


class Echo(gym.Env):
    """Each of two agents is rewarded for repeating what it observes; the second's reward is 2."""

    n_agents = 2
    observation_space = spaces.Tuple([spaces.Discrete(3)] * 2)
    action_space = spaces.Tuple([spaces.Discrete(3)] * 2)

    def __init__(self, summed: bool = False, flags_each: bool = False) -> None:
        self.summed, self.flags_each = summed, flags_each

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        self.time, self.shown = 0, tuple(self.np_random.integers(3, size=2))
        return self.shown, {}

    def step(self, action: Any) -> Any:
        rewards = [float(action[i] == self.shown[i]) * (i + 1) for i in range(2)]
        self.time, self.shown = self.time + 1, tuple(self.np_random.integers(3, size=2))
        over = (self.time >= 2, self.time >= 4) if self.flags_each else self.time == 4
        return self.shown, sum(rewards) if self.summed else rewards, over, False, {}


gym.register("tests/Echo-v0", Echo)


@pytest.mark.parametrize("env", [Echo, "tests/Echo-v0"])
@pytest.mark.parametrize("flags_each", [False, True])
def test_each_agent_gets_its_own_observation_and_reward(env: Any, flags_each: bool) -> None:
    rows: Any = registry.make(registry.BatchRequest(env, 2, np.random.SeedSequence(0), {"flags_each": flags_each}))
    obs, _ = rows.reset()
    for t in range(4):
        step = rows.step(obs.argmax(1))
        assert step.reward.tolist() == [1, 2, 1, 2]
        assert step.terminated.tolist() == [t == 3] * 4
        obs = step.obs


def test_tuples_with_one_reward_stay_one_agent() -> None:
    assert not isinstance(
        registry.make(registry.BatchRequest(Echo, 2, np.random.SeedSequence(0), {"summed": True})), Agents
    )


@pytest.mark.parametrize("exclusive", [False, True])
def test_a_wrapper_that_adds_the_rewards_up_makes_one_agent(exclusive: bool) -> None:
    for make, several in ((Echo, True), (lambda: gym.wrappers.TransformReward(Echo(), sum), False)):
        made = registry.make(registry.BatchRequest(make, 1, np.random.SeedSequence(0), exclusive=exclusive))
        assert isinstance(made, Agents) == several


@pytest.mark.trains
def test_they_learn(tmp_path: Path) -> None:
    run = ss.train(Echo, total_steps=6_000, workers=1, backend="thread", run=tmp_path / "r", show="none")
    assert ss.evaluate(run, 10).agents == {"agent_0": 4, "agent_1": 8}


@pytest.mark.parametrize(
    "env", ["lbforaging:Foraging-5x5-2p-1f-v3", "rware:rware-tiny-2ag-v2", "highway_env:intersection-multi-agent-v1"]
)
@pytest.mark.trains
def test_public_environments_train_as_multi_agent_ones(env: str, tmp_path: Path) -> None:
    pytest.importorskip(env.partition(":")[0], reason="in `make test-jax`")
    run = ss.train(
        env, total_steps=60, workers=1, copies=2, run=tmp_path / "r", show="none", **{"algo.rollout_steps": 16}
    )
    assert ss.load(run).description.agents == 2
    assert "environment failed" not in (tmp_path / "r/log.jsonl").read_text()
