"""A mask is used in training and in acting, or in neither; and a policy does not act without what training had."""

from __future__ import annotations

import copy
import shutil
from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
from export_formats import TORCH_FORMAT
from exported import open_export
from random_runs import Choice, run_of

import slipstream as ss
from slipstream import sb3
from slipstream.policies.corrected import may_have_state
from slipstream.tools.serve.services import Acting

QUICK = {"total_steps": 300, "workers": 1, "backend": "thread", "verdict": False}
EMPTY = np.zeros(1, np.float32)
OF_INFO, OF_METHOD = np.array([1, 1, 0], np.int8), np.array([False, True, True])


class Doors(gym.Env):
    """Each action is its reward. Its first mask comes with the first step."""

    observation_space = gym.spaces.Box(0, 1, (1,))
    action_space = gym.spaces.Discrete(3)

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        self.actions: list[int] = []
        return EMPTY, {}

    def step(self, action: int) -> Any:
        self.actions.append(int(action))
        is_over = len(self.actions) == 10
        info = {f"took_{each}": self.actions[1:].count(each) for each in range(3)} if is_over else {}
        return EMPTY, float(action), is_over, False, info | {"action_mask": OF_INFO}


class BothDoors(Doors):
    def action_masks(self) -> np.ndarray:
        return OF_METHOD


def list_taken(infos: list[dict[str, Any]]) -> set[int]:
    return {each for info in infos for each in range(3) if info.get(f"took_{each}")}


def train(place: Path, **options: Any) -> tuple[ss.Result, set[int]]:
    infos: list[dict[str, Any]] = []
    run = ss.train(Doors, run=place, on_episode=lambda _, episode: infos.append(episode.info), **QUICK | options)
    return run, list_taken(infos)


