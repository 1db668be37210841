"""Trains presets over several seeds and evaluates them."""

from __future__ import annotations

import argparse
import json
import os
import platform
import statistics
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any


@dataclass(frozen=True)
class Task:
    """An environment, what is to be reached there, and what is published.

    Attributes:
        above: whether the evaluated mean must be at least `target` (else below it).
        options: laid over the environment's preset.
    """

    env: str
    target: float
    published: str
    above: bool = True
    options: tuple[str, ...] = ()
    label: str = ""

    @property
    def name(self) -> str:
        """What the table calls it."""
        return self.label or self.env


HIDDEN = "slipstream/CartPoleHidden-v1"


def choose_algorithm(env: str, algorithm: str, target: float, published: str = "-") -> Task:
    """Make the task of an algorithm that is not the preset's own."""
    return Task(env, target, published, options=("--algorithm", algorithm), label=f"{env}, {algorithm.upper()}")


TASKS = [
    Task("CartPole-v1", 475, "500 (A2C, 500 k)", label="CartPole-v1, A3C"),
    Task(HIDDEN, 400, "-", label="CartPoleHidden-v1, LSTM"),
    Task(HIDDEN, 150, "-", above=False, options=("--net.core", "none"), label="CartPoleHidden-v1, MLP"),
    Task("Pendulum-v1", -200, "-172 (PPO, 100 k)", label="Pendulum-v1, PPO"),
    Task("Acrobot-v1", -90, "-83 (A2C, 500 k)", label="Acrobot-v1, A3C"),
    Task("LunarLander-v3", 200, "156 (A2C, 200 k), 242 (PPO, 1 M)", label="LunarLander-v3, PPO"),
    choose_algorithm("CartPole-v1", "ppo", 475, "500 (PPO, 100 k)"),
    choose_algorithm("CartPole-v1", "a2c", 475, "500 (A2C, 500 k)"),
    choose_algorithm("CartPole-v1", "impala", 475),
    choose_algorithm("CartPole-v1", "appo", 475),
    choose_algorithm("Pendulum-v1", "a3c", -200, "-163 (A2C, 1 M)"),
    choose_algorithm("Pendulum-v1", "sac", -200, "-157 (SAC, 20 k)"),
    choose_algorithm("Pendulum-v1", "td3", -200),
    choose_algorithm("Pendulum-v1", "tqc", -200),
    choose_algorithm("Acrobot-v1", "ppo", -90, "-74 (PPO, 1 M)"),
    choose_algorithm("LunarLander-v3", "a3c", 200, "156 (A2C, 200 k)"),
    choose_algorithm("LunarLander-v3", "dqn", 200),
    Task("MountainCarContinuous-v0", 90, "91 (A2C, 100 k), 88 (PPO, 20 k)"),
]


def one_seed(task: Task, seed: int, place: Path, extra: list[str]) -> dict[str, Any]:
    """Train and evaluate once."""
    run = place / f"{task.name.replace('/', '-').replace(', ', '-')}-{seed}"
    slipstream = [sys.executable, "-m", "slipstream"]
    train = [*slipstream, "train", task.env, "--seed", str(seed), "--run", str(run), "--json", *task.options, *extra]
    evaluate = [*slipstream, "eval", str(run), "--episodes", "100", "--json"]
    begun = time.monotonic()
    trained = subprocess.run(train, capture_output=True, text=True)
    wall = time.monotonic() - begun
    found: dict[str, Any] = {"task": task.name, "seed": seed, "wall": wall}
    if trained.returncode != 0:
        return {**found, "reached": False, "error": trained.stderr[-2000:]}
    t = json.loads(trained.stdout)
    evaluated = subprocess.run(evaluate, capture_output=True, text=True)
    if evaluated.returncode != 0:
        return {**found, "reached": False, "error": evaluated.stderr[-2000:]}
    e = json.loads(evaluated.stdout)
    reached = e["mean"] >= task.target if task.above else e["mean"] < task.target
    return {
        **found,
        "reached": reached,
        "steps": t["steps"],
        "steps_per_second": t["steps_per_second"],
        "training_return": t["mean_return"],
        "workers": t["workers"],
        "update": t["update"],
        "success_rate": e.get("success_rate"),
        **{k: e[k] for k in ("mean", "std", "iqm", "iqm_low", "iqm_high", "minimum", "maximum")},
    }


