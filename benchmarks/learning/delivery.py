"""The best mean of training beside the return of the delivered policy, for learners that may collapse on CartPole.

    python -m benchmarks.learning.delivery [--algorithms a2c a3c dqn] [--seeds 0 1 ... 9] [--speed]

No run should deliver under 450 after its training has reached 475. The policy plays 100 episodes in a plain loop.
`--speed` instead measures the steps/s of 200,000 steps with and without keeping the peak, in turns.
"""

from __future__ import annotations

import argparse
import tempfile
from contextlib import nullcontext
from statistics import fmean, median, quantiles
from typing import Any
from unittest.mock import patch

import gymnasium as gym

import slipstream as ss
from slipstream.training.answer.peak import PeakPolicy

ENV = "CartPole-v1"
TARGET = 475
LEAST_RETURN = 450
WINDOW = 100
EPISODES = 100
FIRST_SEED = 10**6
SPEED_STEPS = 200_000


def measure_return(run: ss.Result) -> float:
    """Play the delivered policy in Gymnasium's own loop."""
    policy = ss.load(run)
    env = gym.make(ENV)
    total = 0.0
    for seed in range(FIRST_SEED, FIRST_SEED + EPISODES):
        obs, _ = env.reset(seed=seed)
        policy.reset()
        is_over = False
        while not is_over:
            obs, reward, terminated, truncated, _ = env.step(policy.act(obs))
            total += float(reward)
            is_over = terminated or truncated
    return total / EPISODES


def report_delivery(algorithm: str, seed: int) -> bool:
    """Print the row of one run, and tell whether it has delivered too little."""
    returns: list[float] = []

    def note_episode(progress: Any, episode: Any) -> None:
        returns.append(episode.total_reward)

    with tempfile.TemporaryDirectory() as folder:
        run = ss.train(ENV, algorithm=algorithm, seed=seed, run=folder, show="none", on_episode=note_episode)
        delivered = measure_return(run)
    best = max(fmean(returns[first : first + WINDOW]) for first in range(max(1, len(returns) - WINDOW + 1)))
    assert run.verdict is not None
    cells = [algorithm, seed, f"{run.steps:,}", f"{best:.0f}", run.verdict.delivery, f"{delivered:.0f}"]
    print(f"| {' | '.join(map(str, cells))} |", flush=True)
    return best >= TARGET and delivered < LEAST_RETURN


def measure_speed(algorithm: str, seed: int, keeps_peak: bool) -> float:
    """Measure the steps/s of a run without a target."""
    options: dict[str, Any] = {"total_steps": SPEED_STEPS, "target_return": None, "verdict": False, "show": "none"}
    switch = nullcontext() if keeps_peak else patch.object(PeakPolicy, "poll", lambda self: None)
    with tempfile.TemporaryDirectory() as folder, switch:
        return ss.train(ENV, algorithm=algorithm, seed=seed, run=folder, **options).steps_per_second


def report_speed(algorithm: str, seeds: list[int]) -> None:
    """Print the median speeds of one algorithm, and the median and the quartiles of the pairs' costs."""
    pairs = [(measure_speed(algorithm, seed, True), measure_speed(algorithm, seed, False)) for seed in seeds]
    kept, without = map(median, zip(*pairs, strict=True))
    low, cost, high = quantiles([1 - first / second for first, second in pairs], method="inclusive")
    print(f"| {algorithm} | {kept:,.0f} | {without:,.0f} | {cost:.1%} ({low:.1%} to {high:.1%}) |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--algorithms", nargs="+", default=["a2c", "a3c", "dqn"])
    parser.add_argument("--seeds", nargs="+", type=int, default=list(range(10)))
    parser.add_argument("--speed", action="store_true")
    args = parser.parse_args()
    if args.speed:
        print("| algorithm | steps/s with the peak | without | cost |\n| --- | --- | --- | --- |")
        for algorithm in args.algorithms:
            report_speed(algorithm, args.seeds)
        return
    print("| algorithm | seed | steps | best training mean | delivery | its return |\n" + "| --- " * 6 + "|")
    misses = [report_delivery(algorithm, seed) for algorithm in args.algorithms for seed in args.seeds]
    print(f"\n{sum(misses)} of {len(misses)} runs deliver under {LEAST_RETURN} after training has reached {TARGET}")


if __name__ == "__main__":
    main()
