"""simglucose: a day of insulin for an adult. The return counts the steps between 70 and 180 mg/dL."""

from __future__ import annotations

import datetime
from typing import Any

import gymnasium as gym
import numpy as np

STEPS = 480


class Patient(gym.Env):
    """The observation is the sensor's glucose and the meal, and the action is insulin in U/min."""

    observation_space = gym.spaces.Box(0, 1000, (2,))
    action_space = gym.spaces.Box(0, 30, (1,))

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        from simglucose.actuator.pump import InsulinPump
        from simglucose.patient.t1dpatient import T1DPatient
        from simglucose.sensor.cgm import CGMSensor
        from simglucose.simulation.env import T1DSimEnv
        from simglucose.simulation.scenario_gen import RandomScenario

        super().reset(seed=seed)
        noise, meals = self.np_random.integers(2**31, size=2).tolist()
        day = RandomScenario(datetime.datetime(2018, 1, 1), seed=meals)
        sensor = CGMSensor.withName("Dexcom", seed=noise)
        self.body = T1DSimEnv(T1DPatient.withName(options["patient"]), sensor, InsulinPump.withName("Insulet"), day)
        self.time = 0
        return _observe(self.body.reset())

    def step(self, action: Any) -> Any:
        from simglucose.controller.base import Action

        result = self.body.step(Action(basal=float(action[0]), bolus=0))
        self.time += 1
        obs, info = _observe(result)
        if info["bg"] < 70:  # a fatal low counts for the rest of the day
            info["low_steps"] = 1 + result.done * (STEPS - self.time)
        return obs, float(70 <= info["bg"] <= 180), bool(result.done), self.time == STEPS, info


def _observe(result: Any) -> Any:
    info = {name: result.info[name] for name in ("bg", "meal", "patient_name", "sample_time", "risk")}
    return np.float32([result.observation.CGM, info["meal"]]), info


class Therapy:
    """The authors' basal-bolus controller."""

    def __init__(self) -> None:
        from simglucose.controller.basal_bolus_ctrller import BBController

        self.controller = BBController()

    def act(self, obs: Any, info: dict[str, Any]) -> Any:
        from simglucose.simulation.env import Observation

        return np.float32([sum(self.controller.policy(Observation(float(obs[0])), 0, False, **info))])


ADULTS = [{"name": f"adult {number}", "options": {"patient": f"adult#{number:03}"}} for number in range(1, 11)]
OPTIONS = {
    "env": Patient,
    "base": Therapy,
    "scenarios": {"train": ADULTS[:5], "validation": ADULTS[5:7], "test": ADULTS[7:]},
    "metrics": {"in_range": "within(bg, 70, 180)", "risk": "mean", "lowest": "min(bg)"},
    "constraints": {"low_steps": 0.04 * STEPS},
}
