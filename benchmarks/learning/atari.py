"""The Atari preset: Pong until a mean return of 18, and the Atari-5 estimate of the median human-normalized score.

    python -m benchmarks.learning.atari pong --seeds 3   # about 5 minutes each on two cores
    python -m benchmarks.learning.atari workers          # Pong with eight workers under PPO, A3C and A2C
    python -m benchmarks.learning.atari five             # 30 to 50 minutes for each game

Runs are kept in --runs; a second call takes the finished ones as they are and resumes the others. Atari-5 (Aitchison et
al. 2023, arXiv 2210.02019) plays with sticky actions; a game's score is the mean of its last 100 training episodes.
"""

from __future__ import annotations

import argparse
import json
import math
from pathlib import Path

import slipstream as ss
from benchmarks.common.figures import about

TO_18 = {"total_steps": 2_000_000, "target_return": 18}
GAMES = {  # weight in the estimate, score of random play, score of a human
    "BattleZone": (0.3820, 2_360.0, 37_187.5),
    "DoubleDunk": (0.0679, -18.55, -16.4),
    "NameThisGame": (0.3108, 2_292.35, 8_049.0),
    "Phoenix": (0.1241, 761.4, 7_242.6),
    "Qbert": (0.0805, 163.88, 13_455.0),
}


def trained(env: str, run: Path, **options: object) -> dict[str, float]:
    """The result of a run, which is trained, resumed or only read."""
    file = run / "result.json"
    if not file.exists():
        result = ss.resume(run, show="none") if run.exists() else ss.train(env, run=run, show="none", **options)
        file.write_text(json.dumps(result.summary))
    return json.loads(file.read_text())


def pong(runs: Path, seeds: int) -> None:
    """Print the steps and minutes to 18 of each seed."""
    print("| seed | steps to 18 | minutes | steps/s | deterministic policy |\n| --- | --- | --- | --- | --- |")
    for seed in range(1, seeds + 1):
        run = runs / f"pong-{seed}"
        r = trained("PongNoFrameskip-v4", run, seed=seed, **TO_18)
        reached = f"{r['solved_at']:,} | {r['seconds_to_solved'] / 60:.1f}" if r["solved_at"] else "never | "
        print(f"| {seed} | {reached} | {r['steps_per_second']:,.0f} | {ss.evaluate(run, 8).mean:.1f} |", flush=True)


def compare_algorithms(runs: Path) -> None:
    """Print the steps to 18 with eight workers."""
    print("| algorithm | steps to 18 | last mean return |\n| --- | --- | --- |")
    for algorithm, core in (("ppo", "none"), ("a3c", "lstm"), ("a2c", "lstm")):
        options = {"algorithm": algorithm, "net.core": core, "workers": 8, "seed": 1}
        r = trained("PongNoFrameskip-v4", runs / f"pong-{algorithm}", **TO_18, **options)
        print(f"| {algorithm} | {r['solved_at'] or 'never'} | {r['mean_return']:.1f} |", flush=True)


def five(runs: Path, steps: int, games: list[str]) -> None:
    """Print each game's score, and the estimate 10^(sum of w log10(1 + h)) - 1 if all were played."""
    print("| game | random play | score | human-normalized | steps/s |\n| --- | --- | --- | --- | --- |")
    exponent = 0.0
    for game in games:
        weight, random, human = GAMES[game]
        r = trained(f"ALE/{game}-v5", runs / f"{game}-{steps}", total_steps=steps)
        normalized = 100 * (r["mean_return"] - random) / (human - random)
        exponent += weight * math.log10(1 + max(normalized, 0))
        scores = f"{random:,.0f} | {r['mean_return']:,.1f} | {normalized:.0f} %"
        print(f"| {game} | {scores} | {r['steps_per_second']:,.0f} |", flush=True)
    if set(games) == set(GAMES):
        print(f"\nestimated median over 57 games: {10**exponent - 1:.0f} %")


def main() -> None:
    """Train and print a table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("part", choices=("pong", "workers", "five"))
    parser.add_argument("--runs", type=Path, default=Path("runs/atari"))
    parser.add_argument("--seeds", type=int, default=3, help="of Pong")
    parser.add_argument("--steps", type=int, default=2_500_000, help="of each of the five games")
    parser.add_argument("--games", nargs="+", default=list(GAMES), choices=list(GAMES))
    a = parser.parse_args()
    print(about()["machine"])
    if a.part == "pong":
        pong(a.runs, a.seeds)
    elif a.part == "workers":
        compare_algorithms(a.runs)
    else:
        five(a.runs, a.steps, a.games)


if __name__ == "__main__":
    main()
