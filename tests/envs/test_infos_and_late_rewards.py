"""Nothing that an environment returns is lost in silence: nested numbers, last infos, costs, late rewards."""

from __future__ import annotations

import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
from helpers import MODES, collector, never, rows

import slipstream as ss
from slipstream.envs import registry
from slipstream.store import episode_ring
from slipstream.store.counters import EPISODE_RING_SIZE, ROW, Counter
from slipstream.store.layout import EPISODE_FIELDS, INFO_BYTES

ONE = np.ones(1, np.float32)


class Terms(gym.Env):
    observation_space, action_space = gym.spaces.Box(0, 1), gym.spaces.Discrete(2)

    def __init__(self, names: int = 0) -> None:
        self.more = {f"{'long' * 20}{i}": i for i in range(names)}

    def reset(self, *, seed: Any = None, options: Any = None) -> Any:
        self.time = self.total = 0
        return ONE, {}

    def step(self, action: Any) -> Any:
        self.time, self.total = self.time + 1, self.total + int(action)
        info = {"terms": {"fuel": {"left": -2.0}}, "total": self.total, "why": "done"}
        return ONE, float(action), self.time == 3, False, info | (self.more if self.time == 1 else {})


@pytest.mark.parametrize("kind", ["copies", *MODES])
def test_nested_numbers_and_last_infos_in_every_autoreset_mode(kind: str) -> None:
    env = rows(kind, Terms, 2)
    env.reset()
    *early, last = (env.step(np.array([0, 1])) for _ in range(3))
    assert not any(step.last_infos for step in early)
    assert last.info == {"terms/fuel/left": (-4, 2), "total": (3, 2)}
    assert last.last_infos == {i: {"terms": {"fuel": {"left": -2}}, "total": 3 * i, "why": "done"} for i in (0, 1)}


@pytest.mark.trains
def test_episodes_carry_their_info_and_too_many_names_are_reported(tmp_path: Path) -> None:
    seen: list[ss.Episode] = []
    options: dict[str, Any] = {"env_kwargs": {"names": 1_000}, "workers": 1, "show": "none"}
    run = ss.train(Terms, total_steps=300, run=tmp_path, on_episode=lambda _, e: seen.append(e), **options)
    assert len(seen) == run.episodes > 50
    assert all(e.info["total"] == e.total_reward for e in seen)
    evaluation = ss.evaluate(run, 20, deterministic=False)
    assert [info["total"] for info in evaluation.infos] == evaluation.returns
    names = {name for line in (tmp_path / "metrics.jsonl").read_text().splitlines() for name in json.loads(line)}
    assert {"info_terms/fuel/left", "entropy"} <= names
    assert sum(name.startswith("info_long") for name in names) > 900
    assert "room for 960 metrics" in (tmp_path / "log.jsonl").read_text()


def test_an_overwritten_info_is_never_taken_for_another() -> None:
    arrays = {"rings": np.zeros((1, EPISODE_RING_SIZE, EPISODE_FIELDS)), "rows": np.zeros((1, ROW))}
    store: Any = SimpleNamespace(**arrays, infos=np.zeros((1, INFO_BYTES), np.uint8), fence=lambda: None)
    infos = [episode_ring.encode({"i": str(i) * (37 * i % 5_000)}) for i in range(200)]
    for i, info in enumerate(infos):
        episode_ring.write(store, 0, i, [0] * 6, info)
        store.rows[0, Counter.EPISODE_HEAD] = i + 1
        assert episode_ring.read_info(store, 0, i) == info
        assert all(episode_ring.read_info(store, 0, k) in (infos[k], episode_ring.OVERWRITTEN) for k in range(i))


@pytest.mark.parametrize("wrap", [gym.wrappers.PassiveEnvChecker, gym.wrappers.FlattenObservation])
def test_a_cost_is_not_called_the_old_api(wrap: Any) -> None:
    class Safe(Terms):
        def step(self, action: Any) -> Any:
            return ONE, 0.0, 1.0, False, False, {}

    env = rows("copies", lambda: wrap(Safe()), 1)
    env.reset()
    with pytest.raises(ss.ConfigError, match="a cost as a sixth value"):
        env.step(np.zeros(1, int))


class Team:
    """The scout leaves at once for -1, and two steps later both get 10."""

    possible_agents = ("scout", "base")

    def observation_space(self, agent: str) -> Any:
        return Terms.observation_space

    def action_space(self, agent: str) -> Any:
        return Terms.action_space

    def reset(self, seed: Any = None, options: Any = None) -> Any:
        self.agents, self.time = list(self.possible_agents), 0
        return dict.fromkeys(self.agents, ONE), {}

    def step(self, actions: Any) -> Any:
        self.time += 1
        self.agents = ["base"] * (self.time < 3)
        rewards = [{"scout": -1}, {}, {"scout": 10, "base": 10}][self.time - 1]
        return {"base": ONE}, rewards, {}, {}, {"base": {"time": self.time}}


def team(steps: int, **request: Any) -> Any:
    return collector(registry.make(registry.BatchRequest(Team, 1, np.random.SeedSequence(0), **request)), steps)


def test_a_late_reward_counts_for_the_last_action() -> None:
    rollout = team(4).collect(0, never)
    assert rollout.reward.T.tolist() == [[9, 0, 0, 0], [0, 0, 10, 0]]
    assert [episode[1] for episode in rollout.episodes] == [19, 9, 10]
    assert rollout.last_infos == {0: {"base": {"time": 3}}}


class Scouts(Team):
    """The scout leaves at once, and at the end gets 1 more than its action. Its observation counts the episodes."""

    episodes = 0

    def action_space(self, agent: str) -> Any:
        return gym.spaces.Discrete(3)

    def reset(self, seed: Any = None, options: Any = None) -> Any:
        self.episodes += 1
        return super().reset()[0] | {"scout": ONE * self.episodes}, {}

    def step(self, actions: Any) -> Any:
        if "scout" in actions:
            self.due = 1 + actions["scout"]
        obs, _, *others = super().step(actions)
        return obs, {"scout": self.due * (self.time == 3)}, *others


@pytest.mark.parametrize("steps", [1, 2, 3, 5, 7])
def test_a_late_reward_reaches_its_action_in_a_later_rollout(steps: int) -> None:
    short = collector(registry.make(registry.BatchRequest(Scouts, 1, np.random.SeedSequence(0))), steps)
    learned = []
    for _ in range(40):
        rollout = short.collect(0, never)
        for t in np.flatnonzero(rollout.valid[:, 0]):
            assert rollout.terminated[t, 0]
            learned.append((rollout.obs[t, 0, 0], rollout.reward[t, 0] - rollout.action[t, 0].item()))
    if learned[0][0] == learned[1][0]:  # before the first late reward, nothing is held back
        del learned[0]
    assert learned[:9] == [(learned[0][0] + episode, 1) for episode in range(9)]
