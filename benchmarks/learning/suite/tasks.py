"""The development tasks of the suite: an environment, a budget, and the return that scores 1.

The defaults and the portfolio are chosen on these; unseen_tasks.py has the test tasks.
"""

from __future__ import annotations

import importlib
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

import gymnasium as gym
import numpy as np

THRESHOLD, OPTIMUM = "Gymnasium's reward threshold", "the optimum"
BOUND = "the upper bound, which no policy reaches"


@dataclass(frozen=True)
class Task:
    """`make` is a factory, so no preset applies. `source` says where the `reference` return is from."""

    make: Callable[[], gym.Env]
    steps: int
    reference: float
    source: str
    episodes: int = 20


class Bsuite(gym.Env):
    """An environment of bsuite, which takes its seed when it is constructed."""

    def __init__(self, module: str, name: str, **arguments: Any) -> None:
        self.build = partial(getattr(importlib.import_module(f"bsuite.environments.{module}"), name), **arguments)
        self.inner, self.seeded = self.build(), module not in ("discounting_chain", "bandit")
        size = int(np.prod(self.inner.observation_spec().shape))
        self.observation_space = gym.spaces.Box(-np.inf, np.inf, (size,), np.float32)
        self.action_space = gym.spaces.Discrete(self.inner.action_spec().num_values)

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        if seed is not None and self.seeded:
            self.inner = self.build(seed=seed % 2**32)
        return np.float32(self.inner.reset().observation).ravel(), {}

    def step(self, action: int) -> Any:
        step = self.inner.step(int(action))
        return np.float32(step.observation).ravel(), float(step.reward), step.last(), False, {}


def registered(name: str, **arguments: Any) -> gym.Env:
    """A registered environment."""
    return gym.make(name, **arguments)


def control(domain: str, task: str) -> gym.Env:
    """A task of dm_control."""
    from dm_control import suite
    from shimmy.dm_control_compatibility import DmControlCompatibilityV0

    return DmControlCompatibilityV0(suite.load(domain, task))


def minatar(game: str) -> gym.Env:
    """A game of MinAtar."""
    from minatar.gym import BaseEnv

    return BaseEnv(game, use_minimal_action_set=True)


def minigrid(name: str) -> gym.Env:
    """A task of MiniGrid, without the text of its mission."""
    from minigrid.wrappers import ImgObsWrapper

    return ImgObsWrapper(gym.make(f"MiniGrid-{name}-v0"))


def summed(name: str) -> gym.Env:
    """A task of MO-Gymnasium, whose reward is the sum of its objectives."""
    import mo_gymnasium

    return gym.wrappers.TransformReward(mo_gymnasium.make(name), lambda rewards: float(np.sum(rewards)))


def motor() -> gym.Env:
    """Current control of a permanent-magnet motor. An episode ends early when the current passes its limit."""
    import gym_electric_motor as gem

    return gym.wrappers.TimeLimit(gem.make("Cont-CC-PMSM-v0", visualization=()), 1000)


def _gym(name: str, steps: int, reference: float, source: str = THRESHOLD, episodes: int = 20, **more: Any) -> Task:
    return Task(partial(registered, name, **more), steps, reference, source, episodes)


def _popgym(name: str, steps: int) -> Task:
    return _gym(f"popgym:popgym-{name}-v0", steps, 1.0, OPTIMUM)


def _control(domain: str, task: str, steps: int) -> Task:
    return Task(partial(control, domain, task), steps, 1000.0, BOUND, 10)


def _bsuite(module: str, name: str, steps: int, reference: float, **arguments: Any) -> Task:
    return Task(partial(Bsuite, module, name, **arguments), steps, reference, OPTIMUM, 100)


