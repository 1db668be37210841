"""Whether the kernels and compiled graphs learn as eager torch does.

    python -m benchmarks.learning.routes [--seeds 5]

A cell has the mean return of the last episodes after each quarter of the steps: the median of the seeds. The last
column has each seed's final return.
"""

from __future__ import annotations

import argparse
import json
import statistics
import tempfile
from typing import Any

import slipstream as ss
from benchmarks.common.figures import about
from benchmarks.versus import common_networks as networks

EAGER = {"kernels": False, "compile": False}
PAIR = {"actor": networks.Actor, "critic": networks.Critic}
WORK: list[tuple[str, str, dict[str, Any], dict[str, Any]]] = [
    ("PPO, LayerNorm", "Acrobot-v1", {"network": networks.make_normalized, "total_steps": 60_000}, {}),
    ("PPO, attention", "Acrobot-v1", {"network": networks.Entities, "total_steps": 60_000}, {"compile": True}),
    ("SAC", "Pendulum-v1", {"algorithm": "sac", "network": PAIR, "total_steps": 10_000}, {"compile": True}),
]


def measure_curve(env: str, options: dict[str, Any], seed: int) -> list[float]:
    """Return the mean return after each quarter of the steps."""
    with tempfile.TemporaryDirectory() as place:
        quiet = {"verdict": False, "show": "none", "target_return": None, "watch": {"every": 0.05}}
        result = ss.train(env, **{"algorithm": "ppo"} | options | quiet, seed=seed, run=f"{place}/run")
        lines = [line for line in read_metrics(result) if line.get("return") is not None]
    marks = [options["total_steps"] * quarter / 4 for quarter in range(1, 5)]
    return [min(lines, key=lambda line: abs(line["steps"] - mark))["return"] for mark in marks]


def read_metrics(result: Any) -> list[dict[str, Any]]:
    """Read the lines of a run's metrics."""
    return [json.loads(line) for line in (result.directory / "metrics.jsonl").read_text(encoding="utf-8").splitlines()]


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", type=int, default=5)
    seeds = range(parser.parse_args().seeds)
    print(about()["machine"])
    print("\n| work | route | return after each quarter | final return of each seed |\n| --- | --- | --- | --- |")
    for title, env, options, fast in WORK:
        for route, changes in (("graph" if fast else "kernels", fast), ("eager", EAGER)):
            curves = [measure_curve(env, options | changes, seed) for seed in seeds]
            medians = ", ".join(f"{statistics.median(column):.0f}" for column in zip(*curves, strict=True))
            finals = " · ".join(f"{curve[-1]:.0f}" for curve in curves)
            print(f"| {title}, on {env} | {route} | {medians} | {finals} |", flush=True)


if __name__ == "__main__":
    main()
