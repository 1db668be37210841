"""Three environments that were written after the defaults were chosen; each has a `reference` rule."""

import gymnasium as gym
import numpy as np
from gymnasium import spaces


class Dock(gym.Env):
    """Bring a ferry to rest at the pier with a thrust of up to 200 kN. Positions are UTM eastings in metres."""

    PIER = 6_512_340.0
    observation_space = spaces.Box(-np.inf, np.inf, (2,), np.float64)
    action_space = spaces.Box(-2e5, 2e5, (1,), np.float32)

    def reset(self, *, seed=None, options=None):
        super().reset(seed=seed)
        self.t, self.x, self.speed = 0, self.PIER + self.np_random.uniform(-20, 20), self.np_random.uniform(-1, 1)
        return np.array([self.x, self.speed]), {}

    def step(self, action):
        self.speed += float(action[0]) / 1e6 - 0.05 * self.speed
        self.x, self.t = self.x + self.speed, self.t + 1
        return np.array([self.x, self.speed]), -abs(self.x - self.PIER), False, self.t >= 80, {}

    def reference(self, obs):
        return np.clip([5e4 * (self.PIER - obs[0]) - 3.5e5 * obs[1]], -2e5, 2e5).astype(np.float32)


class Autoscaler(gym.Env):
    """Stop a server, start one, or do neither, as the load drifts. Rewards are minus dollars."""

    observation_space = spaces.Dict(load=spaces.Box(0, 2e4, (1,), np.float32), servers=spaces.Discrete(12, start=1))
    action_space = spaces.Discrete(3, start=-1)

    def reset(self, *, seed=None, options=None):
        super().reset(seed=seed)
        self.t, self.load, self.servers = 0, self.np_random.uniform(1000, 10_000), int(self.np_random.integers(1, 13))
        return {"load": np.float32([self.load]), "servers": self.servers}, {}

    def step(self, action):
        self.servers = int(np.clip(self.servers + action, 1, 12))
        self.load, self.t = float(np.clip(self.load + self.np_random.normal(0, 400), 500, 11_500)), self.t + 1
        reward = -0.02 * self.servers - 1e-4 * max(0, self.load - 1000 * self.servers)
        return {"load": np.float32([self.load]), "servers": self.servers}, reward, False, self.t >= 144, {}

    def reference(self, obs):
        return int(np.sign(np.rint(obs["load"][0] / 1000 + 0.4) - obs["servers"]))


class Cooling(gym.Env):
    """Cool a server room: a fan speed in rpm, and a chiller that is on or off. The reward is in joules."""

    observation_space = spaces.Box(-np.inf, np.inf, (2,), np.float32)
    action_space = spaces.Dict(chiller=spaces.Discrete(2), fan=spaces.Box(0, 6000, (1,), np.float32))

    def reset(self, *, seed=None, options=None):
        super().reset(seed=seed)
        self.t, self.air, self.heat = 0, self.np_random.uniform(18, 32), self.np_random.uniform(2e3, 1.6e4)
        return np.float32([self.air, self.heat]), {}

    def step(self, action):
        fan, chiller = float(action["fan"][0]), action["chiller"]
        self.air, self.t = (
            self.air + (self.heat - 1.5 * fan - 9000 * chiller) / 1e4 - 0.02 * (self.air - 24),
            self.t + 1,
        )
        reward = -60 * (0.1 * fan + 2500 * chiller) - 2e5 * abs(self.air - 24)
        return np.float32([self.air, self.heat]), reward, False, self.t >= 50, {}

    def reference(self, obs):
        needed = obs[1] + 1e4 * (obs[0] - 24)
        chiller = int(needed > 10_000)
        return {"chiller": chiller, "fan": np.clip([(needed - 9000 * chiller) / 1.5], 0, 6000).astype(np.float32)}


ALL = [Dock, Autoscaler, Cooling]
