"""The Atari presets: Pong until a mean return of 18 in 100 episodes, and games on which nothing was tuned.

    python -m benchmarks.learning.atari pong [--release CHECKOUT]  # PPO with Muon and with Adam, in turns
    python -m benchmarks.learning.atari workers [--only a3c ...]   # eight workers; draws docs/images/pong-workers.png
    python -m benchmarks.learning.atari peer --python PYTHON       # Sample Factory, after PPO with eight workers
    python -m benchmarks.learning.atari speed                      # steps/s with Muon against Adam
    python -m benchmarks.learning.atari unseen                     # both on Breakout and Qbert, after 1 M steps
    python -m benchmarks.learning.atari breakout --release CHECKOUT  # A3C's preset beside another, after 500,000 steps
    python -m benchmarks.learning.atari five                       # the Atari-5 estimate

A run of Pong takes 3 to 20 minutes on two cores. Runs are kept in --runs; a second call takes the finished ones as they
are and resumes the others. Atari-5 (Aitchison et al. 2023, arXiv 2210.02019) plays with sticky actions. A game's score
is the mean of its last 100 training episodes.
"""

from __future__ import annotations

import argparse
import json
import math
import statistics
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from benchmarks.common.figures import about, median_and_range
from benchmarks.common.kept_runs import THIS_CHECKOUT, train_once
from benchmarks.learning.picture import draw
from benchmarks.versus.sample_factory import SIDE

PONG = "PongNoFrameskip-v4 --no-verdict"
TO_18 = f"{PONG} --total-steps 2_000_000 --target-return 18"
TO_18_OR_LIMIT = f"{PONG} --total-steps 1_200_000 --algo.schedule-steps 2_000_000 --target-return 18"
EIGHT_WORKERS = {
    "a3c-replay": "--algo a3c",
    "a2c-replay": "--algo a2c --algo.replays 2 --algo.learning-rate 7e-4 --algo.entropy 0.003",
    "ppo": "--algo ppo",
    "a3c": "--algo a3c --algo.replays 0",
    "a2c": "--algo a2c",
    "a3c-lstm": "--algo a3c --algo.replays 0 --net.core lstm",
    "a3c-stale": "--algo a3c --algo.replays 0 --algo.no-fresh-gradients",
}
PICTURED = {"a3c-replay": "A3C", "a2c": "A2C", "ppo": "PPO"}  # the others get one seed
SAME_WORK = {  # Muon's presets; Adam's have smaller batches
    "a3c": "--algo.rollout-steps 64 --algo.fresh-gradients --algo.replays 0",
    "ppo": "--algo.rollout-steps 64 --algo.minibatches 2 --algo.decoupled True --net.torso biasfree",
}
PICTURE = THIS_CHECKOUT / "docs" / "images" / "pong-workers.png"
GAMES = {  # weight in the estimate, score of random play, score of a human
    "BattleZone": (0.3820, 2_360.0, 37_187.5),
    "DoubleDunk": (0.0679, -18.55, -16.4),
    "NameThisGame": (0.3108, 2_292.35, 8_049.0),
    "Phoenix": (0.1241, 761.4, 7_242.6),
    "Qbert": (0.0805, 163.88, 13_455.0),
}
HEAD = "| | seed | steps to 18 | minutes | steps/s | staleness |\n" + "| --- " * 6 + "|"


def print_row(name: str, seed: int, summary: dict[str, Any]) -> None:
    """Print a run of Pong below `HEAD`."""
    reached = f"only {summary['mean_return']:.1f} after {summary['steps']:,} | {summary['seconds'] / 60:.1f}"
    if summary["solved_at"]:
        reached = f"{summary['solved_at']:,} | {summary['seconds_to_solved'] / 60:.1f}"
    speed = f"{summary['steps_per_second']:,.0f}"
    print(f"| {name} | {seed} | {reached} | {speed} | {summary['staleness_mean']:.1f} |", flush=True)