DEVELOPMENT = {
    "motor": Task(motor, 100_000, -9.4, "the package's PI controller", 10),
    "inventory": _gym("or_gymnasium:InvManagement-v1", 100_000, 370.7, "base-stock levels 90, 190, 390"),
    "flappy": _gym(
        "flappy_bird_gymnasium:FlappyBird-v0", 200_000, 190.8, "Stable-Baselines3's PPO, one seed", 10, use_lidar=False
    ),
    "repeat-previous": _popgym("RepeatPreviousEasy", 200_000),
    "breakout": Task(partial(minatar, "breakout"), 300_000, 13.2, "Slipstream 0.3"),
    "walker": _gym("BipedalWalker-v3", 300_000, 297.7, "rl-baselines3-zoo's SAC after 500,000 steps", 10),
    "mountain-car": _gym("MountainCar-v0", 120_000, -100.8, "rl-baselines3-zoo's DQN"),
    "mountain-car-continuous": _gym("MountainCarContinuous-v0", 100_000, 90.0, episodes=10),
    "acrobot": _gym("Acrobot-v1", 100_000, -100.0),
    "pendulum": _gym("Pendulum-v1", 100_000, -174.5, "Slipstream's preset"),
    "lander": _gym("LunarLander-v3", 200_000, 200.0),
    "taxi": _gym("Taxi-v4", 200_000, 8.0, episodes=100),
    "frozen-lake": _gym("FrozenLake-v1", 100_000, 0.7, episodes=200),
    "double-pendulum": _gym("InvertedDoublePendulum-v5", 200_000, 9100.0, episodes=10),
    "reacher": _gym("Reacher-v5", 100_000, -3.75),
    "dmc-swingup": _control("cartpole", "swingup", 100_000),
    "dmc-cup": _control("ball_in_cup", "catch", 100_000),
    "position-only": _popgym("PositionOnlyCartPoleEasy", 100_000),
    "bsuite-catch": _bsuite("catch", "Catch", 50_000, 1.0),
    "bsuite-umbrella": _bsuite("umbrella_chain", "UmbrellaChain", 100_000, 1.0, chain_length=10, n_distractor=20),
    "bsuite-discounting": _bsuite("discounting_chain", "DiscountingChain", 100_000, 1.1, mapping_seed=3),
    "bsuite-memory": _bsuite("memory_chain", "MemoryChain", 50_000, 1.0, memory_length=6),
    "cliff": _gym("CliffWalking-v1", 100_000, -13.0, OPTIMUM, max_episode_steps=200),
    "frozen-lake-8x8": _gym("FrozenLake8x8-v1", 200_000, 0.85, episodes=200),
    "lander-continuous": _gym("LunarLanderContinuous-v3", 200_000, 200.0),
    "inverted-pendulum": _gym("InvertedPendulum-v5", 50_000, 950.0, episodes=10),
    "swimmer": _gym("Swimmer-v5", 150_000, 360.0, episodes=5),
    "dmc-balance": _control("cartpole", "balance", 100_000),
    "dmc-point-mass": _control("point_mass", "easy", 100_000),
    "repeat-first": _popgym("RepeatFirstEasy", 100_000),
    "velocity-only": _popgym("VelocityOnlyCartpoleEasy", 100_000),
    "bsuite-cartpole": _bsuite("cartpole", "Cartpole", 100_000, 1000.0),
    "bsuite-deep-sea": _bsuite("deep_sea", "DeepSea", 100_000, 0.99, size=10, mapping_seed=42),
    "blackjack": _gym("Blackjack-v1", 50_000, -0.043, OPTIMUM, 10_000),
    "lander-wind": _gym("LunarLander-v3", 200_000, 200.0, enable_wind=True),
    "firm-lake": _gym("FrozenLake8x8-v1", 50_000, 1.0, OPTIMUM, is_slippery=False),
    "dmc-reacher": _control("reacher", "easy", 100_000),
    "dmc-pendulum": _control("pendulum", "swingup", 100_000),
    "dmc-balance-sparse": _control("cartpole", "balance_sparse", 100_000),
    "noisy-position": _popgym("NoisyPositionOnlyCartPoleEasy", 100_000),
    "position-pendulum": _gym("popgym:popgym-PositionOnlyPendulumEasy-v0", 100_000, 1.0, BOUND),
    "count-recall": _popgym("CountRecallEasy", 100_000),
    "higher-lower": _gym("popgym:popgym-HigherLowerEasy-v0", 50_000, 0.5, "guessing towards the middle rank", 100),
    "bsuite-bandit": _bsuite("bandit", "SimpleBandit", 10_000, 1.0, mapping_seed=7),
    "bsuite-mountain-car": _bsuite("mountain_car", "MountainCar", 100_000, -100.0),
    "bsuite-large-catch": _bsuite("catch", "Catch", 100_000, 1.0, rows=16, columns=11),
    "bsuite-memory-bits": _bsuite("memory_chain", "MemoryChain", 50_000, 1.0, memory_length=2, num_bits=5),
    "lava-gap": Task(partial(minigrid, "LavaGapS5"), 40_000, 1.0, BOUND),
    "moving-obstacles": Task(partial(minigrid, "Dynamic-Obstacles-5x5"), 40_000, 1.0, BOUND),
    "cartpole-failure": _gym("CartPole-v1", 50_000, 0.0, OPTIMUM, sutton_barto_reward=True),
    "rainy-taxi": _gym("Taxi-v4", 150_000, 3.95, OPTIMUM, 100, is_rainy=True),
    "slippery-cliff": _gym("CliffWalkingSlippery-v1", 100_000, -64.7, OPTIMUM, 100, max_episode_steps=200),
    "door-key": Task(partial(minigrid, "DoorKey-5x5"), 40_000, 1.0, BOUND),
    "lava-field": Task(partial(minigrid, "DistShift1"), 40_000, 1.0, BOUND),
    "finger-spin": Task(partial(control, "finger", "spin"), 100_000, 811.0, "SAC in Laskin et al. 2020", 10),
    "fetch-reach": _gym("gymnasium_robotics:FetchReachDense-v4", 10_000, 0.0, BOUND),
    "noisy-pendulum": _gym("popgym:popgym-NoisyPositionOnlyPendulumEasy-v0", 100_000, 1.0, BOUND),
    "treasure": Task(partial(summed, "deep-sea-treasure-v0"), 30_000, 7.1, OPTIMUM),
    "fruit-tree": Task(partial(summed, "fruit-tree-v0"), 30_000, 23.73, OPTIMUM),
    "four-room": Task(partial(summed, "four-room-v0"), 100_000, 15.0, OPTIMUM),
    "resources": Task(partial(summed, "resource-gathering-v0"), 50_000, 2.0, OPTIMUM, 100),
}
