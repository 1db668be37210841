"""What the command with no options learns on other people's environments. 0 is random play, and 1 the reference.

    pip install --no-deps -r benchmarks/learning/suite/requirements.txt
    python -m benchmarks.learning.suite [--parts development set-aside] [--seeds 3] [--only NAME ...] [--peer 3]

--peer also trains Stable-Baselines3's PPO with VecNormalize and rescaled actions, in 8 environments.
"""

from __future__ import annotations

import argparse
import os
import statistics
import tempfile
import warnings
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from typing import Any

import gymnasium as gym
import numpy as np

import slipstream as ss
from benchmarks.common.figures import about
from benchmarks.learning.suite.tasks import DEVELOPMENT, SET_ASIDE, TASKS, Task
from slipstream.watch.iqm import iqm

PARTS = {"development": DEVELOPMENT, "set-aside": SET_ASIDE}
LONGEST = 3_000  # steps of an evaluated episode


def mean_return(task: Task, act: Callable[[gym.Env, Any, Any], Any], reset: Callable[[], None] = lambda: None) -> float:
    """Of the same episodes for every policy; `act` gets the environment, its observation and its action mask."""
    env, total = task.make(), 0.0
    env.action_space.seed(0)
    for episode in range(task.episodes):
        obs, info = env.reset(seed=1000 + episode)
        reset()
        for _ in range(LONGEST):
            obs, reward, terminated, truncated, info = env.step(act(env, obs, info.get("action_mask")))
            total += float(reward)
            if terminated or truncated:
                break
    return total / task.episodes


def random_play(name: str) -> float:
    """The return that scores 0."""
    return mean_return(TASKS[name], lambda env, _, mask: env.action_space.sample(mask))


def ours(name: str, seed: int, **options: Any) -> float:
    """The return of the deterministic policy after training with no option but the steps."""
    task = TASKS[name]
    with tempfile.TemporaryDirectory() as place:
        policy = ss.load(
            ss.train(task.make, total_steps=task.steps, seed=seed, run=f"{place}/run", show="none", **options)
        )
    return mean_return(task, lambda _, obs, mask: policy.act(obs, action_mask=mask), policy.reset)


def peer(name: str, seed: int) -> float:
    """The same of Stable-Baselines3."""
    import torch
    from stable_baselines3 import PPO
    from stable_baselines3.common.env_util import make_vec_env
    from stable_baselines3.common.vec_env import VecNormalize

    task, (space, seen) = TASKS[name], ((env := TASKS[name].make()).action_space, env.observation_space)

    def stretched(action: Any) -> Any:
        box = isinstance(space, gym.spaces.Box)
        return (space.low + (action + 1) / 2 * (space.high - space.low)).astype(space.dtype) if box else int(action)

    def make() -> gym.Env:
        unit = gym.spaces.Box(-1, 1, space.shape) if isinstance(space, gym.spaces.Box) else space
        # Its rollout buffer has the space's dtype, so integers would truncate the normalized observations.
        floats = gym.wrappers.DtypeObservation(gym.wrappers.FlattenObservation(task.make()), np.float32)
        return gym.wrappers.TransformAction(floats, stretched, unit)

    def act(env: gym.Env, obs: Any, mask: Any) -> Any:
        return stretched(model.predict(envs.normalize_obs(gym.spaces.flatten(seen, obs)), deterministic=True)[0])

    torch.set_num_threads(1)
    envs = VecNormalize(make_vec_env(make, 8, seed=seed))
    model = PPO("MlpPolicy", envs, n_steps=256, seed=seed).learn(task.steps)
    return mean_return(task, act)


def table(names: list[str], seeds: int, peer_seeds: int = 0, jobs: int = 2) -> list[np.ndarray]:
    """Print every seed's score, the interquartile mean and the worst median; returns each side's `[tasks, seeds]`."""
    os.environ.update(MPLBACKEND="Agg", SDL_VIDEODRIVER="dummy", MUJOCO_GL="disable")
    sides = [(ours, seeds), (peer, peer_seeds)][: 1 + bool(peer_seeds)]
    titles, scores = ["Slipstream", "Stable-Baselines3"][: len(sides)], []
    print(f"\n| task | steps | random play | reference | {' | '.join(titles)} |\n{'| --- ' * (4 + len(sides))}|")
    with ProcessPoolExecutor(jobs, initializer=warnings.simplefilter, initargs=("ignore",)) as pool:
        lows = {name: pool.submit(random_play, name) for name in names}
        runs = {name: [[pool.submit(side, name, seed) for seed in range(n)] for side, n in sides] for name in names}
        for name in names:
            low, task = lows[name].result(), TASKS[name]
            scores.append([[(run.result() - low) / (task.reference - low) for run in side] for side in runs[name]])
            cells = " | ".join(" · ".join(f"{score:.2f}" for score in side) for side in scores[-1])
            print(f"| {name} | {task.steps:,} | {low:,.4g} | {task.reference:,g} | {cells} |", flush=True)
    each = [np.array(side) for side in zip(*scores, strict=True)]
    print(f"| interquartile mean | | | | {' | '.join(f'{float(iqm(side.ravel())):.2f}' for side in each)} |")
    print(f"| worst median | | | | {' | '.join(f'{min(map(statistics.median, side)):.2f}' for side in each)} |")
    return each


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--parts", nargs="+", choices=list(PARTS), default=list(PARTS))
    parser.add_argument("--seeds", type=int, default=3)
    parser.add_argument("--only", nargs="+", choices=list(TASKS), default=list(TASKS), metavar="NAME")
    parser.add_argument("--peer", type=int, default=0, metavar="SEEDS")
    parser.add_argument("--jobs", type=int, default=2, help="runs at the same time")
    a = parser.parse_args()
    print(about()["machine"])
    for part in a.parts:
        if names := [name for name in PARTS[part] if name in a.only]:
            table(names, a.seeds, a.peer, a.jobs)


if __name__ == "__main__":
    main()
