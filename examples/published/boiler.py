"""A published boiler drum and its authors' tuned PID controller.

pip install target-gym==0.6.1
slipstream train boiler.py:make --base boiler.py:PID --time-budget 5m --run runs/boiler
"""

import jax
import target_gym
from target_gym.registry import REGISTRY
from target_gym.runners.runners import baseline_policy

step_boiler = jax.jit(target_gym.BoilerDrum().step_env)  # the package's Gymnasium wrapper does not compile it


def make():
    env = target_gym.gym_wrapper_factory(target_gym.BoilerDrum)()
    env.jax_env.step_env = step_boiler
    return env


class PID:
    def __init__(self):
        self.controller = baseline_policy(REGISTRY["boiler_drum"], "pid")

    def act(self, obs):
        return self.controller(obs)
