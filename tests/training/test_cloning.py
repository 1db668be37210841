"""Training that starts from a controller or a log."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pytest
from plants import Logged, Masked, Match, Panel, Valve, name_sign, open_valve, operate_panel, take_first_allowed

import slipstream as ss
from slipstream.cli import main as cli

pytestmark = pytest.mark.trains


def train(env: type | str, place: Path, **options: Any) -> ss.Result:
    return ss.train(env, **{"run": place / "run", "show": "none", "workers": 1, "total_steps": 600, **options})


@pytest.mark.slow
@pytest.mark.parametrize(
    ("env", "controller", "options"),
    [
        (Panel, operate_panel, {}),
        (Masked, take_first_allowed, {"algorithm": "dqn"}),
        (Valve, open_valve, {"algorithm": "xqc", "total_steps": 300, "net": {"hidden": [32, 32]}}),
        (Match, name_sign, {"net": {"core": "lstm"}, "total_steps": 300}),
        (Match, name_sign, {"waits": True, "workers": 2, "env_kwargs": {"wait": 1e-4}}),
    ],
)
def test_a_few_steps_reach_the_controller(tmp_path: Path, env: type, controller: Any, options: dict) -> None:
    result = train(env, tmp_path, init=controller, **options)
    ss.load(result).save(file := tmp_path / "policy.safetensors")
    assert ss.evaluate(file, 32, env=env).mean > 8.8
    assert controller.__name__ in str(result.verdict)


@pytest.mark.guarantee
def test_a_cloned_run_is_resumed_replayed_and_exported_without_its_controller(tmp_path: Path) -> None:
    run = str(train(Valve, tmp_path, init=lambda obs: open_valve(obs)).directory)
    assert cli.run(["resume", run, "--total-steps", "2900"]) == 0
    assert "imitation_loss" in Path(run, "metrics.jsonl").read_text()
    assert cli.run(["replay", run]) == 0
    assert cli.run(["export", run, "--format", "numpy"]) == 0
    assert ss.evaluate(run, 32).mean > 9


@pytest.mark.slow
def test_the_actor_waits_for_the_critic(tmp_path: Path) -> None:
    result = train(Valve, tmp_path, init=open_valve, normalize_observations=False, verdict=False)
    obs, last = np.random.default_rng(0).uniform(-1, 1, (20, 2)), max(result.directory.glob("checkpoints/0*"))
    assert result.updates > 0
    assert ss.load(last).act(obs) == pytest.approx(ss.load(result, "clone").act(obs))


@pytest.mark.slow
def test_the_clone_is_delivered_if_rl_makes_it_worse(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    ruinous = {"learning_rate": 0.5, "desired_kl": 0.0, "epochs": 40}
    result = train(Valve, tmp_path, init=open_valve, total_steps=1_500, algo=ruinous)
    assert result.verdict.delivers_clone
    assert "resume" not in result.verdict.advice
    assert result.verdict.deterministic_mean < 9 < ss.evaluate(result, 32).mean


def balance(obs: np.ndarray) -> int:
    return int(obs[2] + 0.5 * obs[3] > 0)


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"copies": 1}, {"algorithm": "dqn"}], ids=str)
def test_a_controller_is_cloned_on_a_vectorized_environment(tmp_path: Path, options: dict) -> None:
    result = train("CartPole-v1", tmp_path, init=balance, cloning_steps=1_000, total_steps=1_200, **options)
    assert ss.evaluate(result, episodes=5).mean > 100  # random play lasts 22 steps


@pytest.mark.smoke
def test_the_steps_of_cloning_count(tmp_path: Path) -> None:
    result = train(
        Logged, tmp_path, init=name_sign, env_kwargs={"folder": str(tmp_path)}, exclusive=True, algorithm="ppo"
    )
    assert (
        result.steps <= (tmp_path / "steps-0").stat().st_size < result.steps + 50
    )  # those that derive the configuration


def test_a_controller_that_fails_later_gets_one_message(tmp_path: Path) -> None:
    with pytest.raises(ss.ConfigError, match=r"returned 7, .* for the observation \[ ?0\.9"):
        train(Match, tmp_path, init=lambda obs: 7 if obs[0] > 0.98 else 0, total_steps=2_000)


@pytest.mark.slow
def test_an_agent_starts_with_the_controller_s_actions(tmp_path: Path) -> None:
    env, returns = Match(), []
    options = {"init": name_sign, "total_steps": 1_000, "run": tmp_path / "run", "show": "none"}
    with ss.Agent(env.observation_space, env.action_space, **options) as agent:
        for seed in range(130):
            (obs, _), reward, episode, total = env.reset(seed=seed), None, agent.episode(), 0.0
            for _ in range(10):
                obs, reward, *_ = env.step(episode.act(obs, reward))
                total += reward
            episode.end(obs, reward, terminated=False)
            returns.append(total)
    assert returns[:10] == [10] * 10
    assert np.mean(returns) > 8.5
    assert ss.evaluate(tmp_path / "run", 32, env=Match).mean > 9


@pytest.mark.exhaustive(keep=1)
@pytest.mark.parametrize("kind", ["csv", "npz", "DataFrame"])
def test_a_log_is_cloned(tmp_path: Path, kind: str) -> None:
    ss.evaluate(operate_panel, 40, env=Panel, save=(log := tmp_path / f"log.{'npz' if kind == 'npz' else 'csv'}"))
    log = pytest.importorskip("pandas").read_csv(log) if kind == "DataFrame" else log
    assert ss.evaluate(train(Panel, tmp_path, init=log), 32).mean > 8.8


def test_a_table_gives_demonstrations(tmp_path: Path) -> None:
    ss.evaluate(name_sign, 5, env=Match, save=(log := tmp_path / "log.csv"))
    frame = pytest.importorskip("pandas").read_csv(log)
    result = train(Match, tmp_path, algorithm="dqn", replay={"demonstrations": frame})
    kept = np.load(result.directory / "demonstrations.npz")
    assert kept["length"].tolist() == [9] * 5  # a table lacks the observation after a truncation
    assert kept["obs"] == pytest.approx(frame[["obs_0", "obs_1"]].to_numpy())


def write_arrays(file: Path, scale: float = 1.0, **changes: Any) -> Path:
    """Log 40 episodes of `name_sign` as offline RL does."""
    obs = np.random.default_rng(0).uniform(-1, 1, (400, 2))
    arrays = {"observations": scale * obs, "actions": obs[:, 0] > 0, "rewards": np.ones(400)}
    np.savez(file, **arrays | {"timeouts": np.arange(400) % 10 == 9} | changes)
    return file


@pytest.mark.slow
def test_arrays_of_offline_rl_are_cloned(tmp_path: Path) -> None:
    assert ss.evaluate(train(Match, tmp_path, init=write_arrays(tmp_path / "steps.npz")), 32).mean > 9


def test_demonstrations_choose_an_algorithm_that_takes_them(tmp_path: Path) -> None:
    result = train(Match, tmp_path, replay={"demonstrations": str(write_arrays(tmp_path / "steps.npz"))})
    assert result.summary["algorithm"] == "dqn"
    assert np.load(result.directory / "demonstrations.npz")["length"].tolist() == [9] * 40


@pytest.mark.parametrize("option", ["init", "replay.demonstrations"])
def test_a_log_in_other_units_is_refused(tmp_path: Path, option: str) -> None:
    log = str(write_arrays(tmp_path / "steps.npz", scale=50))
    with pytest.raises(
        ss.ConfigError, match=rf"{option}: 3\d\d of \d+ values of observation\[\d\] are outside .* -1 to 1"
    ):
        train(Match, tmp_path, **{option: log})


@pytest.mark.slow
def test_a_log_that_sometimes_overshoots_gets_a_warning(tmp_path: Path) -> None:
    result = train(Match, tmp_path, init=write_arrays(tmp_path / "steps.npz", scale=1.05))
    assert "are outside its space's -1 to 1" in (result.directory / "log.jsonl").read_text()


def test_arrays_of_another_shape_are_named(tmp_path: Path) -> None:
    with pytest.raises(ss.ConfigError, match=r"^init: .*actions has the shape \(399,\)"):
        train(Match, tmp_path, init=write_arrays(tmp_path / "steps.npz", actions=np.zeros(399)))
