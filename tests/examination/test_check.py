"""`check_env` finds each kind of problem, names its remedy, and raises no alarm about a sound environment."""

from __future__ import annotations

from functools import partial
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
from own_envs import Corridor, Target

import slipstream as ss
from benchmarks.learning.fair_test.environments import ScratchFile
from slipstream.cli import main as cli


def observing(function: Any) -> Any:
    return lambda: gym.wrappers.TransformObservation(Corridor(level=1), function, None)


class Shared(Corridor):
    clock = [0]  # noqa: RUF012

    def reset(self, **kwargs: Any) -> Any:
        self.clock[0] = 0
        return super().reset(**kwargs)

    def step(self, action: Any) -> Any:
        self.clock[0] += 1
        return np.float32([self.clock[0] % 10]), *super().step(action)[1:]


class Raising(Corridor):
    def step(self, action: Any) -> Any:
        return [super().step(action)][action]


@pytest.mark.slow
@pytest.mark.heavy
@pytest.mark.parametrize(
    ("env", "severity", "text"),
    [
        (observing(lambda o: o * 3), "warning", "outside its space's 0 to 10"),
        (observing(lambda o: o * np.nan if o > 4 else o), "error", "NaN"),
        (observing(lambda o: np.zeros(2, np.float32)), "error", "shape (2,)"),
        (observing(lambda o: np.float32(np.random.default_rng().random(1))), "warning", "the same seed"),
        (Shared, "error", "share state"),
        (Raising, "error", "IndexError"),
        (lambda: Corridor(prize=0), "warning", "rewards of random play were 0"),
        (lambda: Target(False, bounds=(-1e30, 1e30)), "warning", "no bounds"),
        (lambda: 1 / 0, "error", "ZeroDivisionError"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_problem_comes_first_with_its_remedy(
    env: Any, severity: str, text: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("slipstream.examination.check.SLOW_STEPS_PER_SECOND", 0)  # a busy machine is no problem of it
    found = ss.check_env(env)
    assert (found.problems[0].severity, found.ok) == (severity, severity != "error")
    assert text in str(found).splitlines()[1]
    assert found.problems[0].remedy


@pytest.mark.slow
@pytest.mark.trains
def test_a_sound_environment_has_its_figures_and_the_configuration_of_train(tmp_path: Any) -> None:
    options: dict[str, Any] = {"env_kwargs": {"discrete": False, "shift": 300}, "total_steps": 600}
    found = ss.check_env(Target, **options)
    assert found.problems == []
    assert found.measured["length"]["max"] == 5
    assert found.measured["observations"]["observation"]["min"] == pytest.approx([299, 299, 301], abs=0.05)
    run = ss.train(Target, run=tmp_path / "r", show="none", **options)
    assert found.config["algo"] == vars(ss.load(run).run.algo)


@pytest.mark.slow
def test_environments_that_share_state_in_a_process_are_trained_one_in_each(tmp_path: Any) -> None:
    run = ss.load(ss.train(Shared, total_steps=600, run=tmp_path / "r", show="none")).run
    assert (run.copies, run.measured.one_per_process, run.exclusive) == (1, True, False)
    assert ss.export(tmp_path / "r", "numpy").difference < 1e-4


@pytest.mark.slow
def test_environments_that_share_state_across_processes_are_trained_as_one(tmp_path: Any) -> None:
    run = ss.train(partial(ScratchFile, str(tmp_path)), total_steps=600, run=tmp_path / "r", show="none")
    assert ss.load(run).run.exclusive


@pytest.mark.heavy
def test_the_command_exits_with_1_on_an_error(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.run(["check", "CartPole-v1"]) == 0
    assert "from the preset of CartPole-v1" in capsys.readouterr().out
    assert cli.run(["check", "own_envs:Corridor", "--env-kwargs", "{prize: .nan}"]) == 1
    assert cli.run(["check", "own_envs:Nothing"]) == 2
