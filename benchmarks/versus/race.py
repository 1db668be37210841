"""Score over wall time: Slipstream's preset beside Stable-Baselines3 with its published settings, in turn.

    pip install 'slipstream-rl[mujoco,atari,bench,plot]'
    python -m benchmarks.versus.race  # HalfCheetah-v5, three seeds of five minutes a side
    python -m benchmarks.versus.race --env PongNoFrameskip-v4 --seeds 1 --minutes 30 --times 10
    pip install 'slipstream-rl[robotics]'                          # needs an older MuJoCo
    python -m benchmarks.versus.race --env FetchPush-v4 --seeds 1 --minutes 40 --times 3

Each side has the whole machine in its turn. Time counts from the first step of training. The score is the mean return
of the last 100 episodes, as both sides say it while they learn, and a run of Pong ends at 18. That of a robot arm is
the share of episodes that reach the goal with the likeliest actions, in the last three evaluations of 50 each, and a
run ends at 0.9; Stable-Baselines3's clock rests while it plays them, ours goes on. Its published network of three
layers of 512 units and batches of 2,048 make 2.6 steps/s on two cores, so it has 256 of each here, with which it
makes 33. Ctrl-C while it learns ends its turn, and what it has reached counts.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

import numpy as np

import slipstream as ss

HERE = Path(__file__).resolve().parent
ENOUGH = {"HalfCheetah-v5": None, "PongNoFrameskip-v4": 18.0, "FetchPush-v4": 0.9}  # at which a run ends
EVERY, EPISODES, LAST = 10_000, 50, 3  # an arm's evaluations: steps between them, their length, and how many count
Curve = list[tuple[float, float]]  # (seconds, score)


def arm(env: str) -> bool:
    """Whether the score is a share of successes."""
    return env.startswith("Fetch")


def ours(env: str, seed: int, seconds: float) -> Curve:
    """Slipstream, as `slipstream train` does it by itself."""
    options: dict[str, Any] = {} if ENOUGH[env] is None else {"target_return": ENOUGH[env]}
    if arm(env):
        found: list[float] = []

        def learned(run: Any, evaluation: dict[str, Any]) -> None:
            found.append(evaluation["success_rate"])
            if len(found) >= LAST and statistics.mean(found[-LAST:]) >= ENOUGH[env]:
                run.stop("learned")

        options = {"evaluate_every": EVERY, "evaluate_episodes": EPISODES, "on_evaluation": learned}
    with tempfile.TemporaryDirectory() as place:
        ss.train(env, seed=seed, run=f"{place}/run", show="none", limits={"max_seconds": seconds}, **options)
        lines = [json.loads(line) for line in Path(place, "run", "metrics.jsonl").read_text().splitlines()]
    if not arm(env):
        return [(m["wall"], m["return"]) for m in lines if m["return"] is not None and m["wall"] <= seconds]
    scores = {m["evaluation_steps"]: m["evaluation_success_rate"] for m in lines if m.get("evaluation_steps")}
    return smooth([(next(m["wall"] for m in lines if m["steps"] >= at), score) for at, score in scores.items()])


def theirs(env: str, seed: int, seconds: float) -> Curve:
    """Stable-Baselines3 in a process of its own."""
    side = [
        sys.executable,
        str(HERE / "peers" / "stable_baselines_side.py"),
        "--env",
        env,
        "--seed",
        str(seed),
        "--seconds",
        str(seconds),
        "--enough",
        str(ENOUGH[env] or "inf"),
    ]
    if arm(env):
        side += ["--every", str(EVERY), "--episodes", str(EPISODES), "--last", str(LAST)]
    environment = {**os.environ, "CUDA_VISIBLE_DEVICES": ""}
    before = signal.signal(signal.SIGINT, signal.SIG_IGN)  # it hears Ctrl-C, too
    done = subprocess.run(side, check=True, stdout=subprocess.PIPE, text=True, env=environment)
    signal.signal(signal.SIGINT, before)
    curve = [tuple(p) for p in json.loads(done.stdout.splitlines()[-1])]
    return smooth(curve) if arm(env) else curve


def smooth(curve: Curve) -> Curve:
    """At each time the mean of the last evaluations."""
    scores = [score for _, score in curve]
    return [(t, statistics.mean(scores[max(0, i + 1 - LAST) : i + 1])) for i, (t, _) in enumerate(curve)]


def draw(env: str, curves: dict[str, list[Curve]], out: str) -> None:
    """The median of the seeds, and the band between the worst and the best."""
    import matplotlib

    matplotlib.use("Agg")
    import matplotlib.pyplot as plt

    figure, axis = plt.subplots(figsize=(6, 3.2))
    for (name, runs), color in zip(curves.items(), ("#1f77b4", "#7f7f7f"), strict=True):
        grid = np.linspace(max(c[0][0] for c in runs), min(c[-1][0] for c in runs), 200)
        rows = np.array([np.interp(grid, *zip(*c, strict=True)) for c in runs])
        axis.plot(grid / 60, np.median(rows, 0), color=color, label=name)
        if len(runs) > 1:
            axis.fill_between(grid / 60, rows.min(0), rows.max(0), color=color, alpha=0.15, linewidth=0)
    axis.set_xlabel("minutes of training on the same machine")
    axis.set_ylabel("share of episodes that succeed" if arm(env) else "mean return, last 100 episodes")
    count = len(next(iter(curves.values())))
    axis.set_title(f"{env}, {count} seeds: median and range" if count > 1 else f"{env}, one seed", fontsize=10)
    axis.legend(frameon=False)
    figure.tight_layout()
    figure.savefig(out, dpi=130)


def reached(curve: Curve, score: float) -> str:
    """Minutes until a score."""
    return next((f"{t / 60:.1f}" for t, found in curve if found >= score), f"not within {curve[-1][0] / 60:.0f}")


def main() -> None:
    """Take turns, print what was reached, and draw it."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--env", default="HalfCheetah-v5", choices=ENOUGH)
    parser.add_argument("--seeds", type=int, default=3)
    parser.add_argument("--minutes", type=float, default=5.0)
    parser.add_argument("--times", type=float, default=1.0, help="how much longer than ours the other side may take")
    parser.add_argument("--out", default="", help="the picture; docs/race-ENV.png where not given")
    a = parser.parse_args()
    curves: dict[str, list[Curve]] = {"Slipstream": [], "Stable-Baselines3": []}
    for seed in range(a.seeds):
        seconds = 60 * a.minutes
        for (name, runs), train in zip(curves.items(), (ours, theirs), strict=True):
            runs.append(train(a.env, seed, seconds))
            if not runs[-1]:
                sys.exit(f"{name} had no score within {seconds / 60:.1f} minutes: give --minutes more")
            shown = " · ".join(f"{t / 60:.1f} min {score:,.2f}" for t, score in runs[-1][-8:])
            print(f"seed {seed}  {name}, its last scores: {shown}", flush=True)
            seconds = a.times * (seconds if ENOUGH[a.env] is None else runs[-1][-1][0])
    score = ENOUGH[a.env] or statistics.median(c[-1][1] for c in curves["Stable-Baselines3"])
    print(f"\nminutes until {score:,.1f}{'' if ENOUGH[a.env] else ', the median of Stable-Baselines3 at the end'}:")
    for name, runs in curves.items():
        print(f"  {name}: " + " · ".join(reached(c, score) for c in runs))
    out = a.out or f"docs/race-{a.env.lower()}.png"
    draw(a.env, curves, out)
    print(f"wrote {out}")


if __name__ == "__main__":
    main()
