"""Learning and acting with an LSTM as Slipstream computes it, beside torch's own.

    python -m benchmarks.micro.lstm  # a minute

Rollouts of 16 steps with 4 columns, forward and backward. An episode begins at one step in 30, as where a lost life
ends one, in 1,000, or never. Both sides take turns.
"""

from __future__ import annotations

import argparse
import os
import statistics
import sys
from collections.abc import Callable
from typing import Any

from benchmarks.common.turns import timed
from slipstream.config.machine import SINGLE_THREADED

STEPS, COLUMNS = 16, 4
ROLLOUTS = 20


def sides(size: int, rate: float) -> dict[str, dict[str, Callable[[], Any]]]:
    """Learning from rollouts, and acting a step, each with both."""
    import torch

    from slipstream.nets.cores import LSTM

    torch.manual_seed(0)
    x, state = torch.randn(STEPS, COLUMNS, size, requires_grad=True), torch.randn(COLUMNS, 2 * size)
    rollouts = [torch.rand(STEPS, COLUMNS) < rate for _ in range(ROLLOUTS)]

    def learn(core: LSTM) -> None:
        for starts in rollouts:
            core(x, state, starts, carry=False)[0].sum().backward()

    def act(core: LSTM) -> None:
        with torch.inference_mode():
            core(x[:1], state, rollouts[0][:1])

    torchs, ours = LSTM(size, size), LSTM(size, size)
    ours.compiled = True
    return {
        "learning": {"torch": lambda: learn(torchs), "ours": lambda: learn(ours)},
        "acting": {"torch": lambda: act(torchs), "ours": lambda: act(ours)},
    }


def main() -> int:
    """The table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--turns", type=int, default=15, help="measurements of each side")
    turns = parser.parse_args().turns
    os.environ.update(SINGLE_THREADED)
    import torch

    torch.set_num_threads(1)
    print("| units | episodes begin | | torch, ms | ours, ms | times as fast |\n| --- | --- | --- | --- | --- | --- |")
    for size in (64, 256):
        for rate, said in ((1 / 30, "1 step in 30"), (1 / 1000, "1 in 1,000"), (0.0, "never")):
            for work, both in sides(size, rate).items():
                if work == "acting" and rate:
                    continue
                took = timed(both, ROLLOUTS if work == "learning" else 1, turns)
                ratios = [a / b for a, b in zip(took["torch"], took["ours"], strict=True)]
                cells = [f"{statistics.median(took[k]):.2f}" for k in ("torch", "ours")]
                ratio = f"**{statistics.median(ratios):.1f}** ({min(ratios):.1f} to {max(ratios):.1f})"
                print(f"| {size} | {said} | {work} | {' | '.join(cells)} | {ratio} |", flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
