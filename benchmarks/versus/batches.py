"""Batched simulators: the time to a return beside Brax, PufferLib and another checkout; a tuning; and the memory.

    .venv-jax/bin/python -m benchmarks.versus.batches playground pufferlib
    .venv-published/bin/python -m benchmarks.versus.batches aircraft tuning memory --other CHECKOUT

`make test-jax` and `make published` create those environments. Each side runs in a new interpreter, with an empty cache
of compilations. Its time begins before its imports, and ends when its return reaches the target: for Slipstream the
mean of the last 100 episodes of training. A peer is stopped after `PATIENCE` times Slipstream's time.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import sys
import tempfile
import time
from functools import partial
from pathlib import Path
from typing import Any

BEGUN = time.perf_counter()
PLAYGROUND = {"PointMass": 800.0, "ReacherEasy": 800.0}  # no default was chosen on these
PUFFER_COPIES, PUFFER_RETURN = 512, 195.0
AIRCRAFT, AIRCRAFT_COPIES, PID_RETURN = "plane3d_circle", 256, 130.4
PATIENCE, MIN_PATIENCE_SECONDS, MAX_SECONDS = 4, 30.0, 400.0
PEERS = "benchmarks.versus.peers.batch_trainers"
HERE = "benchmarks.versus.batches"
MARK = "figures: "


def report(**figures: object) -> None:
    """Print figures for the calling process, which takes the last ones."""
    print(f"\n{MARK}{json.dumps(figures)}", flush=True)


def train_to_target(env: Any, target: float, seed: int, **options: Any) -> None:
    """Train with the default options."""
    import slipstream as ss

    with tempfile.TemporaryDirectory() as place:
        run = ss.train(env, seed=seed, target_return=target, verdict=False, show="none", run=f"{place}/run", **options)
        seconds = time.perf_counter() - BEGUN
        waiting = run.summary["wait_share"]
        report(
            seconds=seconds,
            training=run.seconds,
            steps=run.steps,
            is_reached=run.solved_at is not None,
            waiting=waiting,
        )


def train_on_pufferlib(seed: int) -> None:
    """Train on its CartPole."""
    from pufferlib.ocean.cartpole.cartpole import Cartpole

    train_to_target(Cartpole, PUFFER_RETURN, seed, env_kwargs={"num_envs": PUFFER_COPIES})


def train_aircraft(seed: int, copies: int = AIRCRAFT_COPIES, **options: Any) -> None:
    """Train from scratch until the PID's return."""
    from benchmarks.learning.published.batched_plants import Plants

    train_to_target(Plants, PID_RETURN, seed, env_kwargs={"name": AIRCRAFT, "copies": copies}, **options)


def tune_aircraft(seed: int) -> None:
    """Give the PID and its gains two minutes, and score the policy in the author's episodes."""
    import slipstream as ss
    from benchmarks.learning.published.batched_plants import Plants
    from benchmarks.learning.published.plants import PID, list_gains, measure_gain

    base = partial(PID, AIRCRAFT)
    options: dict[str, Any] = {"base": base, "tune": list_gains(AIRCRAFT), "time_budget": 120, "show": "none"}
    with tempfile.TemporaryDirectory() as place:
        kwargs = {"name": AIRCRAFT, "copies": AIRCRAFT_COPIES}
        run = ss.train(Plants, env_kwargs=kwargs, seed=seed, run=f"{place}/run", **options)
        report(gain=measure_gain(AIRCRAFT, ss.load(run, base=base)), verdict=str(run.verdict).splitlines()[0])


