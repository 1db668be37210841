"""PPO's return after several budgets of steps, with a critic that sees a hidden state and without one.

    python -m benchmarks.learning.privileged [--seeds 5]

The task was written for this measurement: a hidden state that moves the return is the case for which such a critic is.
"""

from __future__ import annotations

import argparse
import tempfile
from typing import Any

import gymnasium as gym
import numpy as np

import slipstream as ss
from benchmarks.common.figures import cpu, median_and_range

COPIES, LENGTH = 256, 200
BUDGETS = (50_000, 100_000, 200_000, 400_000, 800_000)


class Turbines(gym.vector.VectorEnv):
    """A nacelle is to face a wandering wind. The power also follows the wind's speed, which no sensor measures."""

    def __init__(self) -> None:
        self.num_envs = COPIES
        self.metadata = {"autoreset_mode": gym.vector.AutoresetMode.SAME_STEP}
        self.single_action_space = gym.spaces.Box(-1.0, 1.0, (1,))
        self.single_observation_space = gym.spaces.Dict(
            state=gym.spaces.Box(-np.inf, np.inf, (3,)), privileged_state=gym.spaces.Box(-np.inf, np.inf, (1,))
        )

    def _observe(self) -> dict[str, np.ndarray]:
        state = np.stack([np.cos(self.error), np.sin(self.error), self.rate], 1)
        return {"state": state, "privileged_state": self.speed[:, None]}

    def _begin(self) -> None:
        self.error = self.np_random.uniform(-np.pi, np.pi, COPIES)
        self.rate = np.zeros(COPIES)
        self.speed = self.np_random.weibull(2, COPIES) / 1.1
        self.age = 0

    def reset(self, *, seed: Any = None, options: Any = None) -> tuple[Any, dict[str, Any]]:
        """Begin an episode in every copy."""
        super().reset(seed=seed)
        self._begin()
        return self._observe(), {}

    def step(self, actions: np.ndarray) -> tuple[Any, ...]:
        """Step every copy. The mean of the cubed speed is 1."""
        self.rate = 0.95 * self.rate + 0.01 * actions[:, 0]
        self.error = self.error + self.rate + 0.05 * self.np_random.standard_normal(COPIES)
        power = self.speed**3 * ((1 + np.cos(self.error)) / 2) ** 3
        self.age += 1
        is_over = self.age == LENGTH
        info = {"final_obs": self._observe()} if is_over else {}
        if is_over:
            self._begin()
        return self._observe(), power, np.zeros(COPIES, bool), np.full(COPIES, is_over), info


def measure_return(seed: int, critic: str, steps: int) -> float:
    """Train, and play without the privileged entry at the mean power. A `separate` critic does not see the speed."""
    with tempfile.TemporaryDirectory() as place:
        options: dict[str, Any] = {"total_steps": steps, "seed": seed, "verdict": False, "show": "none"}
        policy = ss.load(ss.train(Turbines, net={"critic": critic}, run=f"{place}/run", **options))
    env = Turbines()
    obs, _ = env.reset(seed=0)
    env.speed[:] = 1
    total = 0.0
    policy.reset()
    for _ in range(LENGTH):
        obs, reward, *_ = env.step(policy.act({"state": obs["state"]}))
        total += reward.mean()
    return total


def main() -> None:
    """Print a row for each critic."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", type=int, default=5)
    seeds = range(parser.parse_args().seeds)
    print(cpu())
    for critic in ("central", "separate"):
        cells = [median_and_range([measure_return(seed, critic, steps) for seed in seeds], ".1f") for steps in BUDGETS]
        print(f"| {critic} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    from benchmarks.learning import privileged  # so that the workers import the class by name

    privileged.main()
