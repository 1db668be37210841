"""The simulators as their packages make them, and the calls of their authors' controllers."""

from __future__ import annotations

import functools
import importlib.resources
import os
import tempfile
import warnings
from collections.abc import Callable
from typing import Any, NamedTuple

import gymnasium as gym
import numpy as np

from benchmarks.learning.published.buildings import BatterySchedule, District, make_test_weeks

os.environ.setdefault("MPLBACKEND", "Agg")
os.environ.setdefault("SDL_VIDEODRIVER", "dummy")
os.environ.setdefault("MUJOCO_GL", "disable")
os.environ.setdefault("JAX_PLATFORMS", "cpu")


def make_lettuce() -> Any:
    """Make 40 days of a greenhouse's climate. Every episode is the same."""
    return gym.make("lettuce_greenhouse_gym:LettuceGreenhouse-v0")


class Grower:
    """A grower's set points, which read the weather from the environment."""

    def __init__(self, env: Any) -> None:
        from lettuce_greenhouse_gym.baselines import GrowerHeuristic

        self.house = env.unwrapped
        self.rule = GrowerHeuristic()
        self.rule.reset(self.house)

    def act(self, obs: Any) -> Any:
        return self.house.encode_control(self.rule.control(obs, self.house))


def make_link() -> Any:
    """Make the link adaptation of 5G."""
    return gym.make("linkgym:linkgym/LinkAdaptation-v0")


class OLLA:
    """Outer-loop link adaptation with the authors' tuned step. It reads the last report from `info`."""

    def __init__(self) -> None:
        from linkgym.baselines import OLLAPolicy

        self.rule = OLLAPolicy(bler_target=0.1, delta_up=0.25)
        self.rule.reset()

    def act(self, obs: Any, info: dict[str, Any]) -> Any:
        return self.rule.act(obs, info)


def make_chargers() -> Any:
    """Make 25 public chargers that track a power set point. Their file names paths in the authors' checkout."""
    from ev2gym.models.ev2gym_env import EV2Gym

    package = importlib.resources.files("ev2gym")
    text = (package / "example_config_files" / "PublicPST.yaml").read_text()
    with tempfile.NamedTemporaryFile("w", suffix=".yaml") as config:
        config.write(text.replace("./ev2gym/", f"{package}/"))
        config.flush()
        return EV2Gym(config_file=config.name)


class RoundRobin:
    """Charges the connected cars in turn."""

    def __init__(self, env: Any) -> None:
        from ev2gym.baselines import heuristics

        self.rule = heuristics.RoundRobin(env.unwrapped)

    def act(self, obs: Any, env: Any) -> Any:
        return self.rule.get_action(env.unwrapped)


def make_quadrotor() -> Any:
    """Make a Crazyflie that flies to the origin by its motor speeds."""
    from rotorpy.learning.quadrotor_environments import QuadrotorEnv

    return QuadrotorEnv(control_mode="cmd_motor_speeds", max_time=5)


class SE3:
    """The geometric controller, with the origin as its goal."""

    def __init__(self) -> None:
        from rotorpy.controllers.quadrotor_control import SE3Control
        from rotorpy.vehicles.crazyflie_params import quad_params

        self.rule = SE3Control(quad_params)
        self.speeds = quad_params["rotor_speed_min"], quad_params["rotor_speed_max"]
        self.goal = dict.fromkeys(("x", "x_dot", "x_ddot", "x_dddot"), np.zeros(3))
        self.goal |= dict.fromkeys(("yaw", "yaw_dot", "yaw_ddot"), 0)

    def act(self, obs: Any) -> Any:
        state = dict(zip("xvqw", np.split(obs, [3, 6, 10]), strict=True))
        return np.interp(self.rule.update(0, state, self.goal)["cmd_motor_speeds"], self.speeds, [-1, 1])


def make_helicopter(name: str = "he1") -> Any:
    """Make a plant of COMPleib. HE1 is unstable, with four states, one measurement and unbounded actions."""
    with warnings.catch_warnings():  # the import turns every warning into an error
        import controlgym

    return controlgym.make(name)


class LQG:
    """LQG on the true model. As in its authors' loop, the filter starts from the true state in `info`."""

    def __init__(self, env: Any, info: dict[str, Any]) -> None:
        import controlgym

        self.rule = controlgym.controllers.LQG(env.unwrapped)
        self.estimate = info["state"]
        self.action = None

    def act(self, obs: Any) -> Any:
        if self.action is not None:
            self.estimate = self.rule.evolve_state_estimate(self.estimate, self.action, obs)
        self.action = self.rule.select_action(self.estimate)
        return self.action


def make_fishery() -> Any:
    """Make the harvest of a noisy logistic stock. It has the interface of the old `gym`."""
    from gym_fishing.envs import FishingCtsEnv

    return FishingCtsEnv(sigma=0.1)


@functools.cache
def _solve_escapement() -> Any:
    from gym_fishing.models.policies import escapement

    return escapement(make_fishery())


def keep_escapement(obs: Any) -> Any:
    """Harvest down to a constant stock, which is optimal without a last year."""
    return np.reshape(_solve_escapement().predict(obs)[0], 1)


@functools.cache
def _compile_boiler_step() -> Any:
    import jax
    import target_gym

    return jax.jit(target_gym.BoilerDrum().step_env)


def make_boiler() -> Any:
    """Make a boiler drum. Its step is compiled as in the authors' runner; their Gymnasium wrapper does not do that."""
    import target_gym

    env = target_gym.gym_wrapper_factory(target_gym.BoilerDrum)()
    env.jax_env.step_env = _compile_boiler_step()
    return env


class PID:
    """The authors' tuned three-element PID controller."""

    def __init__(self) -> None:
        from target_gym.registry import REGISTRY
        from target_gym.runners.runners import baseline_policy

        self.rule = baseline_policy(REGISTRY["boiler_drum"], "pid")

    def act(self, obs: Any) -> Any:
        return self.rule(obs)


class Simulator(NamedTuple):
    """A simulator, its controller, and the number of episodes that score a policy."""

    make: Callable[[], Any]
    controller: Callable[..., Any]
    episodes: int
    make_held_out: Callable[[], Any] | None = None  # for the scoring episodes


SIMULATORS = {
    "Lettuce": Simulator(make_lettuce, Grower, 2),
    "Link": Simulator(make_link, OLLA, 4),
    "Chargers": Simulator(make_chargers, RoundRobin, 40),
    "Quadrotor": Simulator(make_quadrotor, SE3, 8),
    "Helicopter": Simulator(make_helicopter, LQG, 30),
    "Fishery": Simulator(make_fishery, keep_escapement, 200),
    "Boiler": Simulator(make_boiler, PID, 20),
    "Buildings": Simulator(District, BatterySchedule, 6, make_test_weeks),
}