def report(task: Task, runs: list[dict[str, Any]]) -> list[str]:
    """Markdown of one environment: a line for each seed, and a summary."""
    good = [r for r in runs if "error" not in r]
    threshold = f"{'>=' if task.above else '<'} {task.target:g}"
    lines = [
        f"## {task.name}",
        "",
        f"Threshold: mean over 100 evaluated episodes {threshold}. Published: {task.published}.",
        "",
        "| seed | mean | IQM (95 % interval) | std | succeeded | steps | steps/s | wall, s | reached |",
        "| --- | --- | --- | --- | --- | --- | --- | --- | --- |",
    ]
    for r in runs:
        if "error" in r:
            lines.append(
                f"| {r['seed']} | failed: {r['error'].strip().splitlines()[-1]} | | | | | | {r['wall']:.0f} | |"
            )
            continue
        success = "-" if r["success_rate"] is None else f"{r['success_rate']:.0%}"
        lines.append(
            f"| {r['seed']} | {r['mean']:.1f} | {r['iqm']:.1f} ({r['iqm_low']:.1f} to {r['iqm_high']:.1f}) | "
            f"{r['std']:.1f} | {success} | {r['steps']:,} | {r['steps_per_second']:,.0f} | {r['wall']:.0f} | "
            f"{'yes' if r['reached'] else 'no'} |"
        )
    if good:
        means = [r["mean"] for r in good]
        lines += [
            "",
            f"Median of the seeds {statistics.median(means):.1f} (least {min(means):.1f}, greatest {max(means):.1f}); "
            f"{sum(r['reached'] for r in runs)} of {len(runs)} seeds reach the threshold; median wall "
            f"{statistics.median(r['wall'] for r in good):.0f} s.",
        ]
    return [*lines, ""]


def main(known: list[Task] = TASKS, about: str | None = __doc__) -> int:
    """Run the environments one after another; results so far are written after every seed."""
    parser = argparse.ArgumentParser(description=about, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--envs", nargs="*", default=[], help="parts of names; default: every environment")
    parser.add_argument("--seeds", type=int, default=5)
    parser.add_argument("--out", type=Path, help="write OUT.json and OUT.md")
    parser.add_argument("--train", nargs=argparse.REMAINDER, default=[], help="options for slipstream train; the last")
    a = parser.parse_args()
    tasks = [t for t in known if not a.envs or any(word.lower() in t.name.lower() for word in a.envs)]
    cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count()
    text = [
        "# Environments with their presets",
        "",
        f"{time.strftime('%Y-%m-%d')}, {platform.machine()}, {cores} cores, Python {platform.python_version()}. "
        f"{a.seeds} seeds each; deterministic policy, normalization frozen, raw returns.",
        "",
    ]
    everything: list[dict[str, Any]] = []
    with tempfile.TemporaryDirectory(prefix="slipstream-envs-") as place:
        for task in tasks:
            runs: list[dict[str, Any]] = []
            for seed in range(a.seeds):
                r = one_seed(task, seed, Path(place), a.train)
                runs.append(r)
                everything.append(r)
                told = "failed" if "error" in r else f"mean {r['mean']:.1f}, {r['steps']:,} steps"
                print(f"{task.name} seed {seed}: {told}, {r['wall']:.0f} s", file=sys.stderr, flush=True)
                if a.out:
                    a.out.with_suffix(".json").write_text(json.dumps(everything, indent=1))
                    a.out.with_suffix(".md").write_text("\n".join([*text, *report(task, runs)]))
            text += report(task, runs)
    print("\n".join(text))
    return 0 if all(r["reached"] for r in everything) else 1