def list_sides(release: Path) -> list[tuple[str, str, Path]]:
    """List the name, the option and the checkout of each optimizer's preset."""
    return [("muon", "--algo.optimizer muon", THIS_CHECKOUT), ("adam", "--net.torso nips", release)]


def time_optimizers(runs: Path, seeds: list[int], release: Path) -> None:
    """Print the steps and minutes to 18 of PPO."""
    print(HEAD)
    seconds: dict[str, list[float]] = {}
    for seed in seeds:
        for name, option, checkout in list_sides(release):
            summary = train_once(f"{TO_18} {option} --seed {seed}", runs / f"pong-{name}-{seed}", checkout)
            seconds.setdefault(name, []).append(summary["seconds_to_solved"] or math.inf)
            print_row(name, seed, summary)
    ratio = statistics.median(seconds["muon"]) / statistics.median(seconds["adam"])
    print(f"\nMuon's median time, as a fraction of Adam's: {ratio:.2f}")


def train_eight_workers(name: str, seed: int, run: Path) -> dict[str, Any]:
    """Return the summary of a run of Pong."""
    return train_once(f"{TO_18_OR_LIMIT} {EIGHT_WORKERS[name]} --workers 8 --seed {seed}", run)


def compare_algorithms(runs: Path, seeds: list[int], names: list[str]) -> None:
    """Print the steps to 18 with eight workers, and draw the curves."""
    print(HEAD)
    pictured: dict[str, list[Path]] = {}
    for name in names:
        for seed in seeds if name in PICTURED else seeds[:1]:
            run = runs / f"pong-{name}-{seed}"
            print_row(name, seed, train_eight_workers(name, seed, run))
            if name in PICTURED:
                pictured.setdefault(PICTURED[name], []).append(run)
    if len(pictured) == len(PICTURED):
        draw(pictured, 18, None, str(PICTURE))


def race_sample_factory(runs: Path, seed: int, python: Path, factor: float) -> None:
    """Give Sample Factory a multiple of PPO's time to 18."""
    print(HEAD)
    ours = train_eight_workers("ppo", seed, runs / f"pong-ppo-{seed}")
    print_row("ppo", seed, ours)
    arguments = f"--target 18 --steps 10000000 --seconds {factor * ours['seconds']} --seed {seed}"
    done = subprocess.run([python, SIDE, *arguments.split()], capture_output=True, text=True, check=False)
    if done.returncode:
        raise SystemExit(done.stderr)
    theirs = json.loads(done.stdout)
    theirs |= {"seconds_to_solved": theirs["seconds"], "staleness_mean": math.nan}
    if theirs["mean_return"] is None:
        theirs["mean_return"] = math.nan
    print_row("Sample Factory", seed, theirs)


def compare_speeds(seeds: list[int]) -> None:
    """Print the steps/s of short runs with either optimizer, in turns."""
    print("| algorithm | Adam | Muon | ratio |\n| --- | --- | --- | --- |")
    for algorithm, shape in SAME_WORK.items():
        speeds: dict[str, list[float]] = {"adam": [], "muon": []}
        for seed in seeds:
            for optimizer, found in speeds.items():
                arguments = f"{PONG} --algo {algorithm} {shape} --algo.optimizer {optimizer} --seed {seed}"
                arguments += " --total-steps 12_288"
                with tempfile.TemporaryDirectory() as place:
                    found.append(train_once(arguments, Path(place) / "run")["steps_per_second"])
        ratios = [muon / adam for adam, muon in zip(*speeds.values(), strict=True)]
        cells = [*(median_and_range(found, ",.0f") for found in speeds.values()), median_and_range(ratios, ".2f")]
        print(f"| {algorithm} | {' | '.join(cells)} |", flush=True)


