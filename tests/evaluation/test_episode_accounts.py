"""An evaluation accounts for every episode: those that raise, those that repeat, and each one's own controller."""

from __future__ import annotations

import copy
import threading
from functools import partial
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
from plants import PI, Brittle, Calendar, Logged, Match, Room, Unseeded, name_sign

import slipstream as ss
from slipstream.cli import main as cli


def play_plainly(env: gym.Env, seed: int, action: int) -> float:
    env.reset(seed=seed)
    return sum(env.step(action)[1] for _ in range(10))


@pytest.mark.heavy
@pytest.mark.parametrize("copies", [None, 1, 16])
def test_episodes_that_raise_are_counted(copies: int | None) -> None:
    evaluation = ss.evaluate(lambda obs: 1, 200, env=Brittle, copies=copies, against=lambda obs: 0)
    failures = evaluation.failures
    assert evaluation.episodes + failures.count == failures.total == 200
    assert failures.low < 0.3 < failures.high
    assert evaluation.first_error.startswith("FloatingPointError: the solver has diverged")
    assert str(failures) in evaluation.warning
    with pytest.raises(FloatingPointError):
        play_plainly(Brittle(), int(evaluation.first_error.split()[-1].rstrip(")")), 1)
    assert evaluation.against.outcome == "not distinguishable"
    assert "fails more often" in str(evaluation.against)


def test_an_evaluation_in_which_every_episode_raises_ends_with_the_error() -> None:
    with pytest.raises(ss.RunFailed, match=r"all 32 episodes.*FloatingPointError: the solver has diverged"):
        ss.evaluate(lambda obs: 1, 32, env=partial(Brittle, 1.0), copies=16)


def test_a_baseline_that_always_raises_does_not_end_the_evaluation(capsys: pytest.CaptureFixture[str]) -> None:
    arguments = ["eval", "plants:name_sign", "--env", "plants:Brittle", "--env-kwargs", "{fraction: 1}", "--baselines"]
    assert cli.run([*arguments, "--episodes", "20"]) == 0
    said = capsys.readouterr().out
    assert "the constant action 1: the environment failed in all 20 episodes" in said
    assert "env     fraction=1" in said


class FailsToReset(Match):
    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        if seed % 5 == 0:
            raise ValueError("no steady state")
        return super().reset(seed=seed)


class NotFinite(Match):
    def pay(self, action: Any) -> float:
        return np.nan if self.obs[0] > 0.95 else 1.0


def make_vectorized() -> gym.vector.VectorEnv:
    return gym.vector.SyncVectorEnv([partial(Brittle, 0.05)] * 4)


@pytest.mark.parametrize(
    ("env", "error"), [(FailsToReset, "no steady state"), (NotFinite, "NaN"), (make_vectorized, "diverged")]
)
def test_other_kinds_of_failure_are_counted(env: Any, error: str) -> None:
    evaluation = ss.evaluate(lambda obs: 1, 100, env=env, copies=4)
    assert error in evaluation.first_error
    assert 0 < evaluation.failures.count == 100 - evaluation.episodes
    assert evaluation.length == 10


@pytest.mark.parametrize("copies", [1, 4])
def test_a_first_reset_that_raises_is_one_failure(copies: int) -> None:
    seeds: list[int] = []

    class FailsAtFirstSeed(Match):
        def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
            seeds.append(seed)
            if seed == seeds[0]:
                raise ValueError("no steady state")
            return super().reset(seed=seed)

    evaluation = ss.evaluate(lambda obs: 1, 8, env=FailsAtFirstSeed, copies=copies)
    assert (evaluation.episodes, evaluation.failures.count) == (7, 1)


@pytest.mark.parametrize("copies", [1, 4])
def test_a_vectorized_environment_whose_reset_raises_is_recreated(copies: int) -> None:
    class FailsAtFirstReset(gym.vector.SyncVectorEnv):
        seeds: list[object] = []  # noqa: RUF012

        def reset(self, *, seed: Any = None, options: Any = None) -> Any:
            self.seeds.append(seed)
            if seed == self.seeds[0]:
                raise ValueError("no steady state")
            return super().reset(seed=seed)

    evaluation = ss.evaluate(lambda obs: 1, 8, env=lambda: FailsAtFirstReset([Match] * 4), copies=copies)
    assert evaluation.episodes + evaluation.failures.count == 8
    assert evaluation.failures.count <= 1
    assert evaluation.length == 10


def test_the_seed_of_the_worst_episode_repeats_it() -> None:
    evaluation = ss.evaluate(lambda obs: 1, 30, env=Match)
    assert play_plainly(Match(), evaluation.worst_seed, 1) == evaluation.minimum < evaluation.mean


class Actor:
    def __init__(self) -> None:
        self.pi = PI()

    def act(self, obs: np.ndarray) -> np.ndarray:
        return self.pi(obs)


class Locked(PI):
    def __init__(self) -> None:
        super().__init__()
        self.lock = threading.Lock()


def make_closure() -> Any:
    integral = 5.0

    def control(obs: np.ndarray) -> np.ndarray:
        nonlocal integral
        integral = float(np.clip(integral + 0.3 * obs[0], 0, 10))
        return np.clip(integral + 1.2 * obs, 0, 10)

    return control


def make_used() -> PI:
    used = PI()
    used.integral = 0.0
    return used


