"""A co-simulation FMU (FMI 2) as a Gymnasium environment, through FMPy:  python fmu_env.py Room.fmu"""

import shutil
import sys

import fmpy
import gymnasium as gym
import numpy as np

import slipstream as ss

SECONDS, STEPS = 600.0, 36


class Heating(gym.Env):
    """The heater's power in watts must hold the room at 21 degrees."""

    observation_space = gym.spaces.Box(-50, 100, (2,), np.float64)
    action_space = gym.spaces.Box(0, 4_000, (1,), np.float64)

    def __init__(self, file):
        model, self.folder = fmpy.read_model_description(file), fmpy.extract(file)
        self.reference = {variable.name: variable.valueReference for variable in model.modelVariables}
        self.fmu = fmpy.instantiate_fmu(self.folder, model, "CoSimulation")

    def observe(self):
        return np.array(self.fmu.getReal([self.reference["temperature"], self.reference["outside"]]))

    def reset(self, *, seed=None, options=None):
        super().reset(seed=seed)
        self.fmu.reset()
        self.fmu.setupExperiment(startTime=0.0)
        self.fmu.enterInitializationMode()
        self.fmu.setReal([self.reference["outside"]], [self.np_random.uniform(-10, 15)])
        self.fmu.exitInitializationMode()
        self.steps = 0
        return self.observe(), {}

    def step(self, action):
        self.fmu.setReal([self.reference["power"]], [action[0]])
        self.fmu.doStep(self.steps * SECONDS, SECONDS)
        self.steps += 1
        obs = self.observe()
        return obs, -abs(obs[0] - 21), False, self.steps == STEPS, {}

    def close(self):
        self.fmu.freeInstance()
        shutil.rmtree(self.folder)


if __name__ == "__main__":
    run = ss.train(Heating, env_kwargs={"file": sys.argv[1]}, total_steps=20_000)
    print(f"mean error in degrees: {-ss.evaluate(run, 10, copies=1).mean / STEPS:.2f}")
