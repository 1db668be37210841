"""Real runs whose claims of robustness a plain loop checks."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest

import slipstream as ss
from slipstream.errors import ConfigError

pytestmark = pytest.mark.trains
QUICK = {"show": "none", "workers": 1, "backend": "thread"}
WEEKS, STEPS = 5, 10


class Oven(gym.Env):
    """Each reset takes the next week, whatever its seed."""

    observation_space = gym.spaces.Box(-500, 500, (1,))
    action_space = gym.spaces.Box(0, 10, (1,))

    def __init__(self, mass: float = 1.0) -> None:
        self.mass = mass
        self.week = -1

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        self.week = (self.week + 1) % WEEKS
        self.temperature = 53.0
        self.time = 0
        return np.float32([self.temperature]), {}

    def step(self, action: np.ndarray) -> Any:
        self.temperature += (0.5 * float(action[0]) - (0.058 + 0.001 * self.week) * (self.temperature - 15)) / self.mass
        self.time += 1
        info = {"over": max(0.0, self.temperature - 54), "week": self.week / STEPS}
        return np.float32([self.temperature]), -abs(self.temperature - 55.5), False, self.time == STEPS, info


class Recording(Oven):
    """Its steps advance its data."""

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        self.week -= 1
        return super().reset()

    def step(self, action: np.ndarray) -> Any:
        self.week += self.time == STEPS - 1
        return super().step(action)


class Seeded(Oven):
    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset()
        self.week = np.random.default_rng(seed).uniform(1.9, 2.1)
        return np.float32([self.temperature]), {}


class Cool(Seeded):
    """Its reward has a second, lower peak well within the limit, so that tuning does not end on the limit's edge."""

    def step(self, action: np.ndarray) -> Any:
        obs, reward, *rest = super().step(action)
        return obs, (reward if self.temperature > 54.8 else -3 - 3 * abs(self.temperature - 53.6)), *rest


def heat(obs: np.ndarray, bias: float = 5.3) -> np.ndarray:
    return np.clip(bias + 55 - obs, 0, 10)


def heat_less(obs: np.ndarray) -> np.ndarray:
    return heat(obs, 4.0)


class Derived:
    BIAS = 4.0

    def __init__(self) -> None:
        self.offset = self.BIAS + 55

    def __call__(self, obs: np.ndarray) -> np.ndarray:
        return np.clip(self.offset - obs, 0, 10)


def play(env: Oven, controller: Any, seed: int = 0, offset: float = 0.0) -> tuple[float, float]:
    """Return an episode's return, and its sum of `over`."""
    obs, _ = env.reset(seed=seed)
    totals = np.zeros(2)
    for _ in range(STEPS):
        obs, reward, *_, info = env.step(np.clip(controller(obs) + offset, 0, 10))
        totals += reward, info["over"]
    return totals[0], totals[1]


def test_drawn_arguments_meet_all_data_in_training_in_the_test_and_in_the_margins(tmp_path: Path) -> None:
    weeks = []

    def keep(progress: ss.Progress, episode: ss.Episode) -> None:
        weeks.append(round(episode.info["episode_metrics"]["week"]))

    options = QUICK | {"base": Derived, "tune": "BIAS", "total_steps": 1_500, "metrics": {"week": "sum"}}
    robust = {"env_kwargs": {"mass": (0.9, 1.2)}}
    run = ss.train(Oven, run=tmp_path / "run", robust=robust, on_episode=keep, **options)
    assert len(set(weeks)) > WEEKS / 2  # the callback sees a sample of the episodes
    assert run.verdict.metrics["week"].other_mean == pytest.approx(2, abs=0.1)
    margins = ss.stress(run, {"env_kwargs": {"mass": (1, 1.2)}}, episodes=2 * WEEKS, show="none")
    assert len(margins.results) > 1
    for result in margins.results:
        env = Oven(result.stress.size or 1.0)
        assert result.other_mean == pytest.approx(np.mean([play(env, Derived())[0] for _ in range(WEEKS)]), rel=1e-4)


def test_data_that_no_new_environment_can_reach_are_refused_before_training(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"robust\.env_kwargs: .* meet its first data again"):
        ss.train(Recording, run=tmp_path / "run", robust={"env_kwargs": {"mass": (0.9, 1.2)}}, base=heat, **QUICK)
    assert not (tmp_path / "run").exists()


def test_the_limit_of_a_win_by_feasibility_is_stressed(tmp_path: Path) -> None:
    options = QUICK | {"base": heat, "tune": "bias", "total_steps": 3_000, "constraints": {"over": 2}}
    run = ss.train(Cool, run=tmp_path / "run", robust={"offset": 0.1}, **options)
    verdict = run.verdict
    assert "violates a limit with an actuator offset of +10 %" in verdict.outcome_reason
    assert (verdict.outcome, verdict.delivery) == ("lost", "controller")
    tuned = ss.load(run, "last")
    assert play(Seeded(), tuned.act, offset=1.0)[1] > 2
    assert [each.outcome for each in verdict.stresses] == ["survived", "survived", "infeasible"]
    _, high = ss.stress(run, {"offset": 0.1}, episodes=6, show="none").ranges["offset"]
    assert 0 < high < 0.1
    assert play(Seeded(), tuned.act, offset=10 * high)[1] < 2


def test_a_class_constant_acts_as_once_it_is_typed_in_and_both_controllers_are_stressed(tmp_path: Path) -> None:
    run = ss.train(
        Seeded, run=tmp_path / "run", base=Derived, against=heat_less, tune="BIAS", total_steps=1_500, **QUICK
    )
    verdict = run.verdict
    typed = type("Typed", (Derived,), verdict.parameters)
    assert verdict.outcome == "won"
    assert np.mean([play(Seeded(), typed(), seed)[0] for seed in verdict.seeds]) == pytest.approx(verdict.mean)
    policy = ss.load(run)
    policy.reset()
    assert play(Seeded(), policy.act) == pytest.approx(play(Seeded(), typed()))
    assert list(verdict.stresses_by_opponent) == ["the controller Derived", "the controller heat_less"]
    assert all(each.episodes == 24 for each in verdict.further_stresses["the controller heat_less"])


class Crane(Seeded):
    """Its load swings at one mass, and with a heavy load on a long rope."""

    def __init__(self, mass: float = 1.0, rope: float = 0.1) -> None:
        super().__init__()
        self.swings = abs(mass - 1.65) < 0.06 or mass + rope > 2.45

    def step(self, action: np.ndarray) -> Any:
        *rest, _ = super().step(action)
        return *rest, {"swing": 0.2 * self.swings + 0.001 * self.week}


@pytest.mark.parametrize(
    ("ranges", "outcome"),
    [
        ({"mass": (1.0, 1.9), "rope": (0.1, 0.2)}, "lost"),
        ({"mass": (1.0, 1.3), "rope": (1.0, 1.2)}, "lost"),
        ({"mass": (1.0, 1.2), "rope": (1.0, 1.2)}, "won"),
    ],
)
def test_a_violation_between_the_tried_sizes_loses_the_win(ranges: Any, outcome: str, tmp_path: Path) -> None:
    options = QUICK | {"robust": {"env_kwargs": ranges}, "constraints": {"swing": 1}, "total_steps": 1_500}
    verdict = ss.train(Crane, run=tmp_path, base=Derived, tune="BIAS", **options).verdict
    assert (verdict.outcome, verdict.feasible) == (outcome, True)
    assert ("violates a limit with mass=" in verdict.outcome_reason) == (outcome == "lost")
