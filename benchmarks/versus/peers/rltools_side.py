"""RLtools on Gymnasium's Pendulum, for `versus.small_networks`; prints steps/s and the final return as JSON.

It compiles C++ against MKL at its first call, so it gets an environment of its own:

    python -m venv rl && rl/bin/pip install rltools mkl mkl-include gymnasium
"""

from __future__ import annotations

import json
import sys
import time

import gymnasium as gym
import numpy as np
from rltools import PPO, SAC


class Torque(gym.Wrapper):
    """RLtools acts in [-1, 1]. This costs less than Gymnasium's RescaleAction, whose time would count against it."""

    def __init__(self) -> None:
        super().__init__(gym.make("Pendulum-v1"))
        self.action_space = gym.spaces.Box(-1, 1, (1,), np.float32)
        self.reset(seed=0)

    def step(self, action: np.ndarray) -> tuple:
        return self.env.step(2 * np.asarray(action))


def main() -> None:
    """Train one seed, then evaluate the deterministic policy."""
    algorithm = sys.argv[1]
    steps, environments, seed = map(int, sys.argv[2:])
    if algorithm == "sac":  # its defaults: 64 x 64, batches of 100, one update per step
        made = SAC(Torque, enable_evaluation=False, STEP_LIMIT=steps, interface_name="sac")
    else:  # its defaults: 64 x 64, minibatches of 64, 10 epochs
        made = PPO(
            Torque,
            enable_evaluation=False,
            TOTAL_STEP_LIMIT=steps,
            N_ENVIRONMENTS=environments,
            ON_POLICY_RUNNER_STEPS_PER_ENV=2_048 // environments,
            EPISODE_STEP_LIMIT=200,
            interface_name=f"ppo{environments}",
        )
    state, begun = made.State(seed), time.perf_counter()
    while not state.step():
        pass
    rate, env, returns = steps / (time.perf_counter() - begun), Torque(), []
    for episode in range(20):
        obs, total = env.reset(seed=episode)[0], 0.0
        for _ in range(200):
            obs, reward, *_ = env.step(state.action(obs))
            total += float(reward)
        returns.append(total)
    print(json.dumps({"steps_per_second": rate, "return": float(np.mean(returns))}))


if __name__ == "__main__":
    main()
