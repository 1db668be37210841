"""The steps that PPO needs with a critic that sees a hidden state, and without one.

    python -m benchmarks.learning.privileged [--seeds 5]

The task was written for this measurement: a hidden state that moves the return is the case for which such a critic is.
"""

from __future__ import annotations

import argparse
import statistics
import tempfile
from typing import Any

import gymnasium as gym
import numpy as np

import slipstream as ss
from benchmarks.common.figures import cpu

COPIES, LENGTH, STEPS = 256, 200, 2_000_000
WINDOW = 2 * COPIES  # episodes, over which the hidden state averages out
TARGET = 150.0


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


def count_steps(seed: int, critic: str) -> int:
    """Train until the target; with the critic `separate`, no network sees the speed."""
    with tempfile.TemporaryDirectory() as place:
        options: dict[str, Any] = {"total_steps": STEPS, "target_return": TARGET, "target_window": WINDOW}
        run = ss.train(Turbines, net={"critic": critic}, seed=seed, run=f"{place}/run", show="none", **options)
        inputs = ss.export(run, "numpy").inputs
        assert "privileged" not in str(inputs)
        return run.steps


def main() -> None:
    """Print a row for each critic."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", type=int, default=5)
    seeds = range(parser.parse_args().seeds)
    print(cpu())
    for critic in ("central", "separate"):
        steps = [count_steps(seed, critic) for seed in seeds]
        print(f"| {critic} | {' · '.join(f'{each:,}' for each in steps)} | {statistics.median(steps):,} |", flush=True)


if __name__ == "__main__":
    from benchmarks.learning import privileged  # so that the workers import the class by name

    privileged.main()
