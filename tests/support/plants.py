"""Small environments with known returns, and controllers for them."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
from gymnasium import spaces


class Match(gym.Env):
    """Name the sign of a random number ten times. Random play returns 5, and `name_sign` 10."""

    observation_space, action_space = spaces.Box(-1, 1, (2,), np.float32), spaces.Discrete(2)

    def __init__(self, length: int = 10, wait: float = 0.0) -> None:
        self.length, self.wait = length, wait

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        self.time = 0
        return self.observe(), {}

    def observe(self) -> np.ndarray:
        self.obs = self.np_random.uniform(-1, 1, 2).astype(np.float32)
        return self.obs

    def pay(self, action: Any) -> float:
        return float(action == name_sign(self.obs))

    def step(self, action: Any) -> Any:
        assert self.action_space.contains(action), action
        if self.wait:
            time.sleep(self.wait)
        reward, self.time = self.pay(action), self.time + 1
        return self.observe(), reward, False, self.time == self.length, {"time": self.time, "note": "=1+1"}


def name_sign(obs: np.ndarray) -> int:
    return int(obs[0] > 0)


class Valve(Match):
    """The same with a continuous action in its own units."""

    action_space = spaces.Box(0, 100, (1,), np.float32)

    def pay(self, action: Any) -> float:
        return 1 - abs(float(action[0]) - open_valve(self.obs)) / 50


def open_valve(obs: np.ndarray) -> float:
    return 50 + 40 * float(obs[1])


class Panel(Match):
    """The same with every kind of action at once."""

    action_space = spaces.Dict(
        mode=spaces.Discrete(2, start=3), switches=spaces.MultiBinary(2), valve=Valve.action_space
    )

    def pay(self, action: Any) -> float:
        wanted = operate_panel(self.obs)
        right = action["mode"] == wanted["mode"] and (action["switches"] == wanted["switches"]).all()
        return float(right) * Valve.pay(self, action["valve"])


def operate_panel(obs: np.ndarray) -> dict[str, Any]:
    return {"mode": 3 + name_sign(obs), "switches": obs < 0, "valve": open_valve(obs)}


class Masked(Match):
    """The first allowed action pays."""

    action_space = spaces.Discrete(3)

    def action_masks(self) -> np.ndarray:
        return np.append(self.obs > 0, True)

    def pay(self, action: Any) -> float:
        assert self.action_masks()[action]
        return float(action == self.action_masks().argmax())


def take_first_allowed(obs: np.ndarray, action_mask: np.ndarray) -> int:
    return int(action_mask.argmax())


class Idle(Match):
    """The action 0 is always right."""

    def pay(self, action: Any) -> float:
        return float(action == 0)


class Alternate(Match):
    """A change of action pays, and the observation is constant: deterministic actions return 0, samples 4.5."""

    def observe(self) -> np.ndarray:
        return np.zeros(2, np.float32)

    def pay(self, action: Any) -> float:
        changed, self.last = self.time > 0 and action != self.last, action
        return float(changed)


class Logged(Match):
    """Appends a byte for each step to a file named by its index."""

    def __init__(self, folder: str, env_index: int = 0, wait: float = 0.0) -> None:
        super().__init__(wait=wait)
        self.file = Path(folder) / f"steps-{env_index}"

    def step(self, action: Any) -> Any:
        with self.file.open("ab") as file:
            file.write(b".")
        return super().step(action)


class Room(gym.Env):
    """Hold a temperature against a heat loss that is not observed; that takes a controller with an integral."""

    observation_space = spaces.Box(-100, 100, (1,), np.float32)
    action_space = spaces.Box(0, 10, (1,), np.float32)

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        self.error = self.time = 0
        self.loss = self.np_random.uniform(1, 9)
        return np.zeros(1, np.float32), {}

    def step(self, action: Any) -> Any:
        self.error = 0.95 * self.error + 0.5 * (self.loss - float(action[0]))
        self.time += 1
        return np.float32([self.error]), -abs(self.error), False, self.time == 20, {"power": float(action[0])}


class PI:
    def __init__(self, kp: float = 1.2, ki: float = 0.3) -> None:
        self.kp = kp
        self.ki = ki
        self.reset()

    def reset(self) -> None:
        self.integral = 5.0

    def step(self, obs: np.ndarray) -> np.ndarray:
        self.integral = float(np.clip(self.integral + self.ki * obs[0], 0, 10))
        return np.clip(self.integral + self.kp * obs, 0, 10)

    __call__ = step


class Brittle(Match):
    """The action 1 pays. In a fraction of the episodes, its eighth use raises."""

    def __init__(self, fraction: float = 0.3) -> None:
        super().__init__()
        self.fraction = fraction

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        result = super().reset(seed=seed)
        self.uses = 0
        self.is_bad = self.np_random.random() < self.fraction
        return result

    def pay(self, action: Any) -> float:
        self.uses += action
        if self.is_bad and self.uses == 8:
            raise FloatingPointError("the solver has diverged")
        return float(action)


class Calendar(Match):
    """Each reset moves on to the next of `days` days, whatever its seed. Later days pay more."""

    def __init__(self, days: int = 365) -> None:
        super().__init__()
        self.days = days
        self.day = -1

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        self.day = (self.day + 1) % self.days
        return super().reset(seed=self.day)

    def pay(self, action: Any) -> float:
        return super().pay(action) * (1 + self.day / 10)


class Unseeded(Match):
    """Its episodes begin alike, and then depend on the system's entropy."""

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset()
        self.np_random = np.random.default_rng()
        self.obs = np.zeros(2, np.float32)
        return self.obs, {}


class Weather(Match):
    """The return depends a little on the actions, and much on the weather."""

    def __init__(self, deviation: float = 10.0) -> None:
        super().__init__()
        self.deviation = deviation

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        result = super().reset(seed=seed)
        self.weather = self.np_random.normal(0, self.deviation)
        return result

    def pay(self, action: Any) -> float:
        return super().pay(action) + self.weather