def play_unseen_games(runs: Path, algorithms: list[str], steps: int, release: Path) -> None:
    """Print the scores after so many steps."""
    print("| game | algorithm | optimizer | score | steps/s |\n" + "| --- " * 5 + "|")
    for algorithm in algorithms:
        for game in ("Breakout", "Qbert"):
            for name, option, checkout in list_sides(release):
                arguments = f"{game}NoFrameskip-v4 --algo {algorithm} --total-steps {steps} --seed 1 --no-verdict"
                summary = train_once(f"{arguments} {option}", runs / f"{game}-{algorithm}-{steps}-{name}", checkout)
                figures = f"{summary['mean_return']:,.1f} | {summary['steps_per_second']:,.0f}"
                print(f"| {game} | {algorithm} | {name} | {figures} |", flush=True)


def play_beside_release(runs: Path, steps: int, release: Path) -> None:
    """Print A3C's score on Breakout with eight workers, by the preset of this checkout and by that of another."""
    print("| checkout | score | minutes |\n| --- | --- | --- |")
    for name, checkout in (("this", THIS_CHECKOUT), ("release", release)):
        arguments = f"BreakoutNoFrameskip-v4 --algo a3c --workers 8 --total-steps {steps} --seed 3 --no-verdict"
        summary = train_once(arguments, runs / f"breakout-{name}-{steps}", checkout)
        print(f"| {name} | {summary['mean_return']:,.1f} | {summary['seconds'] / 60:.1f} |", flush=True)


def estimate_median(runs: Path, steps: int, games: list[str]) -> None:
    """Print each game's score, and the estimate 10^(sum of w log10(1 + h)) - 1 if all were played."""
    print("| game | random play | score | human-normalized | steps/s |\n| --- | --- | --- | --- | --- |")
    exponent = 0.0
    for game in games:
        weight, random, human = GAMES[game]
        summary = train_once(f"ALE/{game}-v5 --total-steps {steps} --no-verdict", runs / f"{game}-{steps}")
        normalized = 100 * (summary["mean_return"] - random) / (human - random)
        exponent += weight * math.log10(1 + max(normalized, 0))
        scores = f"{random:,.0f} | {summary['mean_return']:,.1f} | {normalized:.0f} %"
        print(f"| {game} | {scores} | {summary['steps_per_second']:,.0f} |", flush=True)
    if set(games) == set(GAMES):
        print(f"\nestimated median over 57 games: {10**exponent - 1:.0f} %")


def main() -> None:
    """Train and print a table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("part", choices=("pong", "workers", "peer", "speed", "unseen", "breakout", "five"))
    parser.add_argument("--runs", type=Path, default=Path("runs/atari"))
    parser.add_argument("--seeds", type=int, nargs="+", default=[1, 2, 3], help="of Pong")
    parser.add_argument("--release", type=Path, default=THIS_CHECKOUT, help="another checkout, with its kernels built")
    parser.add_argument("--only", nargs="+", choices=list(EIGHT_WORKERS), help="the algorithms of workers or unseen")
    parser.add_argument("--steps", type=int, help="of each game; default: 1 M for unseen, 2.5 M for five")
    parser.add_argument("--python", type=Path, default=Path("sf/bin/python"), help="which has Sample Factory")
    parser.add_argument("--factor", type=float, default=10.0, help="of our time, after which the peer is stopped")
    parser.add_argument("--games", nargs="+", default=list(GAMES), choices=list(GAMES))
    a = parser.parse_args()
    print(about()["machine"])
    if a.part == "pong":
        time_optimizers(a.runs, a.seeds, a.release)
    elif a.part == "workers":
        compare_algorithms(a.runs, a.seeds, a.only or list(EIGHT_WORKERS))
    elif a.part == "peer":
        race_sample_factory(a.runs, a.seeds[0], a.python, a.factor)
    elif a.part == "speed":
        compare_speeds(a.seeds)
    elif a.part == "breakout":
        play_beside_release(a.runs, a.steps or 500_000, a.release)
    elif a.part == "unseen":
        play_unseen_games(a.runs, a.only or ["a3c", "ppo"], a.steps or 1_000_000, a.release)
    else:
        estimate_median(a.runs, a.steps or 2_500_000, a.games)


if __name__ == "__main__":
    main()
