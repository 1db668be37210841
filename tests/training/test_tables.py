"""Tables as users meet them: recognition, learning, other numbers of rows, and the files of a policy."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
from gymnasium import spaces
from table_envs import Heaters, Neighbours, Offers, choose_best_offer

import slipstream as ss
from slipstream.errors import ConfigError
from slipstream.examination.planning import make_plan, make_request
from slipstream.planning import portfolio

QUICK: dict[str, Any] = {"workers": 1, "show": "none", "verdict": False, "total_steps": 6_000}


def derive(env: Any, **options: Any) -> tuple[dict[str, Any], str]:
    checked = ss.check_env(env, **options)
    assert checked.ok, checked
    return checked.config["net"], "\n".join(checked.reasons)


def measure_accuracy(policy: ss.Policy, env: Offers) -> float:
    hits = []
    for seed in range(100):
        obs, _ = env.reset(seed=seed)
        hits.append(policy.act(obs, action_mask=env.action_masks()) == env.find_best_action())
    return float(np.mean(hits))


def make_window() -> gym.Env:
    """Three frames and three actions."""
    return gym.wrappers.FrameStackObservation(gym.make("Acrobot-v1"), 3)


def make_unrelated_table() -> gym.Env:
    env = Heaters()
    env.action_space = spaces.Box(0, 10, (1,))
    return env


@pytest.fixture(scope="module")
def trained(tmp_path_factory: pytest.TempPathFactory) -> Path:
    run = tmp_path_factory.mktemp("tables") / "run"
    ss.train(Offers, run=run, **QUICK | {"workers": 2})
    return run


@pytest.mark.heavy
@pytest.mark.parametrize("first", [0, 2])
def test_random_play_tells_where_the_further_actions_are(first: int) -> None:
    net, said = derive(partial(Offers, further=2, first=first, padding=-1))
    assert (net["torso"], net["tables"], net["first_row_action"], net["padding"]) == ("table", ["offers"], first, -1)
    assert f"action {first} chooses the first row" in said


@pytest.mark.heavy
def test_a_window_of_time_steps_is_no_table() -> None:
    net, said = derive(make_window)
    assert net["torso"] == "auto"
    assert "table" not in said


def test_a_matrix_without_a_sign_is_named_and_is_a_candidate() -> None:
    net, said = derive(make_unrelated_table)
    assert net["torso"] == "auto"
    assert "try net.torso table" in said
    plan = make_plan(*make_request(make_unrelated_table, None, {"backend": "thread"}, None, True))
    candidates = list(portfolio.list_candidates(plan, "gaussian").items())
    assert candidates[candidates.index(("default", {})) + 1] == ("tables", {"net.torso": "table"})


@pytest.mark.trains
@pytest.mark.parametrize(
    ("env", "options", "said"),
    [
        (Offers, {"net": {"tables": ["ofers"]}}, "no such value 'ofers'. Did you mean 'offers'"),
        (Offers, {"net": {"tables": ["9x2@1"]}}, "does not lie within the observation's 17 features"),
        (Offers, {"net": {"tables": ["offers+rate"]}}, "have 8 and 1 rows"),
        (Offers, {"net": {"tables": ["offers", "2x2"]}}, "names a feature for the second time"),
        (Offers, {"net": {"torso": "table", "core": "lstm"}}, "net.core: lstm would not reach"),
        (Offers, {"net": {"first_row_action": 1}}, "net.first_row_action: 1 is too large"),
        (Heaters, {"net": {"torso": "table"}, "algorithm": "sac"}, "net.torso: table is incompatible with 'sac'"),
        (partial(Offers, form="flat"), {"net": {"torso": "table"}}, "net.tables declares the rows of a flat vector"),
        (partial(Offers, form="sequence"), {}, "give max_rows"),
        (partial(Offers, form="sequence"), {"max_rows": 3}, "elements, and max_rows is 3"),
    ],
)
def test_what_does_not_fit_is_named(env: Any, options: dict[str, Any], said: str, tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=said):
        ss.train(env, run=tmp_path / "run", backend="thread", **QUICK | options)


@pytest.mark.slow
def test_a_policy_takes_more_and_fewer_rows(trained: Path, tmp_path: Path) -> None:
    policy = ss.load(ss.load(trained).save(tmp_path / "policy.safetensors"))
    assert policy.compiled or not ss.load(trained).compiled
    for rows in (3, 8, 30):
        assert measure_accuracy(policy, Offers(rows)) > 0.75
    assert ss.evaluate(policy, partial(Offers, 30), episodes=20).mean > ss.evaluate(policy, Offers, episodes=20).mean
    assert ss.load(policy.resize(30).save(tmp_path / "larger.safetensors")).description.action_space.n == 30
    with pytest.raises(ConfigError, match="but the policy was trained with"):
        ss.evaluate(policy, partial(Offers, 30, further=1), episodes=1)
    with pytest.raises(ConfigError, match=r"it has shape \(8, 3\)"):
        policy.act({"offers": np.ones((8, 3)), "rate": [1]})


@pytest.mark.guarantee
@pytest.mark.trains
@pytest.mark.smoke
def test_a_run_with_tables_is_replayed(trained: Path) -> None:
    assert ss.replay(trained).identical


@pytest.mark.trains
def test_fine_tuning_takes_other_rows(trained: Path, tmp_path: Path) -> None:
    run = ss.train(partial(Offers, 20), init=trained, run=tmp_path / "run", **QUICK | {"total_steps": 500})
    assert measure_accuracy(ss.load(run), Offers(20)) > 0.75


@pytest.mark.slow
def test_exports_take_tables(trained: Path, tmp_path: Path) -> None:
    for name in ("policy.onnx", "policy.h", "policy.npz"):
        assert ss.export(trained, out=tmp_path / name).difference < 1e-4


@pytest.mark.slow
@pytest.mark.trains
@pytest.mark.parametrize(
    ("kwargs", "options"),
    [
        ({"form": "sequence"}, {"max_rows": 8}),
        ({"form": "box"}, {"kernels": False}),
        ({"form": "flat"}, {"net": {"tables": ["8x2@1"]}}),
        ({"form": "masked", "further": 1, "first": 1}, {}),
        ({}, {"algorithm": "dqn", "algo": {"gamma": 0.5}}),
        ({}, {"algorithm": "dqn", "algo": {"gamma": 0.5, "quantiles": 4, "dueling": True}}),
        ({}, {"init": choose_best_offer, "total_steps": 3_000}),
    ],
)
def test_each_form_learns_and_scales(kwargs: dict[str, Any], options: dict[str, Any], tmp_path: Path) -> None:
    policy = ss.load(ss.train(Offers, env_kwargs=kwargs, run=tmp_path / "run", **QUICK | options))
    assert policy.run.net.has_tables
    assert measure_accuracy(policy, Offers(**kwargs)) > 0.7
    env = Offers(**kwargs | {"rows": 20})
    hits = 0
    for seed in range(100):
        obs, _ = env.reset(seed=seed)
        mask = env.action_masks()
        if kwargs.get("form") == "sequence":
            mask = mask[: max(8, env.count)]
        hits += policy.act(obs, action_mask=mask) == env.find_best_action()
    assert hits > 55


@pytest.mark.trains
def test_each_row_gets_its_own_continuous_action(tmp_path: Path) -> None:
    policy = ss.load(ss.train(Heaters, run=tmp_path / "run", **QUICK))
    obs, _ = Heaters(40).reset(seed=0)
    assert np.abs(policy.act(obs) - obs[:, 0]).mean() < 0.8  # the best constant has 2


@pytest.mark.trains
@pytest.mark.exhaustive(keep=1)
@pytest.mark.parametrize("options", [{}, {"agent_id": True, "net": {"critic": "central"}}])
def test_agents_choose_among_their_neighbours(options: dict[str, Any], tmp_path: Path) -> None:
    run = ss.train(Neighbours, run=tmp_path / "run", **QUICK | options)
    assert ss.load(run).run.net.has_tables
    assert ss.evaluate(run, Neighbours, episodes=50).mean > 0.8 * 4
    if options:
        assert ss.export(run, "torch.export", env=Neighbours).difference < 1e-4
    else:
        assert ss.evaluate(run, partial(Neighbours, 9), episodes=50).mean > 0.8 * 9


@pytest.mark.trains
def test_a_program_that_owns_its_loop_trains_on_tables(tmp_path: Path) -> None:
    env = Offers()
    with ss.Agent(env.observation_space, env.action_space, total_steps=5_000, run=tmp_path / "run", wait=True) as agent:
        while agent.training:
            episode = agent.episode()
            action = episode.act(env.reset()[0], action_mask=env.action_masks())
            while not (result := env.step(action))[2]:
                action = episode.act(result[0], result[1], action_mask=env.action_masks())
            episode.end(result[0], result[1], terminated=True)
    assert measure_accuracy(ss.load(agent.result), Offers(20)) > 0.5
