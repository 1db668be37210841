"""The form `choice`: its inputs and its mask, the entropy floor, and large arrays of indices."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
from gymnasium import spaces
from stored_envs import Trend, expect_a_fall

import slipstream as ss
from slipstream.algos._minibatches import compute_entropy_bonus
from slipstream.assembly.environment import get_description
from slipstream.config.facts import BaseFacts, Facts
from slipstream.config.files import run_from_dict
from slipstream.config.options import Residual
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.envs.controllers.controller import ControlledEpisode, Situation
from slipstream.envs.controllers.residual.forms import ChoiceForm, OutputForm
from slipstream.envs.controllers.residual.wrapper import Corrected
from slipstream.envs.core.spaces import make_action_decoder
from slipstream.examination.planning import make_plan, make_request
from slipstream.migrations.format_5.options import lift_policy_options
from slipstream.planning.portfolio import list_candidates

QUIET = {"show": "none", "workers": 1, "seed": 0}
CHOICE = {"form": "choice"}


class Jobs(gym.Env):
    """Three jobs with two operations each. The last is masked."""

    observation_space = spaces.Dict(jobs=spaces.Box(0, 99, (3, 1)), operations=spaces.Box(0, 99, (6, 1)))
    action_space = spaces.Discrete(3)

    def reset(self, **arguments: Any) -> Any:
        obs = {"jobs": np.array([[1.0], [5.0], [9.0]]), "operations": np.arange(6.0)[:, None] ** 2}
        return obs, {"action_mask": np.array([True, True, False])}


class Graph(gym.Env):
    observation_space = spaces.Dict(
        edges=spaces.MultiDiscrete(np.full((2, 200), 50)), kinds=spaces.MultiDiscrete([3] * 4_000)
    )
    action_space = spaces.Discrete(2)


def test_the_history_has_the_changes_and_the_executed_actions_of_its_own_episode() -> None:
    env = Corrected(Trend(), expect_a_fall, Residual(form="choice", lags=2))
    for seed in range(2):
        obs, info = env.reset(seed=seed)
        assert obs[1:].tolist() == [1, 0] + [0] * 6
        assert info["action_mask"].tolist() == [True, False, True]
        first = env.step(2)[0]
        second = env.step(0)[0]
        change = np.arcsinh(1_000 * (second[0] - first[0]) / (second[0] + first[0]))
        np.testing.assert_allclose(second[3:], [change, 1, 0, first[3], 0, 1], rtol=1e-5)
        assert env.observation_space.contains(second)


def test_rows_and_their_blocks_are_compared_with_the_rules() -> None:
    env = Corrected(Jobs(), lambda obs: 1, Residual(form="choice", table="jobs", unseen=("operations",)))
    obs, info = env.reset()
    assert list(obs) == ["jobs", "base_action"]
    assert obs["base_action"].reshape(5, 3).tolist() == [[0, 1, 0], [-4, -4, -8], [0, 0, 0], [0, 0, 0], [5, 4, 9]]
    assert info["action_mask"].tolist() == [True, True, False, False]


def test_continuous_actions_are_refused() -> None:
    with pytest.raises(ss.ConfigError, match="choice is for discrete actions"):
        Corrected(gym.make("Pendulum-v1"), expect_a_fall, Residual(form="choice"))


def test_the_entropy_bonus_acts_only_below_the_floor() -> None:
    log_prob = np.log(np.array([[0.9] * 9 + [0.1, 1e-9]], np.float32))
    valid = np.arange(11)[None] < 10
    entropy = -0.9 * np.log(0.9) - 0.1 * np.log(0.1)
    assert not compute_entropy_bonus(log_prob, valid, 0.99 * entropy).any()
    bonus = compute_entropy_bonus(log_prob, valid, entropy / 0.75)
    np.testing.assert_allclose(bonus, 0.5 * (-log_prob - entropy) * valid, rtol=1e-5)


def test_a_large_array_of_indices_is_not_expanded_unless_a_stored_policy_has_it_so() -> None:
    options: dict[str, Any] = {}
    assert get_description(run_from_dict(options), UserObjects(env=Graph)).shape == (400 + 12_000,)
    lift_policy_options(options, "Graph", [32_000])
    assert get_description(run_from_dict(options), UserObjects(env=Graph)).shape == (32_000,)


def test_a_correction_describes_its_plant_as_an_evaluation_finds_it() -> None:
    objects = UserObjects(env=Graph, base=expect_a_fall)
    corrected = get_description(run_from_dict({"base": "expect_a_fall"}), objects)
    assert corrected.plant.observation_space == get_description(run_from_dict({}), objects).observation_space


@pytest.mark.trains
def test_a_rule_is_improved_by_the_history_and_deployed_without_a_mask(tmp_path: Path) -> None:
    run = ss.train(Trend, base=expect_a_fall, residual=CHOICE, total_steps=8_000, run=tmp_path / "run", **QUIET)
    assert run.verdict.beats_base
    policy = ss.load(run, base=expect_a_fall)
    assert policy.run.group_size == 4
    env = Trend()
    with pytest.raises(ss.ConfigError, match="remembers the last steps"):
        policy.act(env.reset()[0])
    total = 0.0
    for seed in range(5):
        obs, _ = env.reset(seed=seed)
        policy.reset()
        for _ in range(10):
            obs, reward, *_ = env.step(policy.act(obs))
            total += reward
    assert total > 45
    assert ss.export(run, "numpy")


@pytest.mark.slow
def test_a_batched_simulator_has_the_form_too(tmp_path: Path) -> None:
    def make() -> gym.vector.VectorEnv:
        return gym.vector.SyncVectorEnv([Trend] * 8)

    run = ss.train(make, base=expect_a_fall, residual=CHOICE, total_steps=8_000, run=tmp_path, **QUIET)
    assert run.verdict.beats_base


def test_each_component_of_an_action_follows_or_overrules_within_its_own_mask() -> None:
    actions = gym.spaces.MultiDiscrete([2, 3], start=[5, -1])
    form = ChoiceForm(gym.spaces.Box(-1, 1, (1,)), actions, Residual(form="choice"))
    controller = ControlledEpisode(lambda obs: [6, -1], make_action_decoder(actions))
    situation = Situation(np.zeros(1, np.float32), np.array([1, 1, 1, 0, 1], bool))
    assert form.observe(controller, situation).tolist() == [0, 0, 1, 1, 0, 0]
    assert form.extend_mask(situation.mask).tolist() == [1, 1, 0, 1, 0, 0, 1]
    executed = [form.correct(controller, situation, np.array(each)).tolist() for each in ([0, 0], [1, 0], [0, 3])]
    assert executed == [[6, -1], [5, -1], [6, 1]]


def test_several_real_numbers_are_corrected_each_by_itself() -> None:
    actions = gym.spaces.Box(-1, 1, (3,))
    form = OutputForm(gym.spaces.Box(-1, 1, (1,)), actions, Residual())
    controller = ControlledEpisode(lambda obs: [0.5, 0, -0.5], make_action_decoder(actions))
    form.observe(controller, situation := Situation(np.zeros(1, np.float32)))
    assert form.correct(controller, situation, np.float32([1, 0.25, 0])).tolist() == [1, 0.25, -0.5]


def test_a_race_begins_with_the_form_unless_the_user_has_bounded_the_noise() -> None:
    def list_names(**options: Any) -> list[str]:
        facts = Facts("categorical", length=10, base=BaseFacts(0.1, choices=2))
        request = make_request(Trend, None, {"base": expect_a_fall, "time_budget": 60} | options)
        return list(list_candidates(make_plan(*request, lambda *_: facts), "categorical"))

    assert list_names() == ["choice", "from scratch", "evolution strategy"]
    assert list_names(residual={"noise": 0.05})[0] == "default"
