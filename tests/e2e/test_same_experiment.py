"""A later command continues the same experiment, or refuses."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest

import slipstream as ss
from slipstream.envs.core.sync_vector import Copies

QUICK: dict[str, Any] = {"workers": 1, "copies": 2, "backend": "thread", "verdict": False, "show": "none"}


class Robot(gym.Env):
    """A seed repeats its episodes, which never end, so that only the options tell it from a simulator."""

    observation_space = action_space = gym.spaces.Box(-1, 1, (1,))
    sent: list[float] = []  # noqa: RUF012

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        return np.float32([0]), {}

    def step(self, action: Any) -> Any:
        self.sent.append(float(action[0]))
        return np.float32(action), -abs(float(action[0])), False, False, {}


class NumberedRobot(Robot):
    def __init__(self, env_index: int = 0) -> None:
        pass


class NoisyRobot(Robot):
    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        return np.float32([np.random.default_rng().random()]), {}


@pytest.mark.trains
@pytest.mark.parametrize(("robot", "options"), [(Robot, {"copies": 1}), (NumberedRobot, {})])
def test_a_resume_sends_no_action_to_a_robot_again(robot: type, options: dict[str, Any], tmp_path: Path) -> None:
    run = ss.train(robot, algorithm="a3c", total_steps=100, run=tmp_path / "run", **QUICK | options)
    before = {action for action in Robot.sent[-50:] if abs(action) < 1}
    Robot.sent.clear()
    ss.resume(run, total_steps=run.steps + 100, show="none")
    assert before
    assert before.isdisjoint(Robot.sent)
    assert ss.replay(run).identical


def test_no_action_is_sent_again_after_another_first_observation() -> None:
    first, second = (Copies(NoisyRobot, 2, np.random.SeedSequence(0), 0) for _ in range(2))
    first.reset()
    first.step(np.float32([[0.5], [0.5]]))
    Robot.sent.clear()
    with pytest.raises(ValueError, match="not deterministic"):
        second.restore(*first.save())
    assert not Robot.sent
