"""A run's verdict beside a long evaluation, on the demanding development tasks.

    python -m benchmarks.learning.demanding.verdicts [--seconds 30] [--episodes 2000] [--only NAME ...]

Each task gets a time budget, with its naive rule as `against`. A plain loop then plays the policy and the rule on
other seeds. The verdict holds if its interval contains that mean, and its comparison does not have the wrong sign.
"""

from __future__ import annotations

import argparse
import tempfile
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path

import slipstream as ss
from benchmarks.common.figures import about
from benchmarks.learning.demanding import scoring
from slipstream.watch.intervals import estimate_margin


def evaluate_long(name: str, run: Path, episodes: int) -> tuple[float, float, float]:
    """Return the policy's mean return, its margin, and the naive rule's mean return."""
    returns = scoring.play_policy(name, ss.load(run), episodes)
    return returns.mean(), estimate_margin(returns.tolist()), scoring.play_rule(name, "naive", episodes).mean()


def format_row(name: str, verdict: ss.Verdict, mean: float, margin: float, of_rule: float) -> str:
    """Put the verdict's figures beside those of the long evaluation."""
    rule = verdict.comparisons[0]
    is_wrong = rule.outcome == ("worse" if mean > of_rule else "better")
    holds = verdict.low <= mean <= verdict.high and not is_wrong
    cells = [
        name,
        f"{verdict.mean:,.4g} ({verdict.low:,.4g} to {verdict.high:,.4g})",
        f"{verdict.episodes:,}",
        rule.outcome,
        f"{mean:,.4g} ± {margin:,.2g}",
        f"{of_rule:,.4g}",
        "yes" if holds else "no",
    ]
    return f"| {' | '.join(cells)} |"


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=int, default=30)
    parser.add_argument("--episodes", type=int, default=2_000)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--only", nargs="+", choices=list(scoring.DEVELOPMENT), metavar="NAME")
    arguments = parser.parse_args()
    print(about()["machine"])
    with tempfile.TemporaryDirectory() as place, ProcessPoolExecutor(2, get_context("spawn")) as pool:
        runs = {}
        for name in arguments.only or scoring.DEVELOPMENT:
            runs[name] = ss.train(
                scoring.TASKS[name],
                against=scoring.NaiveRule(name),
                time_budget=arguments.seconds,
                seed=arguments.seed,
                run=Path(place, name),
                show="none",
            )
            print(f"\n{name}\n{runs[name].verdict}", flush=True)
        long = {name: pool.submit(evaluate_long, name, run.directory, arguments.episodes) for name, run in runs.items()}
        print("\n| task | verdict | episodes | against the rule | long evaluation | the rule in it | holds |")
        print("| --- " * 7 + "|")
        for name, run in runs.items():
            print(format_row(name, run.verdict, *long[name].result()), flush=True)


if __name__ == "__main__":
    main()
