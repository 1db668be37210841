"""Searching settings: trials an hour beside rl-baselines3-zoo's, what they are worth, and what a population mends.

    python -m benchmarks.learning.tuning  # all parts: 40 minutes on 2 cores
    python -m benchmarks.learning.tuning --parts hooks  # what hooks and evaluations cost
    # needs rl_zoo3 (pip install rl_zoo3), in an environment of its own
    python -m benchmarks.learning.tuning --parts trials
    python -m benchmarks.learning.tuning --parts quality  # settings found in --minutes against the zoo's tuned ones
    python -m benchmarks.learning.tuning --parts population  # a learning rate that is a thousandth of a good one
    python -m benchmarks.learning.tuning --parts equal-steps  # a population beside a search of as many steps

`trials`: Acrobot-v1 with PPO, 50,000 steps a trial, two at a time, both sides by turns. `quality`: both are trained by
Slipstream for the same steps on five seeds that the search has not seen.
"""

from __future__ import annotations

import argparse
import os
import re
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import slipstream as ss

STEPS = 50_000
ZOO = {  # Acrobot-v1 in rl-baselines3-zoo's hyperparams/ppo.yml, with Stable-Baselines3's defaults
    "normalize_observations": True,
    "normalize_rewards": True,
    "workers": 2,
    "copies": 8,
    "algo": {
        "rollout_steps": 256,
        "minibatches": 64,
        "epochs": 4,
        "gamma": 0.99,
        "gae_lambda": 0.94,
        "entropy": 0.0,
        "learning_rate": 3e-4,
        "learning_rate_schedule": "constant",
        "clip_range": 0.2,
    },
}


def stopped_after(command: list[str], seconds: float, place: str) -> str:
    """What a command has printed after so long."""
    with open(f"{place}/said", "w") as said:
        process = subprocess.Popen(command, stdout=said, stderr=said, cwd=place, start_new_session=True)
        time.sleep(seconds)
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()
    return Path(place, "said").read_text()


def trials(seconds: float, turns: int, python: str) -> None:
    """Trials an hour of both sides."""
    zoo = [
        python,
        "-m",
        "rl_zoo3.train",
        "--algo",
        "ppo",
        "--env",
        "Acrobot-v1",
        "-n",
        str(STEPS),
        "--optimize",
        "--n-trials",
        "100000",
        "--n-jobs",
        "2",
        "--sampler",
        "tpe",
        "--pruner",
        "median",
        "-f",
        "logs",
    ]
    ours = [
        sys.executable,
        "-m",
        "slipstream",
        "search",
        "Acrobot-v1",
        "--algo",
        "ppo",
        "--total-steps",
        str(STEPS),
        "--trials",
        "100000",
        "--jobs",
        "2",
        "--out",
        "s",
    ]
    found: dict[str, list[float]] = {"slipstream search": [], "rl-baselines3-zoo": []}
    for _ in range(turns):
        for name, command, ended in (
            ("slipstream search", ours, r"^trial \d+: (?!failed)"),
            ("rl-baselines3-zoo", zoo, r"Trial \d+ (finished|pruned)"),
        ):
            with tempfile.TemporaryDirectory() as place:
                said = stopped_after(command, seconds, place)
            found[name].append(3600 * len(re.findall(ended, said, re.M)) / seconds)
            if not found[name][-1]:
                print(said[-2000:], file=sys.stderr)
    print("| trials an hour | median | least to most |\n| --- | --- | --- |")
    for name, rates in found.items():
        print(f"| {name} | {statistics.median(rates):.0f} | {min(rates):.0f} to {max(rates):.0f} |", flush=True)


def quality(minutes: float, steps: int, seeds: int) -> None:
    """Returns with the settings found, with those of the preset and with the zoo's."""
    with tempfile.TemporaryDirectory() as place:
        command = [
            sys.executable,
            "-m",
            "slipstream",
            "search",
            "Acrobot-v1",
            "--algo",
            "ppo",
            "--total-steps",
            str(steps),
            "--trials",
            "100000",
            "--max-seconds",
            str(60 * minutes),
            "--out",
            "s",
        ]
        subprocess.run(command, check=True, cwd=place)
        from slipstream.config.files import read_config

        best = read_config(Path(place, "best.yaml"))
    for name in ("env", "algorithm", "total_steps", "seed", "target_return"):
        best.pop(name, None)
    print("| Acrobot-v1, PPO | mean return, median of seeds | each | seconds |\n| --- | --- | --- | --- |")
    for name, options in (("found", best), ("zoo", ZOO), ("preset", {})):
        found = [train(seed, steps, "Acrobot-v1", algorithm="ppo", **options) for seed in range(100, 100 + seeds)]
        returns, times = zip(*found, strict=True)
        each = ", ".join(f"{r:.1f}" for r in returns)
        print(f"| {name} | {statistics.median(returns):.1f} | {each} | {statistics.median(times):.0f} |", flush=True)


