"""Real runs with a stress test, with `robust`, and with a limit on travel."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import loops
import numpy as np
import pytest
from loops import EFFECT, Loop, compute_response, regulate

import slipstream as ss
from slipstream.cli import main as cli
from slipstream.planning.allotment import StressCounts

QUICK = {"show": "none", "workers": 1, "backend": "thread", "base": regulate}
TUNED = QUICK | {"tune": {"kp": (0.1, 3.0)}, "total_steps": 8_000}
LOOP = f"{Path(__file__).parents[1] / 'support' / 'loops.py'}"
pytestmark = pytest.mark.trains


class Odometer(Loop):
    def step(self, action: np.ndarray) -> Any:
        *result, _ = super().step(action)
        return *result, {"travel": 3.0} if self.time == self.steps else {}


@pytest.fixture(scope="module", autouse=True)
def few_scenarios() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("slipstream.planning.allotment.SURVIVED_SCENARIOS", 6)
        yield


@pytest.fixture(scope="module")
def fragile(few_scenarios: None, tmp_path_factory: pytest.TempPathFactory) -> ss.Result:
    return ss.train(Loop, run=tmp_path_factory.mktemp("fragile") / "run", **TUNED)


def play(policy: Any, seed: int) -> Loop:
    env = Loop()
    obs, _ = env.reset(seed=seed)
    while env.time < env.steps:
        obs, *_ = env.step(np.clip(policy(obs), -10, 10))
    return env


def test_a_fragile_win_stays_a_win_and_names_its_loss(fragile: ss.Result) -> None:
    verdict = fragile.verdict
    outcomes = {str(each.stress): each.outcome for each in verdict.stresses}
    assert (verdict.outcome, len(outcomes), outcomes["with one step of delay"]) == ("won", 7, "lost")
    assert "it loses to the controller regulate with one step of delay" in str(verdict)
    assert ss.judge(fragile, recorded=True, show="none").stresses == verdict.stresses
    players = partial(regulate, **verdict.parameters), regulate
    travel = [np.mean([np.abs(np.diff(play(each, seed).executed)).sum() for seed in verdict.seeds]) for each in players]
    assert verdict.travel["action_0"] == pytest.approx(travel, rel=1e-5)


def test_the_margins_are_those_of_python_control(fragile: ss.Result) -> None:
    pytest.importorskip("control")
    sizes = {"delay": 4, "gain": (0.5, 4), "env_kwargs": {"effect": (0.4, 2)}}
    margins = ss.stress(fragile, sizes, episodes=6, show="none")

    def wins(**sizes: Any) -> bool:
        gains = fragile.verdict.parameters["kp"], 0.3
        own, other = (np.square(compute_response(kp, **sizes)).sum() for kp in gains)
        return bool(own < other)

    edges = {each.stress.name: each.stress.size for each in margins.edges}
    assert margins.ranges["delay"] == (0, next(delay for delay in range(5) if not wins(delay=delay)) - 1)
    for name, unit in (("gain", 1), ("env_kwargs.effect", EFFECT)):
        low, high = margins.ranges[name]
        assert [wins(gain=size / unit) for size in (low, high, edges[name])] == [True, True, False]
        assert edges[name] / high < 1.06
    page = _write_report(fragile)
    assert all(text in page for text in ("Return by delay", "Return by effect", "no proof of stability", "Travel"))


def test_no_margin_is_claimed_that_was_not_played(fragile: ss.Result) -> None:
    sizes = {"env_kwargs": {"effect": (0.4, 9)}}
    imported = ss.stress(fragile.directory, sizes, episodes=6, show="none")
    assert imported.neutral == {"env_kwargs.effect": EFFECT}

    def Loop(**arguments: float) -> Any:
        return loops.Loop(arguments.get("effect", EFFECT))

    hidden = ss.stress(
        fragile, {"env_kwargs": {"effect": (0.4, 9), "unused": (1, 2)}}, episodes=6, env=Loop, show="none"
    )
    assert [(each.stress.size, each.outcome) for each in hidden.edges] == [(4.7, "lost")]
    assert "only unchanged" in str(hidden)
    assert "No size of env_kwargs.unused changes an episode" in str(hidden)


def test_a_loss_stays_known_to_later_tests_that_cannot_find_it(fragile: ss.Result, tmp_path: Path) -> None:
    run = shutil.copytree(fragile.directory, tmp_path / "run")
    found = ss.stress(run, {"gain": (1, 4)}, episodes=6, show="none").edges[0]
    assert found.outcome == "lost"
    assert found in ss.stress(run, {"gain": (1, 3.9)}, episodes=6, show="none").results
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("slipstream.evaluation.stress.after_win.count_stresses", lambda *_: StressCounts())
        later = ss.judge(run, show="none")
    assert [(each.outcome, each.is_earlier) for each in later.stresses[:2]] == [("lost", True), ("not played", False)]
    assert "with one step of delay" in str(later)


def _write_report(run: ss.Result) -> str:
    assert cli.run(["report", str(run.directory)]) == 0
    return (run.directory / "report.html").read_text(encoding="utf-8")


@pytest.mark.slow
def test_robust_tuning_bears_the_delay_and_is_replayed(tmp_path: Path, fragile: ss.Result) -> None:
    robust = {"delay": 1, "env_kwargs": {"effect": (0.4, 0.6), "steps": (39, 40)}}
    run = ss.train(Loop, run=tmp_path / "run", robust=robust, **TUNED)
    verdict = run.verdict
    assert verdict.outcome == "won"
    assert [each.outcome for each in verdict.stresses] == ["no loss seen"] * 5 + ["not tested"]  # 40 is the default
    assert 0.3 < verdict.parameters["kp"] < 0.75 * fragile.verdict.parameters["kp"]
    assert ss.replay(run).identical
    assert ss.evaluate(run, verdict.played).mean == pytest.approx(verdict.mean)


@pytest.mark.slow
@pytest.mark.parametrize("options", [{"residual": {"limit": 0.1}}, {"residual": {"noise": 0.05}}, {"stress": False}])
def test_a_bounded_run_perturbs_nothing_unasked(tmp_path: Path, options: dict[str, Any]) -> None:
    run = ss.train(Loop, run=tmp_path / "run", algorithm="cmaes", total_steps=12_000, **QUICK, **options)
    assert (run.verdict.outcome, run.verdict.stresses) == ("won", ())


@pytest.mark.slow
@pytest.mark.parametrize("constraints", [{}, {"travel": 1e6}])
def test_only_training_without_limits_includes_the_unchanged_plant(tmp_path: Path, constraints: dict[str, Any]) -> None:
    returns: list[float] = []

    def keep(progress: ss.Progress, episode: ss.Episode) -> None:
        returns.append(episode.total_reward)

    options = QUICK | {"total_steps": 4_000, "residual": {"limit": 0.001}, "constraints": constraints}
    robust = {"offset": {"action_0": (0, 10)}}
    run = ss.train(Loop, run=tmp_path / "run", robust=robust, on_episode=keep, **options)
    assert np.mean(np.array(returns) > -10) == pytest.approx(0.0 if constraints else 0.35, abs=0.15)
    assert np.mean(np.array(ss.evaluate(run, 60).returns) > -10) < 0.15


@pytest.mark.parametrize("algorithm", ["ppo", "sac", "mbpg", "lqr"])
@pytest.mark.exhaustive(keep=2)
def test_each_kind_of_learner_trains_on_the_perturbed_plant(tmp_path: Path, algorithm: str) -> None:
    options = QUICK | {"algorithm": algorithm, "total_steps": 800, "verdict": False}
    returns: list[float] = []

    def keep(progress: ss.Progress, episode: ss.Episode) -> None:
        returns.append(episode.total_reward)

    robust = {"offset": {"action_0": (5, 6)}}
    ss.train(Loop, run=tmp_path / "run", robust=robust, residual={"limit": 0.01}, on_episode=keep, **options)
    assert returns
    assert max(returns) < -1_000


@pytest.mark.slow
@pytest.mark.parametrize("format", ["numpy", "c", "torchscript", "onnx"])
def test_every_export_keeps_the_last_action(limited: ss.Result, tmp_path: Path, format: str) -> None:
    if format == "onnx":
        pytest.importorskip("onnxruntime")
    exported = ss.export(limited.directory / "checkpoints" / _name_newest(limited), format, out=tmp_path / "policy")
    assert [(each["name"], list(each["shape"])) for each in exported.inputs] == [
        ("observation", [4]),
        ("state", [2]),
        ("starts", []),
    ]
    assert "last executed action" in exported.deployment


def _name_newest(run: ss.Result) -> str:
    return max(path.name for path in (run.directory / "checkpoints").glob("*") if (path / "state.json").exists())


@pytest.fixture(scope="module")
def limited(few_scenarios: None, tmp_path_factory: pytest.TempPathFactory) -> ss.Result:
    options = QUICK | {"algorithm": "cmaes", "total_steps": 40_000, "stress": False}
    place = tmp_path_factory.mktemp("limited") / "run"
    return ss.train(Loop, run=place, constraints={"travel": "2 * controller"}, **options)


def test_a_limit_on_travel_holds_in_a_plain_loop_and_in_the_module(limited: ss.Result) -> None:
    import torch

    verdict = limited.verdict
    travel = verdict.metrics["travel"]
    assert (verdict.outcome, travel.feasible) == ("won", True)
    assert (travel.mean, travel.other_mean) == pytest.approx(verdict.travel["action_0"], rel=1e-5)
    assert travel.other_mean < travel.mean <= 2 * travel.other_mean
    policy = ss.load(limited)
    policy.reset()
    module = policy.as_module()
    state = torch.zeros(1, module.state_size)

    def deploy(obs: np.ndarray) -> np.ndarray:
        nonlocal state
        correction, state = module(torch.from_numpy(np.append(obs, regulate(obs)))[None], state=state)
        return regulate(obs) + correction[0].numpy()

    np.testing.assert_allclose(play(deploy, 1).executed, play(policy.act, 1).executed, atol=1e-4)


def test_a_travel_of_the_users_wins() -> None:
    def measure(env: type[Loop], **options: Any) -> float | None:
        return (
            ss.evaluate(regulate, 6, copies=3, env=env, constraints={"travel": 100}, **options).metrics["travel"].mean
        )

    assert measure(Odometer) == 3
    assert measure(Loop, metrics={"travel": lambda env: 5.0}) == 5
    assert measure(Loop) == pytest.approx(1.2, rel=0.1)


def test_the_command_line(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    run = str(tmp_path / "run")
    train = ["train", "--robust", f"{LOOP}:Loop", "--base", f"{LOOP}:regulate", "--tune", "kp=0.1:3.0", "--run", run]
    assert cli.run([*train, "--total-steps", "8000", "--json"]) == 0
    verdict = json.loads(capsys.readouterr().out)["verdict"]
    assert (verdict["outcome"], len(verdict["robust"]), len(verdict["stresses"])) == ("won", 5, 8)
    assert cli.run(["stress", run, "--sizes", "{delay: 1}", "--episodes", "6", "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["ranges"] == {"delay": [0, 1]}
    assert cli.run(["stress", run, "--sizes", "{env_kwargs: {efect: [0.1, 1]}}"]) == 2
    assert "Did you mean 'effect'" in capsys.readouterr().err
