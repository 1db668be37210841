"""The test tasks: from packages that the development tasks lack. No default and no portfolio may be chosen by them."""

from __future__ import annotations

import copy
from functools import cache, partial

import gymnasium as gym

from benchmarks.learning.suite.tasks import OPTIMUM, Task, registered

THRESHOLD, ZOO = "the package's reward threshold", "rl-baselines3-zoo's TQC with HER"


@cache
def _build_classic(name: str) -> gym.Env:
    import gym_classics

    gym_classics.register("gymnasium")  # it also selects the base class, so a worker that has the ids needs it too
    return gym.make(f"{name}-v0").unwrapped


def make_classic(name: str) -> gym.Env:
    """A textbook MDP of gym-classics limited to 100 steps. Copies share its tables, which take seconds to build."""
    return gym.wrappers.TimeLimit(copy.copy(_build_classic(name)), 100)


def _classic_task(name: str, reference: float, episodes: int) -> Task:
    return Task(partial(make_classic, name), 50_000, reference, f"{OPTIMUM}, by dynamic programming", episodes)


def _seals_task(name: str, reference: float, episodes: int = 200) -> Task:
    return Task(partial(registered, f"seals:seals/{name}-v0"), 50_000, reference, OPTIMUM, episodes)


def _bullet_task(name: str, reference: float, episodes: int = 5) -> Task:
    make = partial(registered, f"pybullet_envs_gymnasium:{name}BulletEnv-v0")
    return Task(make, 50_000, reference, THRESHOLD, episodes)


TEST = {
    "random-walk": _classic_task("19Walk", 1.0, 100),
    "classic-grid": _classic_task("ClassicGridworld", 1.0, 200),
    "dyna-maze": _classic_task("DynaMaze", 1.0, 100),
    "car-rental": _classic_task("JacksCarRental", 5068.3, 50),
    "sparse-grid": _classic_task("SparseGridworld", 1.0, 100),
    "stochastic-wind": _classic_task("WindyGridworldKingsStochastic", -23.75, 200),
    "branching": _seals_task("Branching", 1.0),
    "largest-sum": _seals_task("LargestSum", 1.0, 2_000),
    "noisy-observations": _seals_task("NoisyObs", 11.0),
    "parabola": _seals_task("Parabola", 0.0),
    "procedural-goal": _seals_task("ProcGoal", -55.0),
    "risky-path": _seals_task("RiskyPath", 3.0),
    "sort": _seals_task("Sort", 8.04, 500),
    "bullet-swingup": _bullet_task("InvertedPendulumSwingup", 800.0),
    "bullet-double-pendulum": _bullet_task("InvertedDoublePendulum", 9100.0),
    "bullet-reacher": _bullet_task("Reacher", 18.0, 40),
    "bullet-hopper": _bullet_task("Hopper", 2500.0),
    "panda-reach": Task(partial(registered, "panda_gym:PandaReach-v3"), 4_000, -1.73, ZOO, 30),
    "parking": Task(partial(registered, "highway_env:parking-v0"), 4_000, -6.76, ZOO, 10),
    "sepsis": Task(partial(registered, "icu_sepsis:Sepsis/ICU-Sepsis-v2"), 50_000, 0.88, OPTIMUM, 3_000),
}