USED = make_used()
CONTROLLERS = {
    "object": make_used,
    "bound method": lambda: make_used().step,
    "partial of a class": lambda: partial(PI, 1.2, ki=0.3),
    "partial of a function": lambda: partial(PI.step, make_used()),
    "object with act": Actor,
    "closure": make_closure,
    "lambda around a global": lambda: lambda obs: USED(obs),
    "object that cannot be copied": Locked,
}


@pytest.mark.parametrize("kind", CONTROLLERS)
@pytest.mark.heavy
@pytest.mark.exhaustive(keep=3)
def test_each_episode_has_its_own_controller(kind: str) -> None:
    comparison = ss.evaluate(PI, 24, env=Room, copies=8, against=CONTROLLERS[kind]()).against
    assert (comparison.paired, comparison.low, comparison.high) == (True, 0, 0)


class Noisy:
    def __init__(self) -> None:
        self.rng = np.random.default_rng(0)

    def __call__(self, obs: np.ndarray) -> np.ndarray:
        return self.rng.uniform(0, 10, 1)


def test_copies_of_a_controller_do_not_repeat_its_random_numbers() -> None:
    evaluation = ss.evaluate(Noisy(), 5, env=Room)
    assert len({info["power"] for info in evaluation.infos}) == 5


@pytest.mark.heavy
def test_the_numbers_of_info_have_paired_intervals(capsys: pytest.CaptureFixture[str]) -> None:
    evaluation = ss.evaluate(PI, 50, env=Room, against=lambda obs: np.minimum(10, 4 + 0 * obs))
    power = evaluation.against_infos["power"]
    assert power["other_mean"] == 4
    assert power["low"] < power["difference"] == pytest.approx(evaluation.info_ranges["power"]["mean"] - 4)
    assert cli.run(["eval", "plants:PI", "--env", "plants:Room", "--against", "plants:PI", "--episodes", "5"]) == 0
    assert "difference 0.00, 95 % interval 0.0 to 0.0" in capsys.readouterr().out


@pytest.mark.parametrize(("days", "copies", "counted"), [(365, 16, 64), (365, None, 64), (5, None, 5), (1, 16, 1)])
@pytest.mark.heavy
def test_only_distinct_episodes_count(days: int, copies: int | None, counted: int) -> None:
    evaluation = ss.evaluate(name_sign, 64, env=partial(Calendar, days), copies=copies, against=lambda obs: 0)
    assert (evaluation.episodes, evaluation.counted) == (64, counted)
    assert evaluation.mean == pytest.approx(10 + (counted - 1) / 2)
    assert bool(evaluation.warning) == (counted < 64)
    assert evaluation.worst_seed is None or days == 1
    assert (evaluation.low is None) == (evaluation.against.outcome != "better") == (days == 1)


@pytest.mark.heavy
def test_episodes_that_are_equal_by_chance_all_count() -> None:
    evaluation = ss.evaluate(lambda obs: 1, 300, env="FrozenLake-v1")
    assert evaluation.distinct < evaluation.counted == 300
    assert not evaluation.warning


def test_episodes_are_paired_by_their_scenarios() -> None:
    assert ss.evaluate(name_sign, 20, env=Unseeded, against=lambda obs: 0).against.paired
    assert ss.evaluate(PI, 20, env=Room, against=PI).against.paired


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("env", "problem"),
    [
        (Calendar, "goes through the same episodes in order"),
        (partial(Calendar, 1), "every seed gave the same episode"),
        (Unseeded, "the same seed and actions gave another episode"),
    ],
)
def test_check_finds_an_episode_that_the_seed_does_not_choose(env: Any, problem: str) -> None:
    assert problem in str(ss.check_env(env))


class TwoPorts(Logged):
    def __init__(self, folder: str, env_index: int = 0) -> None:
        if env_index > 1:
            raise ConnectionRefusedError(5000 + env_index)
        super().__init__(folder, env_index)


@pytest.mark.slow
@pytest.mark.parametrize(("env", "reuses"), [(Logged, False), (TwoPorts, True)])
def test_an_evaluation_takes_spare_indices_where_there_are_any(env: type, reuses: bool, tmp_path: Path) -> None:
    def measure_logs(*_: object) -> list[int]:
        return [(tmp_path / f"steps-{index}").stat().st_size for index in (0, 1)]

    options = {"env_kwargs": {"folder": str(tmp_path)}, "workers": 1, "copies": 2, "show": "none"}
    sizes = []
    run = ss.train(
        env,
        total_steps=500,
        run=tmp_path / "run",
        against=name_sign,
        on_checkpoint=lambda *_: sizes.append(measure_logs()),
        **options,
    )
    assert run.verdict.fresh
    assert ss.evaluate(run, 4).episodes == 4
    ss.export(run, "numpy")
    assert (measure_logs() != sizes[-1]) == reuses


@pytest.mark.trains
def test_a_policy_can_be_copied_with_its_hidden_state(tmp_path: Path) -> None:
    run = ss.train(Room, total_steps=300, workers=1, net={"core": "lstm"}, run=tmp_path, show="none", verdict=False)
    policy = ss.load(run)
    policy.reset()
    policy.act([3.0])
    twin = copy.deepcopy(policy)
    assert [policy.act([1.0]) for _ in range(3)] == [twin.act([1.0]) for _ in range(3)]
    assert ss.evaluate(run, 16, against=policy.act).against.difference == pytest.approx(0, abs=1e-4)
