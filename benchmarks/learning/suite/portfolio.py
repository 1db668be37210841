"""Choose the portfolio of a time budget greedily on development tasks, and write it into the package.

    python -m benchmarks.learning.suite.portfolio [--size 8] [--jobs 2]

Each candidate trains once on each task, with one worker and the task's steps. The scores are kept in
portfolio_scores.json, and only missing ones are measured. The next member of the portfolio is the candidate that most
raises the mean of the best score so far (Salinas and Erickson 2024, arXiv 2311.02971).
"""

from __future__ import annotations

import argparse
import json
from concurrent.futures import ProcessPoolExecutor, as_completed
from pathlib import Path
from statistics import fmean

import gymnasium as gym
import yaml

from benchmarks.learning.suite.scoring import TASKS, measure_default, measure_random_play, silence_packages

SCORES = Path(__file__).with_name("portfolio_scores.json")
PORTFOLIO = Path(__file__).parents[3] / "src" / "slipstream" / "config" / "portfolio.yaml"
SEED = 11
# Where the default already scores 1, no candidate can raise the best score.
WEAK_TASKS = [
    "bsuite-discounting",
    "four-room",
    "resources",
    "frozen-lake-8x8",
    "bsuite-deep-sea",
    "swimmer",
    "count-recall",
    "lander-wind",
    "noisy-position",
    "bsuite-umbrella",
    "noisy-pendulum",
]
# The options under `any` apply to every action space; a candidate without them needs its section for the space.
CANDIDATES = {
    "default": {"any": {}},
    "long horizon": {"any": {"algo.gamma": 0.999, "algo.gae_lambda": 0.99}},
    "short horizon": {"any": {"algo.gamma": 0.9, "algo.gae_lambda": 0.8}, "discrete": {"algo.entropy": 0.01}},
    "LSTM": {"any": {"net.core": "lstm", "algo.learning_rate": 1e-3}, "discrete": {"algo.entropy": 0.005}},
    "LSTM with a short horizon": {
        "any": {"net.core": "lstm", "algo.gamma": 0.9, "algo.gae_lambda": 0.5},
        "discrete": {"algo.entropy": 0.01},
    },
    "less noise": {
        "any": {"algo.learning_rate": 1e-3},
        "discrete": {"algo.entropy": 0.005},
        "continuous": {"net.log_std": -1.2, "correlated_noise": 0.0},
    },
    "more noise": {"discrete": {"algo.entropy": 0.2}, "continuous": {"net.log_std": 0.3, "correlated_noise": 0.8}},
    "exploration bonus": {
        "any": {"explore": "counts", "explore_bonus": 1.0, "explore_until": 1e30},
        "discrete": {"algo.entropy": 0.02},
    },
    "off-policy": {
        # Normalization would magnify the small costs of a sparse task beyond the bonus.
        "discrete": {"algorithm": "dqn", "explore": "counts", "normalize_rewards": False},
        "continuous": {"algorithm": "sac", "net.hidden": [64, 64], "replay.updates_per_step": 0.25},
    },
    "DQN": {"discrete": {"algorithm": "dqn"}},
}
Scores = dict[str, dict[str, float | None]]  # by task and candidate; None where the candidate does not apply


def measure_score(task: str, candidate: str) -> float | None:
    """Train one candidate on one task."""
    sections = CANDIDATES[candidate]
    kind = "continuous" if isinstance(TASKS[task].make().action_space, gym.spaces.Box) else "discrete"
    if not {"any", kind} & set(sections):
        return None
    low = measure_random_play(task)
    mean = measure_default(
        task, SEED, workers=1, waits=False, step_cost="cheap", **sections.get("any", {}), **sections.get(kind, {})
    )
    return round((mean - low) / (TASKS[task].reference - low), 2)


def complete_scores(jobs: int) -> Scores:
    """Measure the scores that the file lacks."""
    scores: Scores = json.loads(SCORES.read_text()) if SCORES.exists() else {}
    missing = [(task, name) for task in WEAK_TASKS for name in CANDIDATES if name not in scores.get(task, {})]
    with ProcessPoolExecutor(jobs, initializer=silence_packages) as pool:
        pending = {pool.submit(measure_score, *pair): pair for pair in missing}
        for future in as_completed(pending):
            task, name = pending[future]
            scores.setdefault(task, {})[name] = future.result()
            SCORES.write_text(json.dumps(scores, indent=1, sort_keys=True) + "\n")
    return scores


def average_best_score(scores: Scores, members: list[str]) -> float:
    """Average the score of the best member over the tasks."""
    return fmean(max(s for name in members if (s := scores[task][name]) is not None) for task in WEAK_TASKS)


def choose_portfolio(scores: Scores, size: int) -> list[str]:
    """Order the candidates greedily, after the default."""
    members = ["default"]
    while len(members) < min(size, len(CANDIDATES)):
        others = [name for name in CANDIDATES if name not in members]
        members.append(max(others, key=lambda name: average_best_score(scores, [*members, name])))
    return members


def main() -> None:
    """Measure, print and write."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--size", type=int, default=8)
    parser.add_argument("--jobs", type=int, default=2, help="runs at the same time")
    arguments = parser.parse_args()
    scores = complete_scores(arguments.jobs)
    members = choose_portfolio(scores, arguments.size)
    for count, name in enumerate(members, 1):
        print(f"{average_best_score(scores, members[:count]):.2f}  {name}")
    heading = "# The attempts of a time budget, in order. Written by `python -m benchmarks.learning.suite.portfolio`.\n"
    PORTFOLIO.write_text(heading + yaml.safe_dump({name: CANDIDATES[name] for name in members}, sort_keys=False))


if __name__ == "__main__":
    main()
