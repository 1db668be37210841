"""Rank the candidates of a time budget greedily on development tasks.

    python -m benchmarks.learning.suite.portfolio [--seconds 20] [--only NAME ...]

Each candidate trains once on each task, on one core and for the same time: the demanding tasks, those of the suite on
which the default is weak, and easy ones. It has the options that it would have in a race of two minutes. The scores
are kept in portfolio_scores.json, and only missing ones are measured. The next member of the portfolio is the candidate
that most raises the mean of the best score so far (Salinas and Erickson 2024, arXiv 2311.02971). Pinning needs Linux.
"""

from __future__ import annotations

import argparse
import json
import math
import tempfile
from concurrent.futures import as_completed
from functools import cache
from pathlib import Path
from statistics import fmean
from unittest.mock import patch

import slipstream as ss
from benchmarks.learning.demanding import scoring as demanding
from benchmarks.learning.remedies import get_pool
from benchmarks.learning.suite import scoring as suite
from slipstream.config.values import nest_options
from slipstream.examination.planning import make_plan, make_request
from slipstream.planning import portfolio
from slipstream.training.race import trainer as turns

SCORES = Path(__file__).with_name("portfolio_scores.json")
SEED = 11
WINNER_SECONDS = 60  # for which the winner of a race of two minutes trains
EPISODES = 100  # of a demanding task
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
EASY_TASKS = ["pendulum", "acrobot", "lander-continuous"]
TASKS = [*demanding.DEVELOPMENT, *WEAK_TASKS, *EASY_TASKS]
LOWEST_SCORE = -1.0  # how far a failure is below the rule matters to nobody
Scores = dict[str, dict[str, float | None]]  # by task and candidate; None where the candidate does not apply


@cache
def measure_rules(task: str) -> list[float]:
    """Measure the returns of a demanding task that score 0 and 1."""
    return [demanding.play_rule(task, rule, EPISODES).mean() for rule in ("naive", "reference")]


def measure_score(task: str, candidate: str, seconds: float) -> float | None:
    """Train one candidate on one task, as the single trial of a time budget."""
    suite.silence_packages()
    env = demanding.TASKS[task] if task in demanding.TASKS else suite.TASKS[task].make
    plan = make_plan(*make_request(env, None, {"seed": SEED}))
    options = portfolio.list_candidates(plan, plan.facts.actions).get(candidate)
    if options is None:
        return None
    preference = turns.LONG_RUN_PREFERENCE if options else 1
    with (
        tempfile.TemporaryDirectory() as place,
        patch("slipstream.training.race.budget.list_candidates", lambda *_: {}),
        patch.object(turns, "LONG_RUN_SPEED_UP", turns.LONG_RUN_SPEED_UP * preference * WINNER_SECONDS / seconds),
    ):
        try:
            run = ss.train(
                env, time_budget=seconds, seed=SEED, run=f"{place}/run", show="none", **nest_options(options)
            )
        except ss.SlipstreamError:
            return None
        policy = ss.load(run)
    if task in demanding.TASKS:
        low, high = measure_rules(task)
        mean = demanding.play_policy(task, policy, episodes=EPISODES).mean()
    else:
        low, high = suite.measure_random_play(task), suite.TASKS[task].reference
        mean = suite.measure_policy(task, policy)
    return round(float((mean - low) / (high - low)), 2)


def complete_scores(tasks: list[str], candidates: list[str], seconds: float) -> Scores:
    """Measure the scores that the file lacks, one run on each core."""
    scores: Scores = json.loads(SCORES.read_text()) if SCORES.exists() else {}
    missing = [(task, name) for task in tasks for name in candidates if name not in scores.get(task, {})]
    pending = {get_pool().submit(measure_score, *pair, seconds): pair for pair in missing}
    for future in as_completed(pending):
        task, name = pending[future]
        scores.setdefault(task, {})[name] = future.result()
        SCORES.write_text(json.dumps(scores, indent=1, sort_keys=True) + "\n")
    return scores


def average_best_score(scores: Scores, members: list[str]) -> float:
    """Average the score of the best member over the tasks."""
    best = (
        max((s for name in members if (s := of_task[name]) is not None), default=-math.inf)
        for of_task in scores.values()
    )
    return fmean(max(LOWEST_SCORE, score) for score in best)


def order_candidates(scores: Scores, candidates: list[str]) -> list[str]:
    """Order the candidates greedily, after the default."""
    members = ["default"]
    while others := [name for name in candidates if name not in members]:
        members.append(max(others, key=lambda name: average_best_score(scores, [*members, name])))
    return members


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=20, help="of each run")
    parser.add_argument("--only", nargs="+", choices=TASKS, default=TASKS, metavar="NAME", help="tasks to measure")
    arguments = parser.parse_args()
    candidates = portfolio.load_portfolio()
    scores = complete_scores(arguments.only, list(candidates), arguments.seconds)
    scores = {task: of_task for task, of_task in scores.items() if of_task.keys() >= candidates.keys()}
    members = order_candidates(scores, list(candidates))
    for count, name in enumerate(members, 1):
        print(f"{average_best_score(scores, members[:count]):.2f}  {name}")


if __name__ == "__main__":
    main()
