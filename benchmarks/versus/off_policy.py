"""Steps a second of SAC and TD3 while they learn, beside Stable-Baselines3: one update a step, in turn, in one run.

Both with batches of 256, networks of 256 and 256 units and one environment; steps are counted from the first update on.
Every contestant is a fresh process with all cores to itself.

    pip install 'slipstream-rl[bench]'
    pip install sbx-rl                                               # if its JAX version is to take part, too
    python -m benchmarks.versus.off_policy  # Pendulum-v1, SAC
    python -m benchmarks.versus.off_policy --algos sac td3 --env HalfCheetah-v5 --turns 3
"""

from __future__ import annotations

import argparse
import importlib
import importlib.util
import json
import statistics
import subprocess
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

START = 1_000  # steps before the first update
OURS = {
    "Slipstream, 1 learner": ["--replay.learners", "1"],
    "Slipstream, 2 learners, dense products": ["--replay.learners", "2", "--net.sparse", "False"],
    "Slipstream, 2 learners": ["--replay.learners", "2"],  # the default
}
THEIRS = {  # name -> library, and its threads (0: as it likes)
    "Stable-Baselines3, 1 thread": ("stable_baselines3", 1),
    "Stable-Baselines3, 2 threads": ("stable_baselines3", 2),
    "sbx": ("sbx", 0),
}


def ours(algorithm: str, env: str, steps: int, options: list[str]) -> float:
    """Steps a second of `slipstream train`."""
    with TemporaryDirectory() as place:
        run = f"{place}/run"
        train = [sys.executable, "-m", "slipstream", "train", env, "--algo", algorithm, "--run", run, "--json"]
        plain = ["--replay.start", str(START), "--replay.batch", "256", "--net.hidden", "256", "256"]
        subprocess.run(
            [*train, "--total-steps", str(steps + START), *plain, *options], check=True, stdout=subprocess.DEVNULL
        )
        lines = [json.loads(line) for line in Path(run, "metrics.jsonl").read_text().splitlines()]
    begun = next(line for line in lines if line["updates"] > 0)
    return float((lines[-1]["updates"] - begun["updates"]) / (lines[-1]["wall"] - begun["wall"]))


def theirs(name: str, algorithm: str, env: str, steps: int) -> float:
    """Steps a second of another library, measured in this process."""
    import torch
    from stable_baselines3.common.callbacks import BaseCallback

    library, threads = THEIRS[name]
    if threads:
        torch.set_num_threads(threads)

    class FromFirstUpdate(BaseCallback):
        """Notes when learning begins."""

        begun = 0.0

        def _on_step(self) -> bool:
            if self.num_timesteps == START + 50:
                self.begun = time.monotonic()
            return True

    options: dict[str, Any] = {"learning_rate": 1e-3, "batch_size": 256, "train_freq": 1, "gradient_steps": 1}
    if library == "stable_baselines3":
        options["device"] = "cpu"
    made = getattr(importlib.import_module(library), algorithm.upper())
    model = made("MlpPolicy", env, learning_starts=START, policy_kwargs={"net_arch": [256, 256]}, **options)
    watch = FromFirstUpdate()
    model.learn(steps + START, callback=watch)
    return (steps - 50) / (time.monotonic() - watch.begun)


def bound(seconds: float = 2.0) -> float:
    """Updates a second of one core that does nothing but SAC's 16 dense products of 256 x 256 x 256 an update."""
    import torch

    torch.set_num_threads(1)
    a, b, out = torch.rand(256, 256), torch.rand(256, 256), torch.empty(256, 256)
    begun, updates = time.monotonic(), 0
    while time.monotonic() - begun < seconds:
        for _ in range(16):
            torch.mm(a, b, out=out)
        updates += 1
    return updates / (time.monotonic() - begun)


def main() -> int:
    """Run all in turn and print the table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--env", default="Pendulum-v1")
    parser.add_argument("--algos", nargs="+", default=["sac"], choices=("sac", "td3"))
    parser.add_argument("--steps", type=int, default=1_500, help="steps that are measured")
    parser.add_argument("--turns", type=int, default=5)
    parser.add_argument("--side", help=argparse.SUPPRESS)
    a, options = parser.parse_known_args()
    if a.side:
        print(theirs(a.side, a.algos[0], a.env, a.steps))
        return 0
    others = [name for name, (library, _) in THEIRS.items() if importlib.util.find_spec(library)]
    if not others:
        parser.error("nobody to compare with; install Stable-Baselines3: pip install 'slipstream-rl[bench]'")
    for algorithm in a.algos:
        rates: dict[str, list[float]] = {name: [] for name in (*OURS, *others)}
        bounds = []
        for _ in range(a.turns):
            bounds.append(bound())
            for name, own in OURS.items():
                rates[name].append(ours(algorithm, a.env, a.steps, [*own, *options]))
            for name in others:
                side = ["--env", a.env, "--algos", algorithm, "--steps", str(a.steps), "--side", name]
                alone = [sys.executable, __file__, *side]
                found = subprocess.run(alone, check=True, stdout=subprocess.PIPE, text=True)
                rates[name].append(float(found.stdout.split()[-1]))
        print(f"\n{algorithm} on {a.env} | steps/s, median (least to most)\n--- | ---")
        for name, found_rates in rates.items():
            print(f"{name} | {statistics.median(found_rates):.0f} ({min(found_rates):.0f} to {max(found_rates):.0f})")
        print(f"one core that multiplies dense matrices only | {statistics.median(bounds):.0f}")
        for library in ("Stable-Baselines3", "sbx"):
            turns = list(zip(*(rates[name] for name in others if name.startswith(library)), strict=True))
            for name in OURS if turns else ():
                ratios = [x / max(y) for x, y in zip(rates[name], turns, strict=True)]
                ratio, spread = statistics.median(ratios), f"{min(ratios):.2f} to {max(ratios):.2f}"
                print(f"{name} / {library} at its best: {ratio:.2f} ({spread})")
    return 0


if __name__ == "__main__":
    sys.exit(main())
