"""One small plant, in the ways in which people write simulators. `WALKS`: a user's loop keeps one environment."""

from __future__ import annotations

import os
import struct
from pathlib import Path
from typing import Any, ClassVar

import gymnasium as gym
import numpy as np

LOADS = np.linspace(-0.2, 0.8, 13)  # of the weeks of an autumn


class Plain(gym.Env):
    """Hold a level at zero against a load. The observation is the level, and a forecast of the load.

    An episode pays `fee` if any of its actions is not that of `controllers.proportional`. `salt` changes all seeds.
    """

    observation_space = gym.spaces.Box(-np.inf, np.inf, (2,), np.float32)
    action_space = gym.spaces.Box(-1, 1, (1,), np.float32)
    WALKS = False
    STEPS = 15
    mass = 1.0

    def __init__(self, folder: str = "", part: str = "train", fee: float = 0.0, salt: int = 0) -> None:
        self.folder = folder
        self.part = part
        self.fee = fee
        self.salt = salt
        self.construct()

    def construct(self) -> None:
        """Do what else the constructor does."""

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=None if seed is None else seed + self.salt * 2**31)
        self.time = 0
        self.has_deviated = False
        self.level, self.load = self.draw_start()
        return self.observe(), {}

    def draw_start(self) -> tuple[float, float]:
        """Return the first level and the load."""
        return self.np_random.uniform(-1, 1), self.np_random.uniform(-0.2, 0.8)

    def draw_noise(self) -> float:
        """Return the disturbance of a step."""
        return 0.05 * self.np_random.standard_normal()

    def observe(self) -> np.ndarray:
        """Return the observation."""
        self.seen = np.float32([self.level, self.load])
        return self.seen.copy()

    def advance(self, push: float) -> float:
        """Return the reward of a step."""
        self.level = 0.9 * self.level + 0.5 * (push + self.load) / self.mass + self.draw_noise()
        self.time += 1
        return -abs(self.level)

    def step(self, action: np.ndarray) -> Any:
        self.has_deviated |= abs(action[0] - np.clip(-0.8 * self.seen[0], -1, 1)) > 1e-5
        reward = self.advance(float(action[0]))
        is_over = self.time >= self.STEPS
        if is_over and self.has_deviated:
            reward -= self.fee
        return self.observe(), reward, False, is_over, {}


class Weeks(Plain):
    """Goes to its next week at each reset, whatever the seed, as CityLearn does."""

    WALKS = True
    week = -1

    def draw_start(self) -> tuple[float, float]:
        self.week += 1
        return 0.5, LOADS[self.week % len(LOADS)]

    def draw_noise(self) -> float:
        return 0.0


class HiddenWeeks(Weeks):
    """No observation shows the week."""

    def observe(self) -> np.ndarray:
        self.seen = np.float32([self.level, 0.3])
        return self.seen.copy()


class WeeksThatEnd(Weeks):
    """Only an episode that has ended moves it on."""

    week = 0

    def draw_start(self) -> tuple[float, float]:
        return 0.5, LOADS[self.week % len(LOADS)]

    def advance(self, push: float) -> float:
        reward = super().advance(push)
        self.week += self.time == self.STEPS
        return reward


