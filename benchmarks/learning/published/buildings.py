"""CityLearn 2022: the batteries of two houses with solar panels, for a week."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import gymnasium as gym
import numpy as np

HOURS = 168
TEST_WEEKS = [week for week in range(52) if week % 9 == 4]
OTHER_WEEKS = [week for week in range(52) if week not in TEST_WEEKS]


class District(gym.Env):
    """Gymnasium's interface for CityLearn. Without the option `week`, the seed chooses among `weeks`."""

    def __init__(self, weeks: Sequence[int] = OTHER_WEEKS) -> None:
        from citylearn.citylearn import CityLearnEnv

        self.city = CityLearnEnv("citylearn_challenge_2022_phase_1", central_agent=True, buildings=[0, 1])
        self.weeks = weeks
        (observed,) = self.city.observation_space
        (charge,) = self.city.action_space
        self.observation_space = gym.spaces.Box(-np.inf, np.inf, observed.shape, np.float32)
        self.action_space = gym.spaces.Box(charge.low, charge.high, dtype=np.float32)

    def reset(self, *, seed: int | None = None, options: dict[str, Any] | None = None) -> Any:
        super().reset(seed=seed)
        drawn = int(self.np_random.integers(2**31)) if seed is None else seed
        first = HOURS * (options or {}).get("week", self.weeks[drawn % len(self.weeks)])
        self.city.episode_time_steps = [(first, first + HOURS)]
        return np.float32(self.city.reset()[0]), {}

    def step(self, action: Any) -> Any:
        (obs,), (reward,), is_over, _ = self.city.step([list(action)])
        return np.float32(obs), float(reward), False, bool(is_over), {}


def make_test_weeks() -> District:
    """Make the district with every ninth week of the year, which training leaves out."""
    return District(TEST_WEEKS)


class BatterySchedule:
    """The authors' schedule by the hour."""

    def __init__(self, env: Any) -> None:
        from citylearn.agents.rbc import BasicBatteryRBC

        self.agent = BasicBatteryRBC(env.unwrapped.city)

    def act(self, obs: Any) -> Any:
        return np.float32(self.agent.predict([list(obs)])[0])
