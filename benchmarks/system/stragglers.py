"""One worker of several is five times as slow as the others: who waits for it? Each rule, until CartPole is solved.

    python -m benchmarks.system.stragglers --seeds 5
    python -m benchmarks.system.stragglers --env LunarLander-v3 --steps 300_000

Steps/s beside those of the same run without a slow worker, in turn. `lock`, `server` and `gossip` should lose what that
worker does not do, `sync` all but a fifth.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import statistics
import tempfile
import time
from pathlib import Path
from typing import Any

import gymnasium as gym

import slipstream as ss
from slipstream.config.presets import find_preset

RULES = ["lock", "server", "gossip", "sync"]
TIMES = 5  # as slow
LEAST = 1e-3  # s, slept at once: less than that the kernel makes longer


class Slowed(gym.Wrapper[Any, Any, Any, Any]):
    """The first process to step it takes as long as `TIMES` others, learning included."""

    def __init__(self, env: Any, claim: str) -> None:
        super().__init__(env)
        self.claim, self.slow, self.owed, self.since = claim, False, 0.0, 0.0

    def _claimed(self) -> bool:
        with contextlib.suppress(FileExistsError):
            os.close(os.open(self.claim, os.O_CREAT | os.O_EXCL))
            Path(self.claim).write_text(str(os.getpid()))
        with contextlib.suppress(OSError):
            return Path(self.claim).read_text() == str(os.getpid())
        return False

    def step(self, action: Any) -> Any:
        """One step, and a rest."""
        now = time.perf_counter()
        if not self.since:
            self.slow = bool(self.claim) and self._claimed()
        elif self.slow:
            self.owed += (TIMES - 1) * min(now - self.since, 0.1)
            if self.owed > LEAST:
                time.sleep(self.owed)
                self.owed = 0.0
        self.since = time.perf_counter()
        return self.env.step(action)


def make(name: str = "CartPole-v1", claim: str = "") -> gym.Env[Any, Any]:
    """An environment that is slow in one process, which leaves its number in the file `claim`."""
    return Slowed(gym.make(name), claim)


def one(env: str, rule: str, seed: int, steps: int, workers: int, slow: bool) -> Any:
    """One run."""
    with tempfile.TemporaryDirectory() as room:
        kwargs = {"name": env, "claim": str(Path(room) / "slow") if slow else ""}
        options = {**find_preset(env, "a3c"), "update": rule, "total_steps": steps, "copies": 1}
        return ss.train(
            make, env_kwargs=kwargs, seed=seed, workers=workers, run=Path(room) / "run", show="none", **options
        )


def main() -> None:
    """Print a table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--env", default="CartPole-v1")
    parser.add_argument("--steps", type=int, default=300_000, help="at most")
    parser.add_argument("--seeds", type=int, default=5)
    parser.add_argument("--workers", type=int, default=4)
    a = parser.parse_args()
    print("| rule | steps/s of those without a slow worker | solved | seconds to it, with a slow worker |")
    print("| --- | --- | --- | --- |", flush=True)
    for rule in RULES:
        shares, seconds = [], []
        for seed in range(a.seeds):
            plain, slowed = (one(a.env, rule, seed, a.steps, a.workers, slow) for slow in (False, True))
            shares.append(slowed.steps_per_second / plain.steps_per_second)
            seconds.append(slowed.summary["seconds_to_solved"])
        there = " · ".join("-" if s is None else f"{s:.0f}" for s in seconds)
        share = f"{statistics.median(shares):.2f} ({min(shares):.2f} to {max(shares):.2f})"
        print(f"| {rule} | {share} | {sum(s is not None for s in seconds)} of {a.seeds} | {there} |", flush=True)


if __name__ == "__main__":
    main()
