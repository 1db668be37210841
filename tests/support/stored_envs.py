"""Environments that stored runs name. Every release imports this module, so it imports nothing of Slipstream."""

import gymnasium as gym
import numpy as np
from gymnasium import spaces

# YAML 1.1 and 1.2 read these differently, unless they are in quotes.
TEXTS = ["1e-3", "1E3", "09", "010", "0o7", "0x1F", "NO", "on", "y", "n", "17:30", "1_000", "2024-03-01", "~", "="]
NUMBERS = [1e-7, 1e16, 1.5e-7, float("inf"), -float("inf"), 1000, 0.5]
ARGUMENTS = {"texts": TEXTS, "numbers": NUMBERS, "keys": dict.fromkeys(TEXTS, 1), "rate": "1e-3", "step": 1e-7}


class Noise(gym.Env):
    """Ten random observations; the reward is the action."""

    def __init__(self, observation_space: spaces.Space):
        self.observation_space = observation_space
        self.action_space = spaces.Box(-1, 1, (2,), np.float32)

    def reset(self, *, seed=None, options=None):
        super().reset(seed=seed)
        self.observation_space.seed(int(self.np_random.integers(2**31)))
        self.time = 0
        return self.observation_space.sample(), {}

    def step(self, action):
        self.time += 1
        return self.observation_space.sample(), float(action[0]), self.time == 10, False, {}


class Trend(gym.Env):
    """A price moves by a hundredth, and the action is paid for naming its last move."""

    observation_space = spaces.Box(0, np.inf, (1,), np.float32)
    action_space = spaces.Discrete(2)

    def reset(self, *, seed=None, options=None):
        super().reset(seed=seed)
        self.price = self.np_random.uniform(1, 100, 1).astype(np.float32)
        self.time = self.move = 0
        return self.price, {}

    def step(self, action):
        reward = float(action == self.move)
        self.time += 1
        self.move = int(self.np_random.integers(2))
        self.price = self.price * np.float32((0.99, 1.01)[self.move])
        return self.price, reward, False, self.time == 10, {}


def expect_a_fall(obs: np.ndarray) -> int:
    return 0


class Market(gym.Env):
    """The name of a data file sets the price, which is paid for each unit of power."""

    observation_space = spaces.Box(0, 100, (2,), np.float32)
    action_space = spaces.Box(0, 1, (1,), np.float32)

    def reset(self, *, seed=None, options=None):
        super().reset(seed=seed)
        self.price = int((options or {}).get("file", "1.csv").removesuffix(".csv"))
        self.time = 0
        return np.float32([0, self.price]), {}

    def step(self, action):
        self.time += 1
        power = float(action[0])
        return np.float32([self.time, self.price]), power * self.price, False, self.time == 10, {"power": power}


def make_small_image() -> Noise:
    return Noise(spaces.Box(0, 255, (7, 7, 3), np.uint8))


def make_image_in_dict() -> Noise:
    image = spaces.Box(0, 255, (7, 7, 3), np.uint8)
    return Noise(spaces.Dict(image=image, speed=spaces.Box(-1, 1, (2,), np.float32), gear=spaces.Discrete(3)))


def make_with_arguments(**arguments: object) -> Noise:
    """Refuse other arguments than `ARGUMENTS`, also those that differ only in their types."""
    if describe(arguments) != describe(ARGUMENTS):
        raise ValueError(f"the arguments have changed to {arguments}")
    return Noise(spaces.Box(-1, 1, (2,), np.float32))


def describe(value: object) -> object:
    """Make a value comparable with its types, as 1000 equals 1000.0 and 1 equals True."""
    if isinstance(value, dict):
        return {repr(key): describe(entry) for key, entry in value.items()}
    if isinstance(value, list | tuple):
        return [describe(entry) for entry in value]
    return repr(value)


gym.register("SmallImage-v0", make_small_image)
gym.register("ImageInDict-v0", make_image_in_dict)
gym.register("Arguments-v0", make_with_arguments)
