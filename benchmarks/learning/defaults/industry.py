"""Six more environments of the kind in workaday.py: raw units, no preset, and a `reference(obs)` rule each.

Importing this file registers them as `Industry/NAME-v0`.
"""

import gymnasium as gym
import numpy as np
from gymnasium import spaces


class Battery(gym.Env):
    """Buy and sell up to 250 kW at hourly prices with a battery of 1 MWh. Energy is in Wh; rewards are euros."""

    observation_space = spaces.Box(-np.inf, np.inf, (3,), np.float64)
    action_space = spaces.Box(-250_000, 250_000, (1,), np.float32)

    def reset(self, *, seed=None, options=None):
        super().reset(seed=seed)
        self.t, self.charge = 0, self.np_random.uniform(0, 3e5)
        return self._obs(), {}

    def _obs(self):
        self.price = 90 - 50 * np.cos((self.t - 4) / 12 * np.pi) + self.np_random.normal(0, 8)
        return np.array([self.charge, self.price, self.t % 24])

    def step(self, action):
        bought = float(np.clip(action[0], -self.charge, 1e6 - self.charge))
        self.charge += bought
        reward = -self.price * (bought if bought > 0 else 0.9 * bought) / 1e6
        self.t += 1
        return self._obs(), reward, False, self.t >= 72, {}

    def reference(self, obs):
        return np.float32([250_000 if obs[1] < 55 else -250_000 if obs[1] > 125 else 0])


class Cruise(gym.Env):
    """Follow a car at 40 m with a force of -6,000 to 3,000 N. A crash or a gap of 150 m ends the episode."""

    observation_space = spaces.Box(-np.inf, np.inf, (3,), np.float32)
    action_space = spaces.Box(-6000, 3000, (1,), np.float32)

    def reset(self, *, seed=None, options=None):
        super().reset(seed=seed)
        self.t, self.gap, (self.speed, self.lead) = 0, self.np_random.uniform(25, 60), self.np_random.uniform(22, 28, 2)
        return self._obs(), {}

    def _obs(self):
        return np.array([self.gap, 3.6 * self.speed, 3.6 * self.lead], np.float32)

    def step(self, action):
        self.speed = max(0.0, self.speed + 0.25 * (float(action[0]) - 0.5 * self.speed**2) / 1400)
        self.lead = float(np.clip(self.lead + self.np_random.normal(0, 0.25), 15, 33))
        self.gap += 0.25 * (self.lead - self.speed)
        self.t += 1
        return self._obs(), 1 / (1 + abs(self.gap - 40) / 5), not 0 < self.gap < 150, self.t >= 200, {}

    def reference(self, obs):
        return np.clip([310 + 400 * (obs[0] - 40) + 400 * (obs[2] - obs[1])], -6000, 3000).astype(np.float32)


class Pricing(gym.Env):
    """Sell 60 seats in 30 days at one of eight prices; demand differs between flights. Rewards are cents."""

    PRICES = np.arange(60, 220, 20)
    observation_space = spaces.Dict(
        seats=spaces.Box(0, 60, (1,), np.int32),
        days=spaces.Box(0, 30, (1,), np.int32),
        searches=spaces.Box(0, 1e5, (1,), np.float32),
    )
    action_space = spaces.Discrete(8)

    def reset(self, *, seed=None, options=None):
        super().reset(seed=seed)
        self.seats, self.days, self.searches = 60, 30, self.np_random.uniform(4000, 30_000)
        return self._obs(), {}

    def _obs(self):
        return {"seats": np.int32([self.seats]), "days": np.int32([self.days]), "searches": np.float32([self.searches])}

    def step(self, action):
        price = self.PRICES[action]
        sold = min(self.seats, int(self.np_random.poisson(self.searches / 1000 * np.exp(-price / 60))))
        self.seats, self.days = self.seats - sold, self.days - 1
        return self._obs(), 100 * int(price) * sold, not self.seats or not self.days, False, {}

    def reference(self, obs):
        price = 60 * np.log(obs["searches"][0] / 1000 * obs["days"][0] / obs["seats"][0])
        return int(np.abs(self.PRICES - price).argmin())


