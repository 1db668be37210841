"""Actors that compute their own network against actors that ask the inference server; the learner on a GPU or not.

    python -m benchmarks.system.gpu  # ALE/Pong-v5 by impala, on a GPU if torch finds one: 2 minutes
    python -m benchmarks.system.gpu --device cpu --workers 8  # the processor alone
    python -m benchmarks.system.gpu --env CartPole-v1 --json  # one JSON object

Every turn trains each way for the same time, so a slow minute of the machine hits all of them. Figures are medians
over the turns (least to greatest): environment steps a second; processor time of all processes for each, which other
work on the machine changes less; how much of the time the learner was not waiting for rollouts; and of an inference
server how many observations met in a forward pass, and how busy it was. The lines above say on what it was measured.
"""

from __future__ import annotations

import argparse
import json
import statistics
import tempfile
from itertools import pairwise
from pathlib import Path
from typing import Any

import torch

import slipstream as ss
from benchmarks.common.figures import about

COLUMNS = {
    "steps_per_second": "steps/s",
    "core_ms": "core-ms a step",
    "learner_busy": "learner busy",
    "inference_batch_mean": "observations a pass",
    "inference_busy_share": "inference server busy",
}


def ways(device: str) -> dict[str, dict[str, Any]]:
    """What is compared: settings by their name."""
    asking = {"split.inference": "server", "device": device}
    found: dict[str, dict[str, Any]] = {"actors compute, learner on the CPU": {}}
    if device != "cpu":
        found[f"actors compute, learner on {device}"] = {"device": device}
    return found | {f"inference server and learner on {device}": asking}


def measured(options: argparse.Namespace, more: dict[str, Any]) -> dict[str, float]:
    """One training."""
    with tempfile.TemporaryDirectory() as place:
        run = ss.train(
            options.env, algorithm=options.algorithm, run=Path(place) / "run", show="none", workers=options.workers,
            copies=options.copies, total_steps=10**12, target_return=None, record=False,
            limits={"max_seconds": options.seconds}, watch={"tensorboard": False, "checkpoint_every": 0.0},
            **{"split.batch": options.batch, **more},
        )  # fmt: skip
        lines = [json.loads(line) for line in (run.directory / "metrics.jsonl").read_text().splitlines()]
    s = run.summary
    if len(lines) < 3 or not s["steps"]:
        raise SystemExit(f"--seconds {options.seconds:g} is too short: only {s['steps']} steps were made")
    spent = sum(b["cores_busy"] * (b["wall"] - a["wall"]) for a, b in pairwise(lines) if "cores_busy" in b)
    own = {
        "core_ms": 1000 * spent / max(1, lines[-1]["steps"] - lines[0]["steps"]),
        "learner_busy": 1 - s["phases"]["learner_idle"] / s["seconds"],
    }
    return {name: s[name] for name in COLUMNS if name in s} | own


def cell(name: str, values: list[float]) -> str:
    """Median (least to greatest)."""
    if not values:
        return "-"
    form = {"steps_per_second": "{:,.0f}", "core_ms": "{:.3g}", "inference_batch_mean": "{:.1f}"}.get(name, "{:.0%}")
    middle, least, most = (form.format(f(values)) for f in (statistics.median, min, max))
    return f"{middle} ({least} to {most})"


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").split("\n\n")[0])
    parser.add_argument("--env", default="ALE/Pong-v5", help="environment, with its preset")
    parser.add_argument("--algorithm", default="impala", help="one with actors and a learner")
    parser.add_argument("--device", default="cuda" if torch.cuda.is_available() else "cpu")
    parser.add_argument("--workers", type=int, default=0, help="actors; 0: one for each usable core")
    parser.add_argument("--copies", type=int, default=8, help="environment copies of each")
    parser.add_argument("--batch", type=int, default=1, help="rollouts in each batch of the learner")
    parser.add_argument("--turns", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=15.0, help="of each training")
    parser.add_argument("--json", action="store_true", help="print one JSON object")
    options = parser.parse_args()
    what = torch.cuda.get_device_name(options.device) if options.device != "cpu" else "no GPU"
    all_ = ways(options.device)
    found: dict[str, list[dict[str, float]]] = {name: [] for name in all_}
    for _ in range(options.turns):
        for name, more in all_.items():
            found[name].append(measured(options, more))
    if options.json:
        print(json.dumps({"machine": about(), "device": options.device, "name": what, "measured": found}))
        return
    print("\n".join(f"{k}: {v}" for k, v in about().items()))
    print(f"device: {options.device} ({what}); {options.env} by {options.algorithm}\n")
    print(f"| | {' | '.join(COLUMNS.values())} |\n|{' --- |' * (1 + len(COLUMNS))}")
    for name, turns in found.items():
        print(f"| {name} | {' | '.join(cell(c, [t[c] for t in turns if c in t]) for c in COLUMNS)} |")


if __name__ == "__main__":
    main()
