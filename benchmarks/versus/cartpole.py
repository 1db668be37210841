"""CartPole-v1 until solved: Slipstream beside Stable-Baselines3 and a textbook Hogwild A3C, in turn, in one run.

Every contestant is a fresh process, timed from the start of its command to its end, and stops when the mean
return of its last 100 episodes reaches 475. Contestants take turns seed by seed, so a slow minute of the machine
hits all of them. Memory is the proportional set size of the whole process tree, sampled from here for all alike.
Steps a second are counted with learning on, from the first step to the last. Runs that do not solve are counted
with the steps and time they used and named; none is left out.

    pip install 'slipstream-rl[bench]'
    python -m benchmarks.versus.cartpole  # 5 seeds of each, about 10 minutes on two quiet cores
    python -m benchmarks.versus.cartpole --quick  # 1 seed of each: does everything run?
    python -m benchmarks.versus.cartpole --install-size  # what the core install adds to torch + gymnasium
"""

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
from pathlib import Path
from typing import Any

from benchmarks.common.time_to_target import TARGET, Contestant, every_seed, one_run, table, values

HERE = Path(__file__).resolve().parent
TORCH = "torch==2.13.0"
# the textbook script has not solved the task within 200,000 steps: it is run for its speed
CAP = {"sb3-a2c": 300_000, "sb3-ppo": 150_000, "hogwild": 60_000, "slipstream": 500_000}

# -- contestants -----------------------------------------------------------------------------------


def contestants(extra: list[str]) -> list[Contestant]:
    """Everyone that takes part, in the order of a turn."""
    me, train = str(HERE / "cartpole.py"), ("-m", "slipstream", "train", "CartPole-v1", "--json")
    cap = ("--total-steps", str(CAP["slipstream"]), *extra)
    return [
        Contestant("slipstream-2", "Slipstream, 2 workers", (*train, "--workers", "2", *cap), ours=True),
        Contestant("slipstream-1", "Slipstream, 1 worker", (*train, "--workers", "1", *cap), ours=True),
        Contestant(
            "hogwild",
            "textbook Hogwild A3C, 2 processes",
            (str(HERE / "peers" / "hogwild_textbook.py"), "--max-steps", str(CAP["hogwild"])),
        ),
        Contestant("sb3-a2c", "Stable-Baselines3 A2C", (me, "--side", "sb3-a2c")),
        Contestant("sb3-ppo", "Stable-Baselines3 PPO", (me, "--side", "sb3-ppo")),
    ]


def stable_baselines(side: str, seed: int) -> dict[str, Any]:
    """Train A2C or PPO of Stable-Baselines3 with the published tuned settings (rl-baselines3-zoo).

    A2C: 8 copies x 5 steps, RMSProp 7e-4, no entropy bonus. PPO: 8 copies x 32 steps, batches of 256, 20 epochs,
    lambda 0.8, gamma 0.98, learning rate 1e-3 and clip range 0.2 falling linearly to 0 over 100,000 steps, no
    entropy bonus. The cap of PPO leaves the finished policy 100 whole episodes.
    """
    import torch
    from stable_baselines3 import A2C, PPO
    from stable_baselines3.common.callbacks import BaseCallback
    from stable_baselines3.common.env_util import make_vec_env

    torch.set_num_threads(1)  # faster than two for these networks

    class UntilSolved(BaseCallback):
        """Notes the first step; stops at the target."""

        def __init__(self) -> None:
            super().__init__()
            self.first, self.solved_at = 0.0, None

        def _on_training_start(self) -> None:
            self.first = time.monotonic()

        def _on_step(self) -> bool:
            done = self.model.ep_info_buffer
            if len(done) == 100 and sum(e["r"] for e in done) / 100 >= TARGET:
                self.solved_at = self.num_timesteps
            return self.solved_at is None

    env = make_vec_env("CartPole-v1", 8, seed=seed)
    cap = CAP[side]
    if side == "sb3-a2c":
        model = A2C("MlpPolicy", env, ent_coef=0.0, n_steps=5, learning_rate=7e-4, seed=seed, device="cpu")
    else:
        left = lambda remaining: max(0.0, 1.0 - (1.0 - remaining) * cap / 100_000)  # noqa: E731
        model = PPO(
            "MlpPolicy",
            env,
            n_steps=32,
            batch_size=256,
            n_epochs=20,
            gae_lambda=0.8,
            gamma=0.98,
            ent_coef=0.0,
            learning_rate=lambda r: 1e-3 * left(r),
            clip_range=lambda r: 0.2 * left(r),
            seed=seed,
            device="cpu",
        )
    watch = UntilSolved()
    model.learn(total_timesteps=cap, callback=watch)
    seconds = time.monotonic() - watch.first
    returns = [e["r"] for e in model.ep_info_buffer]
    return {
        "steps": model.num_timesteps,
        "seconds": seconds,
        "steps_per_second": model.num_timesteps / seconds,
        "solved_at": watch.solved_at,
        "mean_return": sum(returns) / len(returns),
        "first_step_clock": watch.first,
    }


