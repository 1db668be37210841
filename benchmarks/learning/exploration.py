"""Deep sea, whose treasure chance finds once in 2^rows episodes: how soon each way of exploring finds it, and its cost.

    python -m benchmarks.learning.exploration  # 10 to 30 rows, 5 seeds
    python -m benchmarks.learning.exploration --cost  # steps/s of CartPole with each, beside those without: 3 minutes

Deep sea is learned by one worker.
"""

from __future__ import annotations

import argparse
import json
import statistics
import tempfile
from pathlib import Path
from typing import Any

import slipstream as ss

GREEDY = {"explore_start": 1.0, "explore_end": 0.02, "explore_steps": 20_000}
WAYS: dict[str, dict[str, Any]] = {
    "a3c": {"explore": "none"},
    "a3c, counts": {"explore": "counts"},
    "dqn, random actions": {"algorithm": "dqn", "explore": "none", "algo": GREEDY},
    "dqn, counts": {"algorithm": "dqn", "explore": "counts"},
    "dqn, ucb": {"algorithm": "dqn", "explore": "ucb"},
}


def found(rows: int, way: dict[str, Any], seed: int, episodes: int) -> float:
    """Episodes until half of the last 100 found the treasure (infinite: never)."""
    options = {"workers": 1, **way, "algo": dict(way.get("algo", {}))}
    if "algorithm" not in way:
        options["algo"]["rollout_steps"] = rows
    with tempfile.TemporaryDirectory() as place:
        ss.train(
            "deep-sea",
            env_kwargs={"size": rows},
            total_steps=rows * episodes,
            seed=seed,
            target_return=0.5,
            run=f"{place}/r",
            show="none",
            **options,
        )
        lines = [json.loads(line) for line in Path(place, "r", "metrics.jsonl").read_text().splitlines()]
    return next((m["steps"] / rows for m in lines if (m.get("success_rate") or 0.0) >= 0.5), float("inf"))


def cost(turns: int) -> None:
    """Print what is left of the steps/s of CartPole, which costs nearly nothing itself."""
    print("| algorithm | explore | steps/s of those without, median (least to most) |\n| --- | --- | --- |")
    for algorithm, steps in (("a3c", 80_000), ("ppo", 12_000), ("dqn", 12_000)):
        rates: dict[str, list[float]] = {
            "none": [],
            "counts": [],
            "rnd": [],
            **({"ucb": []} if algorithm == "dqn" else {}),
        }
        for seed in range(turns):
            for explore, found_rates in rates.items():
                with tempfile.TemporaryDirectory() as place:
                    run = ss.train(
                        "CartPole-v1",
                        algorithm=algorithm,
                        explore=explore,
                        total_steps=steps,
                        seed=seed,
                        target_return=None,
                        run=f"{place}/r",
                        show="none",
                    )
                found_rates.append(run.steps_per_second)
        for explore in list(rates)[1:]:
            left = [a / b for a, b in zip(rates[explore], rates["none"], strict=True)]
            print(
                f"| {algorithm} | {explore} | {statistics.median(left):.2f} ({min(left):.2f} to {max(left):.2f}) |",
                flush=True,
            )


def main() -> None:
    """Print a table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", type=int, nargs="+", default=[10, 20, 30])
    parser.add_argument("--episodes", type=int, default=10_000)
    parser.add_argument("--seeds", type=int, default=5)
    parser.add_argument(
        "--ways", nargs="+", default=list(WAYS), choices=list(WAYS), metavar="WAY", help=", ".join(WAYS)
    )
    parser.add_argument("--cost", action="store_true", help="measure steps/s in place of that")
    a = parser.parse_args()
    if a.cost:
        cost(a.seeds)
        return
    print("| rows | | episodes until found, by seed |\n| ---: | --- | --- |")
    for rows in a.rows:
        for name in a.ways:
            runs = [found(rows, WAYS[name], seed, a.episodes) for seed in range(a.seeds)]
            said = " · ".join("never" if n == float("inf") else f"{n:,.0f}" for n in runs)
            print(f"| {rows} | {name} | {said} |", flush=True)


if __name__ == "__main__":
    main()
