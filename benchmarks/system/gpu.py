"""Checks a GPU: whether it learns what the CPU learns, how fast, and how busy it is. It takes about five minutes.

    python -m benchmarks.system.gpu [--device cuda:1] [--parts results speed] [--env ALE/Pong-v5] [--algorithm dqn]

results: the largest relative error of each algorithm's first updates, against the CPU's from the same experience.
speed: the same time for each configuration, in turns; medians with their ranges. `GPU busy` needs the extra gpu.
The exit code is 1 if a result differs by more than rounding.
"""

from __future__ import annotations

import argparse
import json
import statistics
import tempfile
from itertools import pairwise

import slipstream as ss
from benchmarks.common.figures import about, median_and_range
from benchmarks.system.lockstep import compare_updates
from slipstream.nets.device import find_device
from slipstream.planning.devices import find_gpu

MAX_ERROR = 0.05  # a GPU's convolutions round to TF32, and Adam magnifies the rounding of tiny gradients
COLUMNS = {"steps/s": ",.0f", "host CPU ms/step": ".3g", "learner busy": ".0%", "GPU busy": ".0%"}


def check_results(device: str, env: str) -> bool:
    """Print the error of each algorithm that has a learner, and tell whether all are small."""
    early = {"replay.start": 256, "algo.epsilon": 1e-5}
    cases = [
        (env, {"algorithm": "ppo", "algo.epochs": 1, "algo.minibatches": 8}),
        ("CartPole-v1", {"algorithm": "appo"}),
        ("CartPole-v1", {"algorithm": "impala", "net.core": "lstm"}),
        ("CartPole-v1", {"algorithm": "dqn", **early}),
        *(("Pendulum-v1", {"algorithm": name, **early}) for name in ("sac", "td3", "tqc", "xqc")),
    ]
    print("\n| algorithm | environment | error |\n| --- | --- | --- |")
    errors = []
    for name, options in cases:
        errors += (own := list(compare_updates(name, options, device).values()))
        print(f"| {options['algorithm']} | {name} | {max(own):.1e} |", flush=True)
    return all(error < MAX_ERROR for error in errors)


def measure_speed(env: str, seconds: float, options: dict[str, object]) -> dict[str, float]:
    """Train once, and return those of the `COLUMNS` that apply."""
    with tempfile.TemporaryDirectory() as place:
        limits = {"total_steps": 10**9, "target_return": None, "limits.max_seconds": seconds, "verdict": False}
        run = ss.train(env, run=f"{place}/run", show="none", **limits, **options)
        lines = [json.loads(line) for line in (run.directory / "metrics.jsonl").read_text().splitlines()]
    lines = [line for line in lines[:-1] if line["updates"]]  # after the start of the device
    if len(lines) < 2 or not (steps := lines[-1]["steps"] - lines[0]["steps"]):
        raise SystemExit(f"--seconds {seconds:g} is too short: only {run.steps} steps were made")
    cpu = sum(b["cores_busy"] * (b["wall"] - a["wall"]) for a, b in pairwise(lines))
    figures = {"steps/s": steps / (lines[-1]["wall"] - lines[0]["wall"]), "host CPU ms/step": 1000 * cpu / steps}
    for column, metric in (("learner busy", "learner_busy_share"), ("GPU busy", "gpu_busy_share")):
        if values := [line[metric] for line in lines[1:] if metric in line]:
            figures[column] = statistics.mean(values)
    return figures


def compare_speeds(arguments: argparse.Namespace) -> None:
    """Print the speed of the CPU, of a learner on the device, and of that with an inference server."""
    device = arguments.device
    variants = {
        "CPU": {},
        f"learner on {device}": {"device": device},
        f"learner and inference server on {device}": {"device": device, "split.inference": "server"},
    }
    turns = {name: [] for name in variants}
    for _ in range(arguments.turns):
        for name, options in variants.items():
            turns[name].append(measure_speed(arguments.env, arguments.seconds, options | {"algo": arguments.algorithm}))
    print(f"\n| {arguments.env}, {arguments.algorithm} | {' | '.join(COLUMNS)} |\n|{' --- |' * (1 + len(COLUMNS))}")
    for name, runs in turns.items():
        cells = (
            median_and_range([run[c] for run in runs], form) if c in runs[0] else "" for c, form in COLUMNS.items()
        )
        print(f"| {name} | {' | '.join(cells)} |")


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--parts", nargs="+", choices=["results", "speed"], default=["results", "speed"])
    parser.add_argument("--env", default="ALE/Pong-v5")
    parser.add_argument("--algorithm", default="ppo", help="of the part speed")
    parser.add_argument("--device", default=find_gpu())
    parser.add_argument("--turns", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=25.0, help="of each training")
    arguments = parser.parse_args()
    try:
        if find_device(arguments.device).type == "cpu":
            parser.error("torch finds no GPU; see slipstream doctor")
        print(about()["machine"])
        agrees = "results" not in arguments.parts or check_results(arguments.device, arguments.env)
        if "speed" in arguments.parts:
            compare_speeds(arguments)
    except ss.ConfigError as error:
        parser.error(str(error))
    raise SystemExit(0 if agrees else f"an error exceeds {MAX_ERROR}")


if __name__ == "__main__":
    main()