def train(seed: int, steps: int, env: str, **options: Any) -> tuple[float, float]:
    """Mean return of the last episodes, and seconds."""
    with tempfile.TemporaryDirectory() as place:
        r = ss.train(env, seed=seed, total_steps=steps, target_return=None, run=f"{place}/r", show="none", **options)
    return r.mean_return, r.seconds


def population(seeds: int) -> None:
    """CartPole with a learning rate at which nothing is learned, alone and in a population of four."""
    print("| learning rate 1e-6, 100,000 steps | mean return, median of seeds | each |\n| --- | --- | --- |")
    for members in (1, 4):
        wrong = {"learning_rate": 1e-6}
        found = [train(s, 100_000, "CartPole-v1", population=members, algo=wrong)[0] for s in range(seeds)]
        each = ", ".join(f"{r:.0f}" for r in found)
        print(f"| population {members} | {statistics.median(found):.0f} | {each} |", flush=True)


def measure_policy(commands: list[list[str]], place: str) -> tuple[float, float]:
    """Run commands of which the last trains `r`; return its mean return in fresh episodes, and their seconds."""
    begun = time.perf_counter()
    for command in commands:
        subprocess.run([sys.executable, "-m", "slipstream", *command], check=True, cwd=place, stdout=subprocess.DEVNULL)
    seconds = time.perf_counter() - begun
    return ss.evaluate(Path(place, "r"), episodes=100).mean, seconds


def compare_population_with_search(seeds: int) -> None:
    """Both get the same steps in all: a search has eight trials, nine runs that check them, and the final training."""
    steps = 20_000
    print("| Acrobot-v1, PPO | mean return, median of seeds | each | seconds |\n| --- | --- | --- | --- |")
    found: dict[str, list[tuple[float, float]]] = {"population": [], "search": []}
    for seed in range(seeds):
        task = ["Acrobot-v1", "--algo", "ppo", "--seed", str(seed)]
        training = ["train", *task, "--no-verdict", "--target-return", "none", "--run", "r"]
        ways = {
            "population": [[*training, "--population", "4", "--total-steps", str(18 * steps // 4)]],
            "search": [
                ["search", *task, "--trials", "8", "--total-steps", str(steps), "--out", "s"],
                [*training, "--config", "best.yaml", "--total-steps", str(steps)],
            ],
        }
        for name, commands in ways.items():
            with tempfile.TemporaryDirectory() as place:
                found[name].append(measure_policy(commands, place))
    for name, results in found.items():
        returns, times = zip(*results, strict=True)
        each = ", ".join(f"{r:.0f}" for r in returns)
        print(f"| {name} | {statistics.median(returns):.0f} | {each} | {statistics.median(times):.0f} |", flush=True)


def hooks(turns: int) -> None:
    """Steps/s of CartPole with a hook at each update, and with evaluations, beside those without."""
    ways: dict[str, dict[str, Any]] = {
        "plain": {},
        "on_update": {"on_update": lambda run: run.steps},
        "evaluate_every 50,000": {"evaluate_every": 50_000},
    }
    shares: dict[str, list[float]] = {name: [] for name in ways}
    for seed in range(turns):
        rates = {}
        for name in list(ways)[:: 1 if seed % 2 else -1]:
            with tempfile.TemporaryDirectory() as place:
                run = ss.train(
                    "CartPole-v1",
                    seed=seed,
                    total_steps=200_000,
                    target_return=None,
                    run=f"{place}/r",
                    show="none",
                    **ways[name],
                )
            rates[name] = run.steps_per_second
        for name, rate in rates.items():
            shares[name].append(rate / rates["plain"])
    print("| CartPole-v1, A3C | steps/s of those without, median | quartiles |\n| --- | --- | --- |")
    for name, found in list(shares.items())[1:]:
        low, _, high = statistics.quantiles(found, n=4)
        print(f"| {name} | {statistics.median(found):.3f} | {low:.3f} to {high:.3f} |", flush=True)


def main() -> None:
    """Measure what is asked for."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--parts", nargs="+", default=["hooks", "trials", "quality", "population"])
    parser.add_argument("--seconds", type=float, default=180.0, help="of each turn of `trials`")
    parser.add_argument("--minutes", type=float, default=10.0, help="of the search of `quality`")
    parser.add_argument("--steps", type=int, default=100_000, help="of each training of `quality`")
    parser.add_argument("--turns", type=int, default=3)
    parser.add_argument("--seeds", type=int, default=5)
    parser.add_argument("--zoo-python", default=sys.executable, help="interpreter that has rl_zoo3")
    a = parser.parse_args()
    if "hooks" in a.parts:
        hooks(max(8, a.turns))
    if "trials" in a.parts:
        trials(a.seconds, a.turns, a.zoo_python)
    if "quality" in a.parts:
        quality(a.minutes, a.steps, a.seeds)
    if "population" in a.parts:
        population(a.seeds)
    if "equal-steps" in a.parts:
        compare_population_with_search(a.seeds)


if __name__ == "__main__":
    main()
