"""Steps a second of each update rule beside `lock`, in turn, in one run: what a rule itself costs.

    python -m benchmarks.system.rules  # CartPole-v1, 2 workers, 9 turns of 3 s: about 3 minutes
    python -m benchmarks.system.rules --workers 4 --turns 5
    python -m benchmarks.system.rules --json  # one JSON object

Every turn trains with each rule for the same time, so a slow minute of the machine hits all of them; a ratio is that of
one turn.
"""

from __future__ import annotations

import argparse
import dataclasses
import json
import statistics

from benchmarks.common.runs import run_of
from slipstream.config.run import Rule
from slipstream.tools.tune.tuning import run_trial
from slipstream.training.train import train

RULES = {
    "lock": {},
    "hogwild": {"update": "hogwild"},
    "sync": {"update": "sync"},
    "server": {"update": "server"},
    "server, waiting for each": {"update": "server", "rule": Rule(pipeline=1)},
}


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").split("\n\n")[0])
    parser.add_argument("--env", default="CartPole-v1", help="environment, with its preset")
    parser.add_argument("--workers", type=int, default=2)
    parser.add_argument("--turns", type=int, default=9)
    parser.add_argument("--seconds", type=float, default=3.0, help="of each training")
    parser.add_argument("--json", action="store_true", help="print one JSON object")
    options = parser.parse_args()
    run = dataclasses.replace(run_of(options.env), workers=options.workers)
    found: dict[str, list[float]] = {name: [] for name in RULES}
    for _ in range(options.turns):
        for name, changes in RULES.items():
            one = run_trial(train, dataclasses.replace(run, **changes), options.seconds, 1.0)
            found[name].append(one.steps_per_second)
    ratios = {name: [a / b for a, b in zip(all_, found["lock"], strict=True)] for name, all_ in found.items()}
    if options.json:
        print(json.dumps({"steps_per_second": found, "of_lock": ratios}))
        return
    print("| rule | steps/s, median (least to most) | of `lock`, median (least to most) |")
    print("| --- | --- | --- |")
    for name, speeds in found.items():
        r = ratios[name]
        print(
            f"| {name} | {statistics.median(speeds):,.0f} ({min(speeds):,.0f} to {max(speeds):,.0f}) | "
            f"{statistics.median(r):.2f} ({min(r):.2f} to {max(r):.2f}) |"
        )


if __name__ == "__main__":
    main()