@pytest.mark.trains
@pytest.mark.exhaustive(keep=1)
@pytest.mark.parametrize("algorithm", ["ppo", "a3c", "dqn", "cmaes"])
def test_a_policy_that_needs_masks_acts_nowhere_without_them(
    algorithm: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    steps = 1_500 if algorithm in ("dqn", "cmaes") else 300
    run, taken = train(tmp_path / "run", algorithm=algorithm, total_steps=steps, show="plain")
    assert 2 not in taken
    assert run.mean_return <= 2 + 9  # CMA-ES reports no info
    assert capsys.readouterr().out.count("the environment masks actions") == 1
    exports = [ss.export(run, format, env=Doors) for format in ("policy", "numpy")]
    assert all("mask in each step" in each.deployment for each in exports)
    for source in (run, exports[0].file):
        policy = ss.load(source)
        episode = Acting(policy, False).episode()
        assert policy.act(EMPTY, action_mask=OF_INFO) != 2
        assert episode.act(EMPTY, action_mask=OF_INFO) != 2
        for call in (policy.act, policy.distribution, partial(episode.act, reward=0)):
            with pytest.raises(ss.ConfigError, match="action_mask is missing"):
                call(EMPTY)
            with pytest.raises(ss.ConfigError, match="allows no action"):
                call(EMPTY, action_mask=np.zeros(3, bool))
        assert episode.length == 0
    module = policy.as_module()
    with pytest.raises(ss.ConfigError, match="argument mask is missing"):
        module(EMPTY[None])
    for call in (module, lambda obs, mask: policy.act(obs, action_mask=mask)):
        with pytest.raises(ss.ConfigError, match="allows no action in row 1"):
            call(np.zeros((2, 1), np.float32), np.stack([OF_INFO, 0 * OF_INFO]))


class OpenChoice(Choice):
    """The same spaces without masks."""

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        return super().reset(seed=seed)[0], {}

    def step(self, action: Any) -> Any:
        return *super().step(7)[:4], {}


@pytest.mark.slow
@pytest.mark.heavy
@pytest.mark.parametrize("format", ["c", "numpy", TORCH_FORMAT, "onnx"])
def test_an_export_answers_a_missing_or_empty_mask_with_an_error(format: str, tmp_path: Path) -> None:
    if format == "c" and not shutil.which("cc"):
        pytest.skip("needs a C compiler")
    if format == "onnx":
        pytest.importorskip("onnxruntime")
    policy = ss.load(run_of(tmp_path / "run", "Choice", Choice))
    policy.description = replace(policy.description, has_masks=True)
    made = ss.export(policy.save(tmp_path / "saved.safetensors"), format, out=tmp_path / "policy", env=OpenChoice)
    act = open_export(Path(made.file), format, policy)()
    assert act(2, np.array([False, True, False])) == 8
    with pytest.raises(ValueError, match="allows no action"):
        act(2, np.zeros(3, bool))
    with pytest.raises((ValueError, RuntimeError, TypeError)):
        act(2, None)


@pytest.mark.trains
def test_a_player_of_a_game_names_its_missing_mask(tmp_path: Path) -> None:
    run = ss.train(pytest.importorskip("games").Race, run=tmp_path / "game", show="none", **QUICK)
    count = np.eye(8, dtype=np.float32)[6]
    with pytest.raises(ss.ConfigError, match=r"the observation of 'a' lacks 'action_mask'.* give action_mask="):
        ss.load(run).act({"a": {"observation": count}})
    with pytest.raises(ss.ConfigError, match="a dictionary of masks by agent"):
        ss.load(run).act({"a": count}, action_mask=np.array([1, 0, 0]))
    for masks in ({"a": None}, {"b": np.ones(3)}):
        with pytest.raises(ss.ConfigError, match="the action_mask of 'a' is missing"):
            ss.load(run).act({"a": count}, action_mask=masks)
    with pytest.raises(ss.ConfigError, match="the action_mask of 'b' is missing"):
        ss.load(run).act({"a": count, "b": count}, action_mask={"a": np.ones(3)})
    with pytest.raises(ss.ConfigError, match="the action_mask of 'a' allows no action"):
        ss.load(run).act({"a": count}, action_mask={"a": np.zeros(3)})
    assert ss.load(run).act({"a": count}, action_mask={"a": np.array([1, 0, 0])}) == {"a": 1}


@pytest.mark.trains
def test_without_masks_a_policy_ignores_them_everywhere_and_a_controller_keeps_them(tmp_path: Path) -> None:
    def take_last(obs: object, action_mask: np.ndarray) -> int:
        return int(np.flatnonzero(action_mask)[-1])

    run, taken = train(
        tmp_path / "run", action_masks=False, against=take_last, total_steps=3_000, verdict=True, show="none"
    )
    assert taken == {0, 1, 2}
    assert (run.verdict.mean, run.verdict.comparisons[0].mean) == (20, 2 + 9)
    assert ss.load(run).act(EMPTY) == 2
    assert [each["name"] for each in ss.export(run, "numpy", env=Doors).inputs] == ["observation"]
    with pytest.raises(ss.ConfigError, match="action_masks: false is for a single agent"):
        ss.train(pytest.importorskip("games").Race, action_masks=False, run=tmp_path / "game", show="none", **QUICK)


@pytest.mark.trains
@pytest.mark.exhaustive(keep=2)
@pytest.mark.parametrize(
    ("kind", "arguments", "allowed"),
    [(sb3.PPO, {}, {0, 1, 2}), (sb3.MaskablePPO, {"use_masking": False}, {0, 1, 2}), (sb3.MaskablePPO, {}, {1, 2})],
)
def test_the_workers_of_a_model_use_masks_where_the_original_does(kind: Any, arguments: Any, allowed: set[int]) -> None:
    infos: list[dict[str, Any]] = []

    class Keep:
        def on_episode(self, progress: ss.Progress, episode: ss.Episode) -> None:
            infos.append(episode.info)

    model = kind("MlpPolicy", sb3.SubprocVecEnv([BothDoors]), n_steps=64, seed=0, options={"backend": "thread"})
    model.learn(128, Keep(), **arguments)
    assert list_taken(infos) == allowed
    with pytest.raises(ss.ConfigError, match="action_mask is missing") if len(allowed) < 3 else nullcontext():
        model.predict(EMPTY)


@pytest.mark.trains
def test_the_distribution_of_maskable_ppo_takes_masks() -> None:
    pytest.importorskip("sb3_contrib")
    policy = sb3.MaskablePPO("MlpPolicy", BothDoors()).policy
    distribution = policy.get_distribution(policy.obs_to_tensor(EMPTY)[0], action_masks=OF_METHOD)
    assert distribution.distribution.probs[0].tolist() == pytest.approx([0, 0.5, 0.5], abs=0.01)


def test_a_recurrent_policy_acts_only_in_episodes_that_its_caller_has_begun(tmp_path: Path) -> None:
    policy = ss.load(run_of(tmp_path / "run", "Pendulum-v1", net={"core": "lstm"}))
    obs = np.float32([0.3, -0.2, 0.1])
    for call in (policy.act, policy.distribution, copy.deepcopy(policy).act):
        with pytest.raises(ss.ConfigError, match=r"has a hidden state; call policy\.reset\(\)"):
            call(obs)
    with pytest.raises(ss.ConfigError, match="give the module state="):
        policy.as_module()(obs[None])
    policy.reset(0)
    first = policy.act(obs)
    with pytest.raises(ss.ConfigError, match="hidden states of 1 episodes, and obs is of 2"):
        policy.act(np.stack([obs, obs]))
    assert policy.act(obs) != first
    policy.reset()
    assert policy.act(np.stack([obs, obs]))[1] == pytest.approx(first, abs=1e-5)


class Counter:
    def reset(self) -> None:
        self.steps = 0

    def __call__(self, obs: object) -> int:
        return 1


def make_counting_function() -> Any:
    steps = 0

    def count(obs: object) -> int:
        nonlocal steps
        steps += 1
        return 1

    return count


def test_only_a_plain_function_is_known_to_have_no_state() -> None:
    counter = Counter()
    with_state = (
        Counter,
        counter,
        counter.__call__,
        partial(Counter),
        lambda obs: counter(obs),
        make_counting_function(),
    )
    assert all(map(may_have_state, with_state))
    assert not any(map(may_have_state, (list_taken, partial(list_taken), lambda obs: EMPTY)))


@pytest.mark.trains
def test_a_controller_with_state_needs_a_first_reset(tmp_path: Path) -> None:
    policy = ss.load(train(tmp_path / "run", base=Counter, show="none")[0])
    with pytest.raises(ss.ConfigError, match=r"call policy\.reset"):
        policy.act(EMPTY, action_mask=OF_INFO)
    policy.reset()
    assert policy.act(EMPTY, action_mask=OF_INFO) == 1
    with pytest.raises(ss.ConfigError, match="action_mask is missing"):
        policy.act(EMPTY)
