"""Measure the speed beside Stable-Baselines3 with each algorithm's default options, and write it into RESULTS.md.

    python -m benchmarks.versus.sb3_speed [--parts simulators ppo ...] [--seeds 3]

Rows that are not measured keep their figures. For steps/s, Stable-Baselines3 gets the network, batch and number of
updates that Slipstream chose, and neither side's start is counted.
"""

from __future__ import annotations

import argparse
import re
import shutil
import statistics
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import slipstream as ss
from benchmarks.common.figures import about, median_and_range
from benchmarks.system import asynchrony
from slipstream.algos import ppo
from slipstream.config.files import load_config

RESULTS = Path(__file__).parents[1] / "RESULTS.md"
Pair = tuple[float, float]  # ours and the peer's


def simulators(seed: int) -> Pair:
    """Fractions of the simulators' own speed."""
    row = asynchrony.Simulators(0)
    return asynchrony.ours(row, seed).whole_call, asynchrony.theirs(row, seed, 30)[0]


def peer_speed(result: ss.Result, steps: int) -> float:
    """Steps/s of Stable-Baselines3 on the work of a run."""
    import torch
    from stable_baselines3 import PPO, SAC
    from stable_baselines3.common.env_util import make_vec_env
    from stable_baselines3.common.vec_env import VecNormalize

    run = load_config(result.directory / "config.yaml")
    activation = {"relu": torch.nn.ReLU, "tanh": torch.nn.Tanh}[run.net.activation]
    network = {"net_arch": list(run.net.hidden), "activation_fn": activation}
    torch.set_num_threads(2 if run.net.hidden[0] > 64 else 1)
    envs = make_vec_env(run.env, run.worker_count * run.copies)
    envs = VecNormalize(envs) if run.normalize_observations else envs
    if run.has_replay:
        model = SAC(
            "MlpPolicy", envs, learning_starts=run.replay.start, batch_size=run.replay.batch, policy_kwargs=network
        )
    else:
        batch = envs.num_envs * run.algo.rollout_steps
        minibatches = max(1, round(batch * result.updates / result.steps / run.algo.epochs))
        shape = {"n_steps": run.algo.rollout_steps, "batch_size": -(-batch // minibatches), "n_epochs": run.algo.epochs}
        model = PPO("MlpPolicy", envs, **shape, policy_kwargs=network)
    begun = time.perf_counter()
    return model.learn(steps).num_timesteps / (time.perf_counter() - begun)


def speed(env: str, algorithm: str, steps: int, their_steps: int, seed: int) -> Pair:
    """Steps/s. The algorithm `copy` is a copy of PPO's file."""
    with tempfile.TemporaryDirectory() as place:
        algorithm = shutil.copy(ppo.__file__, f"{place}/my_ppo.py") if algorithm == "copy" else algorithm
        result = ss.train(env, algorithm=algorithm, total_steps=steps, seed=seed, run=f"{place}/run", show="none")
        return result.steps_per_second, peer_speed(result, their_steps)


PARTS: dict[str, tuple[str, Callable[[int], Pair], str]] = {
    "simulators": ("PPO on eight mock simulators: their utilization", simulators, ".0%"),
    "ppo": ("PPO on Pendulum, steps/s", partial(speed, "Pendulum-v1", "ppo", 200_000, 30_000), ",.0f"),
    "copy": ("the same with your own loss, in torch", partial(speed, "Pendulum-v1", "copy", 200_000, 30_000), ",.0f"),
    "mujoco": ("PPO on HalfCheetah-v5, steps/s", partial(speed, "HalfCheetah-v5", "ppo", 40_000, 8_000), ",.0f"),
    "sac": ("SAC on Pendulum, steps/s of the first 2,500", partial(speed, "Pendulum-v1", "sac", 2_500, 2_500), ",.0f"),
}


def write(page: Path, title: str, *cells: str) -> None:
    """Replace a row of the page's table."""
    row, text = f"| {' | '.join([title, *cells])} |", page.read_text(encoding="utf-8")
    (old,) = re.findall(rf"^\| {re.escape(title)} \|.*$", text, re.M)
    page.write_text(text.replace(old, row), encoding="utf-8")


def main() -> None:
    """Measure, print and write."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--parts", nargs="+", default=list(PARTS), choices=list(PARTS))
    parser.add_argument("--seeds", type=int, default=3)
    a = parser.parse_args()
    print(about()["machine"])
    for title, measure, form in (PARTS[part] for part in a.parts):
        pairs = [measure(seed) for seed in range(a.seeds)]
        cells = [median_and_range(side, form) for side in zip(*pairs, strict=True)]
        cells.append(f"{statistics.median(ours / theirs for ours, theirs in pairs):.1f}")
        print(title, *cells, sep=" | ", flush=True)
        write(RESULTS, title, *cells)


if __name__ == "__main__":
    main()