def measure(module: str, call: str, seconds: float = MAX_SECONDS, checkout: Path | None = None) -> dict[str, Any]:
    """Make a call in a new interpreter, and return its last figures with its peak memory."""
    from benchmarks.common.kept_runs import THIS_CHECKOUT
    from benchmarks.common.watching import watched

    path = os.pathsep.join([str((checkout or THIS_CHECKOUT).resolve() / "src"), str(THIS_CHECKOUT)])
    with tempfile.TemporaryDirectory() as place:
        variables = [f"PYTHONPATH={path}", f"XDG_CACHE_HOME={place}"]
        program = f"import {HERE}, {module} as side; side.{call}"
        done = watched(["env", *variables, sys.executable, "-c", program], Path(place), seconds, every=1.0)
    if (done.code and done.wall < seconds) or "Traceback" in done.err + done.out:
        raise RuntimeError(f"{call} has failed:\n{done.out[-1_000:]}{done.err[-3_000:]}")
    lines = [line.removeprefix(MARK) for line in done.out.splitlines() if line.startswith(MARK)]
    figures = json.loads(lines[-1]) if lines else {}
    if not figures.get("is_reached", "gain" in figures):
        figures |= {"is_reached": False, "seconds": min(done.wall, seconds) - figures.get("unpaid", 0.0)}
    return figures | {"mib": done.peak}


def describe_times(rows: list[dict[str, Any]]) -> str:
    """List the seconds of the seeds; `>` marks a side that has not reached its target."""
    return " · ".join(f"{'' if row['is_reached'] else '> '}{row['seconds']:.1f}" for row in rows)


def compare(title: str, seeds: range, ours: str, module: str, theirs: str, checkout: Path | None = None) -> None:
    """Let two calls take turns. A peer that has not even made its first update is not repeated."""
    own, other = [], []
    for seed in seeds:
        own.append(measure(HERE, ours.format(seed=seed)))
        if not other or other[-1].get("steps", 1):
            patience = max(MIN_PATIENCE_SECONDS, PATIENCE * own[-1]["seconds"])
            other.append(measure(module, theirs.format(seed=seed), patience, checkout))
    ratio = statistics.median(row["seconds"] for row in own) / statistics.median(row["seconds"] for row in other)
    bound = "" if all(row["is_reached"] for row in other) else "< "
    print(f"| {title} | {describe_times(own)} | {describe_times(other)} | {bound}{ratio:.2f} |")
    print(json.dumps({"ours": own, "theirs": other}), flush=True)


def main() -> None:
    """Print the rows of the chosen parts."""
    from benchmarks.common.figures import cpu

    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="+", choices=["playground", "pufferlib", "aircraft", "tuning", "memory"])
    parser.add_argument("--other", type=Path, help="a checkout with compiled kernels, for the part aircraft")
    parser.add_argument("--seeds", type=int, default=3)
    args = parser.parse_args()
    if "aircraft" in args.parts and args.other is None:
        parser.error("the part aircraft needs --other")
    seeds = range(args.seeds)
    print(cpu())
    for name, target in PLAYGROUND.items() if "playground" in args.parts else ():
        ours = f"train_to_target('playground:{name}', {target}, {{seed}})"
        compare(f"{name} to {target:g}", seeds, ours, PEERS, f"train_by_brax({name!r}, {target}, {{seed}})")
    if "pufferlib" in args.parts:
        theirs = f"train_by_pufferlib({PUFFER_COPIES}, {PUFFER_RETURN}, {{seed}})"
        compare(f"PufferLib's CartPole to {PUFFER_RETURN:g}", seeds, "train_on_pufferlib({seed})", PEERS, theirs)
    if "aircraft" in args.parts:
        theirs = "train_aircraft({seed}, total_steps=5_120_000)"  # this checkout's default
        compare("the aircraft to its PID's return", seeds, "train_aircraft({seed})", HERE, theirs, args.other)
    for seed in seeds if "tuning" in args.parts else ():
        print(json.dumps(measure(HERE, f"tune_aircraft({seed})")), flush=True)
    for copies in (400, 4_000) if "memory" in args.parts else ():
        peaks = [measure(HERE, f"train_aircraft({seed}, {copies}, total_steps=600_000)")["mib"] for seed in seeds]
        print(f"| {copies:,} copies | {' · '.join(f'{peak:,.0f}' for peak in peaks)} MiB |", flush=True)


if __name__ == "__main__":
    main()