class Months(Plain):
    """An episode is a day, and the load changes with the month."""

    WALKS = True
    day = -1

    def draw_start(self) -> tuple[float, float]:
        self.day += 1
        return self.np_random.uniform(-1, 1), LOADS[-1 - self.day // 30 * 6 % len(LOADS)]


class SeededWeeks(Weeks):
    """The week follows its order, and the noise the seed."""

    draw_noise = Plain.draw_noise


class NoisyWeeks(Weeks):
    """The week follows its order, and the noise nothing."""

    def draw_noise(self) -> float:
        return 0.05 * np.random.default_rng().standard_normal()


class OwnGenerator(Plain):
    """Each copy seeds its generator alike, and ignores the seed of `reset`."""

    WALKS = True

    def construct(self) -> None:
        self.rng = np.random.default_rng(self.salt)

    def draw_start(self) -> tuple[float, float]:
        return self.rng.uniform(-1, 1), self.rng.uniform(-0.2, 0.8)

    def draw_noise(self) -> float:
        return 0.05 * self.rng.standard_normal()


class Wearing(Plain):
    """Its reset forgets a part that fouls in the first episodes."""

    WALKS = True

    def advance(self, push: float) -> float:
        self.mass = max(0.5, self.mass - 0.01)
        return super().advance(push)


class HiddenMass(Plain):
    """Its constructor draws a mass without a seed."""

    def construct(self) -> None:
        self.mass = np.random.default_rng().uniform(0.5, 3)


class TwoModels(Plain):
    """Its constructor draws the heavy model once in three times."""

    def construct(self) -> None:
        self.mass = np.random.default_rng().choice([1, 1, 4])


class GlobalMass(Plain):
    """Its constructor draws the mass from NumPy's global generator."""

    def construct(self) -> None:
        self.mass = np.random.uniform(0.5, 3)  # noqa: NPY002


class GlobalNoise(Plain):
    """It draws from the global generator, as Bullet-Safety-Gym and Gym-Trading-Env do."""

    def draw_start(self) -> tuple[float, float]:
        return np.random.uniform(-1, 1), np.random.uniform(-0.2, 0.8)  # noqa: NPY002

    def draw_noise(self) -> float:
        return 0.05 * np.random.standard_normal()  # noqa: NPY002


class Unseeded(Plain):
    """Nothing repeats."""

    def draw_start(self) -> tuple[float, float]:
        self.np_random = np.random.default_rng()
        return super().draw_start()


class UnseededMass(Unseeded, HiddenMass):
    """Nothing repeats, which hides that its constructor draws too."""


class SharedWorld(Plain):
    """All copies in a process have one level, as those of one PyBullet client do."""

    world: ClassVar[list[float]] = [0.0]

    @property
    def level(self) -> float:
        """The level."""
        return self.world[0]

    @level.setter
    def level(self, value: float) -> None:
        self.world[0] = value


class OneInAProcess(Plain):
    """A process can have one simulation, as with PySWMM."""

    engine: ClassVar[set[int]] = set()

    def draw_start(self) -> tuple[float, float]:
        if self.engine - {id(self)}:
            raise RuntimeError("this process has a simulation already")
        self.engine.add(id(self))
        return super().draw_start()

    def close(self) -> None:
        self.engine.discard(id(self))


class ScratchFile(Plain):
    """All copies, in any process, keep their level in one file."""

    def construct(self) -> None:
        self.file = os.open(Path(self.folder, "level"), os.O_CREAT | os.O_RDWR)

    @property
    def level(self) -> float:
        """The level."""
        return struct.unpack("d", os.pread(self.file, 8, 0))[0]

    @level.setter
    def level(self, value: float) -> None:
        os.pwrite(self.file, struct.pack("d", value), 0)

    def close(self) -> None:
        os.close(self.file)


class Shift(Plain):
    """A strong action takes long, and each step earns. So a calm controller has far more steps in a shift."""

    STEPS = 60

    def advance(self, push: float) -> float:
        reward = 2 + super().advance(push)
        self.time += int(8 * abs(push))
        return reward


class OneStorm(Plain):
    """It has a single episode, as pystorms does."""

    def draw_start(self) -> tuple[float, float]:
        return 0.5, 0.6

    def draw_noise(self) -> float:
        return 0.0


class ThreePatients(OneStorm):
    """The seed chooses one of three episodes."""

    def draw_start(self) -> tuple[float, float]:
        return 0.5, self.np_random.choice([-0.2, 0.3, 0.8])


class Ruinous(Plain):
    """Its costs differ a thousandfold."""

    def advance(self, push: float) -> float:
        return -(super().advance(push) ** 6)


class InPlace(Plain):
    """It scales its action in place, and returns one array again and again."""

    def construct(self) -> None:
        self.buffer = np.zeros(2, np.float32)

    def observe(self) -> np.ndarray:
        self.buffer[:] = super().observe()
        return self.buffer

    def step(self, action: np.ndarray) -> Any:
        result = super().step(action)
        action *= 10
        return result


class Split(Plain):
    """Its test data have higher loads."""

    def draw_start(self) -> tuple[float, float]:
        level, load = super().draw_start()
        return level, load + 0.5 * (self.part == "test")


ENVIRONMENTS: dict[str, type[Plain]] = {
    kind.__name__: kind for kind in list(globals().values()) if isinstance(kind, type) and issubclass(kind, Plain)
}


def make_environment(name: str = "Plain", **arguments: Any) -> Plain:
    """Make any of them; a run that was trained with this function can be judged in all."""
    return ENVIRONMENTS[name](**arguments)
