"""A time budget with `base` on two published simulators whose steps take milliseconds.

    make published
    .venv-published/bin/python -m benchmarks.learning.published.scarce_steps [--seeds 0 1 2] [--only Cube Fraud]

Cube     an arm carries a cube to a goal (ogbench), against its authors' scripted oracle, in 120 s
Fraud    a budget for investigations (caseload), with MultiDiscrete actions, against its authors' rule, in 300 s

A plain loop plays the delivered policy and the controller on the same seeds.
"""

from __future__ import annotations

import argparse
import os
import random
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import gymnasium as gym
import numpy as np

import slipstream as ss
from benchmarks.common.figures import about
from benchmarks.learning.time_budget import Measurements
from slipstream.verdict.statistics.intervals import estimate_mean

SEEDS = range(100_000, 100_030)
Act = Callable[[Any, dict[str, Any]], Any]


class DrawnEpisodes(gym.Wrapper):
    """Without a seed, the simulator would repeat its first episode."""

    def __init__(self, env: gym.Env) -> None:
        super().__init__(env)
        self.generator = np.random.default_rng()

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        if seed is not None:
            self.generator = np.random.default_rng(seed)
        return self.env.reset(seed=int(self.generator.integers(2**31)), options=options)


def make_fraud() -> gym.Env:
    """Make it with the authors' logistic detector, as their default one is far slower."""
    from caseload import LogisticScorer
    from caseload.envs import make_episode
    from caseload.envs.gym_env import InvestigationEnv

    return DrawnEpisodes(InvestigationEnv(lambda seed: make_episode(seed)[0], LogisticScorer))


class YieldRule:
    """It explores when the yield has fallen."""

    def __init__(self, env: gym.Env) -> None:
        from caseload import YieldTriggered

        self.policy = YieldTriggered()

    def act(self, obs: np.ndarray, info: dict[str, Any]) -> np.ndarray:
        return np.array(self.policy.act(obs))


def make_cube() -> gym.Env:
    """Make it without a renderer."""
    os.environ.setdefault("MUJOCO_GL", "disable")
    return gym.make("ogbench:cube-single-singletask-v0")


class Oracle:
    """It is told the goal, which `info` has only in the authors' mode for collecting data."""

    def __init__(self, env: gym.Env) -> None:
        from ogbench.manipspace.oracles.markov.cube_markov import CubeMarkovOracle

        self.env = env
        self.oracle = CubeMarkovOracle(env=env)
        self.goal: dict[str, Any] = {}

    def act(self, obs: np.ndarray, info: dict[str, Any]) -> np.ndarray:
        if not self.goal:
            self.oracle.reset(obs, info)
            goal = {"": 0, "_pos": self.env.unwrapped.cur_task_info["goal_xyzs"][0], "_yaw": np.zeros(1)}
            self.goal = {f"privileged/target_block{key}": value for key, value in goal.items()}
        return self.oracle.select_action(obs, info | self.goal).astype(np.float32)


class Task(NamedTuple):
    """A simulator, the class of its controller, and its time budget."""

    make: Callable[[], gym.Env]
    controller: type
    seconds: int


TASKS = {"Cube": Task(make_cube, Oracle, 120), "Fraud": Task(make_fraud, YieldRule, 300)}


def play_returns(env: gym.Env, begin_episode: Callable[[], Act]) -> np.ndarray:
    """Return the return of each of `SEEDS`."""
    returns = []
    for seed in SEEDS:
        random.seed(seed)
        np.random.seed(seed)  # noqa: NPY002  the oracle draws from it
        obs, info = env.reset(seed=seed)
        act = begin_episode()
        total, is_over = 0.0, False
        while not is_over:
            obs, reward, terminated, truncated, info = env.step(act(obs, info))
            total += float(reward)
            is_over = terminated or truncated
        returns.append(total)
    return np.array(returns)


def measure_lead(name: str, seed: int) -> dict[str, Any]:
    """Train with the default options, and compare what is delivered with the controller."""
    task = TASKS[name]
    with tempfile.TemporaryDirectory() as place:
        options = {"time_budget": task.seconds, "seed": seed, "run": f"{place}/run", "show": "none"}
        run = ss.train(task.make, base=task.controller, **options)
        policy = ss.load(run)
    env = task.make()

    def begin_policy() -> Act:
        policy.reset()
        return lambda obs, info: policy.act(obs, info=info, env=env)

    of_controller = play_returns(env, lambda: task.controller(env).act)
    lead = estimate_mean((play_returns(env, begin_policy) - of_controller).tolist())
    trials = run.summary["attempts"]
    return {
        "outcome": run.verdict.outcome,
        "controller": float(of_controller.mean()),
        "lead": f"{lead.mean:.3g} ({lead.low:.3g} to {lead.high:.3g})",
        "winner": next(trial["name"] for trial in trials if trial["number"] == run.summary["best_attempt"]),
        "trials": {trial["name"]: [trial["steps"], trial["failure"] or trial["history"]] for trial in trials},
    }


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=list(TASKS), default=list(TASKS), metavar="NAME")
    parser.add_argument("--seeds", type=int, nargs="+", default=[0, 1, 2])
    parser.add_argument("--keep", type=Path, metavar="FILE", help="JSON of measurements that are not to be repeated")
    arguments = parser.parse_args()
    measurements = Measurements(arguments.keep)
    print(about()["machine"])
    print(f"\n| simulator | seed | outcome | the controller's return | lead | best trial |\n{'| --- ' * 6}|")
    for name in arguments.only:
        for seed in arguments.seeds:
            (run,) = measurements.map(measure_lead, [name], seed)
            cells = name, seed, run["outcome"], f"{run['controller']:.3g}", run["lead"], run["winner"]
            print(f"| {' | '.join(map(str, cells))} |", flush=True)


if __name__ == "__main__":
    main()