class Maintenance(gym.Env):
    """Service any of three machines before it fails. Vibration is in metres, about 1e-4; rewards are minus dollars."""

    observation_space = spaces.Box(0, 1, (3,), np.float32)
    action_space = spaces.MultiBinary(3)

    def reset(self, *, seed=None, options=None):
        super().reset(seed=seed)
        self.t, self.wear = 0, self.np_random.uniform(0, 0.6, 3)
        return self._obs(), {}

    def _obs(self):
        return np.float32(1e-4 + 2e-4 * self.wear)

    def step(self, action):
        self.wear = np.where(action, 0, self.wear) + self.np_random.gamma(2, [0.02, 0.04, 0.06])
        failed = self.wear > 1
        self.wear[failed] = 0
        self.t += 1
        return self._obs(), -2000.0 * np.sum(action) - 15_000.0 * failed.sum(), False, self.t >= 150, {}

    def reference(self, obs):
        return np.int8((obs - 1e-4) / 2e-4 > [0.85, 0.75, 0.65])


class Reactor(gym.Env):
    """Hold a reactor's pressure, in pascals, by a coolant flow of 0.001 to 0.02 m³/s that acts with a lag."""

    observation_space = spaces.Box(-np.inf, np.inf, (4,), np.float64)
    action_space = spaces.Box(0.001, 0.02, (1,), np.float64)

    def reset(self, *, seed=None, options=None):
        super().reset(seed=seed)
        self.t, self.flow, self.feed = 0, 0.01, self.np_random.uniform(0.6, 1.4)
        self.pressure, self.setpoint = self.np_random.uniform(4.9e5, 5.1e5, 2)
        return self._obs(), {}

    def _obs(self):
        return np.array([self.pressure, self.setpoint, self.flow, self.feed])

    def step(self, action):
        self.flow += 0.3 * (float(action[0]) - self.flow)
        self.pressure += 1500 * (self.feed - 100 * self.flow) - 0.01 * (self.pressure - 5e5)
        self.feed = float(np.clip(self.feed + self.np_random.normal(0, 0.02), 0.5, 1.5))
        self.t += 1
        return self._obs(), -abs(self.pressure - self.setpoint), False, self.t >= 300, {}

    def reference(self, obs):
        return np.clip([obs[3] / 100 + 2e-6 * (obs[0] - obs[1])], 0.001, 0.02)


class Greenhouse(gym.Env):
    """Set irrigation (4 levels) and vents (3 levels) for the weather. The reward is growth in kilograms, about 1e-3."""

    observation_space = spaces.Tuple((spaces.Box(0, 100, (2,), np.float32), spaces.Discrete(3)))
    action_space = spaces.MultiDiscrete([4, 3])

    def reset(self, *, seed=None, options=None):
        super().reset(seed=seed)
        self.t, self.soil, self.air, self.sun = 0, self.np_random.uniform(20, 60), self.np_random.uniform(15, 30), 1
        return self._obs(), {}

    def _obs(self):
        return np.float32([self.soil, self.air]), self.sun

    def step(self, action):
        self.soil = float(np.clip(self.soil + 4 * action[0] - 2 - 2 * self.sun, 0, 100))
        self.air += 0.3 * (22 + 6 * self.sun - 5 * action[1] - self.air)
        growth = 1e-3 * np.exp(-(((self.soil - 45) / 15) ** 2) - ((self.air - 23) / 4) ** 2)
        self.sun = int(self.np_random.integers(3)) if self.np_random.random() < 0.2 else self.sun
        self.t += 1
        return self._obs(), growth - 2e-5 * action[0], self.t >= 90, False, {}

    def reference(self, obs):
        (soil, air), sun = obs
        water, vents = (47 + 2 * sun - soil) / 4, (22 + 6 * sun - air - (23 - air) / 0.3) / 5
        return np.clip(np.rint([water, vents]), 0, [3, 2]).astype(np.int64)


ALL = [Battery, Cruise, Pricing, Maintenance, Reactor, Greenhouse]
for kind in ALL:
    gym.register(f"Industry/{kind.__name__}-v0", entry_point=f"{__name__}:{kind.__name__}")
