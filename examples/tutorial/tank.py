"""The water tank of README and the tutorial, with a tuned PI controller and the optimal one."""

import gymnasium as gym
import numpy as np


class Tank(gym.Env):
    """Keep water at 55 °C with a heater of up to 10 kW, while the demand changes."""

    observation_space = gym.spaces.Dict(temperature=gym.spaces.Box(0, 200), demand=gym.spaces.Box(0, 1))
    action_space = gym.spaces.Box(0, 10)

    def reset(self, *, seed=None, options=None):
        super().reset(seed=seed)
        self.temperature, self.demand, self.time = self.np_random.uniform(40, 60), 0.5, 0
        return self.observe(), {}

    def step(self, action):
        self.temperature += 0.5 * float(action[0]) - (0.03 + 0.07 * self.demand) * (self.temperature - 15)
        self.demand = self.np_random.random() if self.time % 20 == 19 else self.demand
        self.time += 1
        info = {"temperature": self.temperature}
        return self.observe(), -abs(self.temperature - 55), False, self.time == 100, info

    def observe(self):
        return {"temperature": np.float32([self.temperature]), "demand": np.float32([self.demand])}


class PI:
    def __init__(self, kp=2.0, ki=2.0):
        self.kp, self.ki, self.integral = kp, ki, 5.0

    def __call__(self, obs):
        error = 55 - obs["temperature"]
        self.integral = np.clip(self.integral + self.ki * error, 0, 10)
        return np.clip(self.integral + self.kp * error, 0, 10)


def optimum(obs):
    loss = (0.03 + 0.07 * obs["demand"]) * (obs["temperature"] - 15)
    return np.clip(2 * (55 - obs["temperature"] + loss), 0, 10)
