"""Small environments as users write them, for the tests of naming, handing over and checking one."""

from __future__ import annotations

import fcntl
import threading
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
from gymnasium import spaces


class Corridor(gym.Env):
    """Ten steps; each is rewarded with `prize`, and with 1 more for the action `level`."""

    metadata = {"render_modes": ["rgb_array"], "render_fps": 10}  # noqa: RUF012
    observation_space = spaces.Box(0, 10, (1,), np.float32)
    action_space = spaces.Discrete(2)

    def __init__(self, prize: Any = 1.0, level: int | None = None, render_mode: str | None = None) -> None:
        self.prize, self.level, self.render_mode = prize, level, render_mode

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        self.t = 0
        return np.zeros(1, np.float32), {}

    def step(self, action: Any) -> Any:
        self.t += 1
        prize = self.prize() if callable(self.prize) else float(np.sum(self.prize))
        return np.float32([self.t]), prize + (action == self.level), self.t >= 10, False, {}

    def render(self) -> Any:
        return np.full((16, 16, 3), self.t / 10)


class Corridors(gym.vector.VectorEnv):
    """`Corridor` in vectorized form: a checkpoint has all its attributes, the prize among them."""

    metadata = {"autoreset_mode": gym.vector.AutoresetMode.SAME_STEP}  # noqa: RUF012
    single_observation_space, single_action_space = Corridor.observation_space, Corridor.action_space

    def __init__(self, num_envs: int, prize: float = 1.0) -> None:
        self.num_envs, self.prize, self.t = num_envs, prize, 0

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        self.t = 0
        return np.zeros((self.num_envs, 1), np.float32), {}

    def step(self, action: Any) -> Any:
        self.t = (self.t + 1) % 10
        obs, ended = np.full((self.num_envs, 1), self.t, np.float32), np.full(self.num_envs, self.t == 0)
        info = {"final_obs": obs + 10, "_final_obs": ended} if self.t == 0 else {}
        return obs, np.full(self.num_envs, self.prize), ended, np.zeros(self.num_envs, bool), info


class Locked(Corridor):
    """It cannot be pickled, and counts how often it is closed."""

    def __init__(self) -> None:
        super().__init__()
        self.lock, self.closed = threading.Lock(), 0

    def close(self) -> None:
        self.closed += 1


class Reach(gym.Env):
    """A point is to come near another; each step costs what `info` says."""

    action_space = spaces.Box(-1, 1, (2,), np.float32)
    observation_space = spaces.Dict(observation=action_space, achieved_goal=action_space, desired_goal=action_space)

    def see(self) -> Any:
        return {"observation": self.at.copy(), "achieved_goal": self.at.copy(), "desired_goal": self.goal.copy()}

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        (self.at, self.goal), self.t = self.np_random.uniform(-1, 1, (2, 2)).astype(np.float32), 0
        return self.see(), {}

    def step(self, action: Any) -> Any:
        self.at, self.t = np.clip(self.at + 0.2 * action, -1, 1).astype(np.float32), self.t + 1
        info = {"effort": float(action @ action)}
        return self.see(), float(self.compute_reward(self.at, self.goal, info)), False, self.t >= 10, info

    def compute_reward(self, achieved: Any, desired: Any, info: Any) -> Any:
        return -np.linalg.norm(achieved - desired) - info["effort"]  # of a batch: the right shape, and wrong


class Device(gym.Wrapper):
    """Holds the lock of the file `folder/ENV_INDEX` while it is open; a second one with that index leaves `twice`."""

    def __init__(self, folder: Path, goals: bool = False, env_index: int = 0) -> None:
        self.line = (folder / str(env_index)).open("w")
        try:
            fcntl.flock(self.line, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            (folder / "twice").touch()
            raise
        super().__init__(Reach() if goals else Corridor())

    def close(self) -> None:
        self.line.close()


class Robot(Device):
    """There is one, whatever the index."""

    def __init__(self, folder: Path, goals: bool = False) -> None:
        super().__init__(folder, goals)


class Target(gym.Env):
    """Repeat the first observation as an action. Observations, rewards and actions have any units."""

    def __init__(self, discrete: bool, scale: Any = 1.0, shift: Any = 0.0, reward: float = 1.0, bounds: Any = (-1, 1)):
        self.scale, self.shift, self.reward, self.bounds = np.asarray(scale), np.asarray(shift), reward, bounds
        self.observation_space = spaces.Box(-np.inf, np.inf, (3,), np.float64)
        self.action_space = spaces.Discrete(3) if discrete else spaces.Box(*bounds, (1,), np.float64)

    def see(self) -> Any:
        self.state = np.append(self.np_random.uniform(-1, 1, 2), 1.0)  # one feature matters, one is constant
        return self.state * self.scale + self.shift

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        self.t = 0
        return self.see(), {}

    def step(self, action: Any) -> Any:
        low, high = self.bounds
        chosen = (action - 1) * 2 / 3 if np.ndim(action) == 0 else 2 * (action[0] - low) / (high - low) - 1
        reward, self.t = self.reward * (0.7 - abs(chosen - self.state[0])), self.t + 1
        return self.see(), reward, self.t >= 5, False, {}


gym.register("Own/Corridor-v0", entry_point=f"{__name__}:Corridor")
gym.register("Own/Corridors-v0", entry_point=f"{__name__}:Corridor", vector_entry_point=f"{__name__}:Corridors")