# -- one run ---------------------------------------------------------------------------------------


# -- the table -------------------------------------------------------------------------------------


def ratio_lines(runs: list[dict[str, Any]]) -> list[str]:
    """Markdown: ratios of the medians, for the pairs of contestants that have run."""
    pairs = [
        *(("wall", peer, "slipstream-2") for peer in ("sb3-a2c", "sb3-ppo")),
        *(("steps_per_second", "slipstream-2", other) for other in ("sb3-a2c", "hogwild", "slipstream-1")),
    ]
    lines = ["| figure | of | ratio of medians |", "| --- | --- | --- |"]
    for key, one, other in pairs:
        if (above := values(runs, one, key)) and (below := values(runs, other, key)):
            lines.append(f"| {key} | {one} / {other} | {statistics.median(above) / statistics.median(below):.2f} |")
    return lines


def report(runs: list[dict[str, Any]], everyone: list[Contestant]) -> str:
    """All of it, in Markdown."""
    cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count()
    text = [
        f"# CartPole-v1 to {TARGET:.0f} over 100 episodes, {len({r['seed'] for r in runs})} seeds each",
        "",
        f"{time.strftime('%Y-%m-%d')}, {platform.machine()}, {cores} cores, Python {platform.python_version()}. "
        "Median (least to greatest); wall from the start of the command to its end.",
        "",
        *table(runs, everyone),
        "",
        *ratio_lines(runs),
        "",
        "Every seed:",
        "",
        *every_seed(runs, everyone),
        "",
    ]
    return "\n".join(text)


# -- install size ----------------------------------------------------------------------------------


def install_size() -> dict[str, Any]:
    """Megabytes that a core install adds to an environment that holds torch and gymnasium."""

    def bytes_of(place: Path) -> int:
        return sum(f.stat().st_size for f in place.rglob("*") if f.is_file() and not f.is_symlink())

    sizes = {}
    with tempfile.TemporaryDirectory(prefix="slipstream-size-") as place:
        for name, packages in (("base", [TORCH, "gymnasium"]), ("core", [TORCH, "gymnasium", str(HERE.parents[1])])):
            venv = Path(place) / name
            subprocess.run([sys.executable, "-m", "venv", str(venv)], check=True)
            for package in packages:
                pip = [str(venv / "bin" / "python"), "-m", "pip", "install", "-q", "--disable-pip-version-check"]
                subprocess.run([*pip, package], check=True)
            sizes[name] = bytes_of(venv) / 1e6
    added = sizes["core"] - sizes["base"]
    return {"base_mb": sizes["base"], "core_mb": sizes["core"], "added_mb": added}


# -- command ---------------------------------------------------------------------------------------


def main() -> int:
    """Run everybody in turn and print the table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", type=int, default=5, help="seeds of each contestant")
    parser.add_argument("--quick", action="store_true", help="one seed of each")
    parser.add_argument("--only", nargs="*", default=[], help="names of the contestants to run")
    parser.add_argument("--slipstream", nargs="*", default=[], metavar="OPTION", help="options for slipstream train")
    parser.add_argument("--install-size", action="store_true", help="measure only what the core install adds")
    parser.add_argument("--out", type=Path, help="write OUT.json and OUT.md")
    parser.add_argument("--side", choices=("sb3-a2c", "sb3-ppo"), help=argparse.SUPPRESS)
    parser.add_argument("--seed", type=int, default=0, help=argparse.SUPPRESS)
    a = parser.parse_args()
    if a.side:
        print(json.dumps(stable_baselines(a.side, a.seed)))
        return 0
    if a.install_size:
        size = install_size()
        print(f"core install adds {size['added_mb']:.1f} MB to {size['base_mb']:.0f} MB")
        if a.out:
            a.out.with_suffix(".json").write_text(json.dumps(size, indent=1))
        return 0

    everyone = [c for c in contestants(a.slipstream) if not a.only or c.name in a.only]
    seeds = range(1 if a.quick else a.seeds)
    runs: list[dict[str, Any]] = []
    for seed in seeds:
        for who in everyone:
            r = one_run(who, seed)
            runs.append(r)
            if "error" in r:
                told = f"failed: {r['error'].strip().splitlines()[-1]}"
            else:
                told = f"{'solved' if r['solved'] else 'NOT solved'} at {r['steps']:,} steps"
                told += f", {r['steps_per_second']:,.0f} steps/s, first step after {r['first_step']:.2f} s"
            print(f"seed {seed}  {who.name:<13} {r['wall']:6.1f} s  {told}", file=sys.stderr, flush=True)
        text = report(runs, everyone)
        if a.out:  # after every turn: a run that is ended early has shown something
            a.out.with_suffix(".md").write_text(text)
            a.out.with_suffix(".json").write_text(json.dumps({"runs": runs}, indent=1))
    print(text)
    return int(any("error" in r for r in runs))


if __name__ == "__main__":
    sys.exit(main())
