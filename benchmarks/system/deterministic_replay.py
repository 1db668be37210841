"""Twenty recorded runs, executed again: every algorithm and rule, with workers killed at random on the way.

    python -m benchmarks.system.deterministic_replay  # all twenty, and the table
    python -m benchmarks.system.deterministic_replay --only impala,dqn  # those whose name holds one of these words
    python -m benchmarks.system.deterministic_replay --steps 40000  # longer runs
    python -m benchmarks.system.deterministic_replay --json  # one JSON object

A run counts as identical if its replay found every rollout, loss, gradient norm and checksum the same, and the weights
of the final checkpoint bit for bit. `speed` is environment steps for each second of CPU time, the replay's divided by
that of all workers of the recorded run, their start and that of their replacements included (`--kills 0`: without
these).
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import sys
import tempfile
import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

import numpy as np
import psutil

import slipstream as ss
from benchmarks.common.figures import about
from slipstream.processes.launcher import Launcher
from slipstream.store import recording

CATCH: dict[str, Any] = {"env": "slipstream/Catch-v0", "copies": 4, "net": {"torso": "a3c"}, "share": 0.25}
MEMORY: dict[str, Any] = {
    "net": {"hidden": (32,), "core": "lstm", "core_size": 16},
    "normalize_observations": True,
    "share": 0.5,
}
SMALL_REPLAY: dict[str, Any] = {"capacity": 2_000, "start": 500, "batch": 32, "samples_per_insert": 4.0}
RUNS: dict[str, dict[str, Any]] = {
    "a3c lock": {"workers": 2},
    "a3c lock, many": {"workers": 4},
    "a3c lock, LSTM": {"workers": 2, **MEMORY},
    "a3c lock, pixels": {"workers": 2, **CATCH},
    "a3c sync": {"workers": 3, "update": "sync"},
    "a3c server, quorum": {"workers": 3, "update": "server", "rule": {"quorum": 2}},
    "a3c server, bounded, top-k": {
        "workers": 3,
        "update": "server",
        "rule": {"max_staleness": 2, "pipeline": 2},
        "compress": "topk:0.1",
    },
    "a3c server, int8, compensated": {
        "workers": 2,
        "update": "server",
        "compress": "int8",
        "rule": {"delay_compensation": "constant"},
    },
    "ppo lock": {"algorithm": "ppo", "workers": 2},
    "ppo sync": {"algorithm": "ppo", "workers": 3, "update": "sync"},
    "ppo server, QSGD": {"algorithm": "ppo", "workers": 2, "update": "server", "compress": "qsgd:4"},
    "ppo self-play": {
        "algorithm": "ppo",
        "workers": 2,
        "env": "openspiel:tic_tac_toe",
        "self_play": "pfsp",
        "pool": {"every": 1_000},
    },
    "impala": {"algorithm": "impala", "workers": 2},
    "impala, batches": {"algorithm": "impala", "workers": 4, "split": {"batch": 3, "queue": 2}},
    "impala, pixels": {"algorithm": "impala", "workers": 2, **CATCH},
    "appo": {"algorithm": "appo", "workers": 2, "algo": {"epochs": 2, "minibatches": 2}},
    "appo, LSTM": {"algorithm": "appo", "workers": 3, **MEMORY},
    "dqn": {"algorithm": "dqn", "workers": 2, "replay": {**SMALL_REPLAY, "kind": "uniform"}},
    "dqn, prioritized": {"algorithm": "dqn", "workers": 3, "replay": {**SMALL_REPLAY, "kind": "prioritized"}},
    "dqn, pixels": {"algorithm": "dqn", "workers": 2, "replay": SMALL_REPLAY, **CATCH},
}


class Shared(Launcher):
    """A launcher for one run after another: torch is imported once. Knows what its workers have spent."""

    spent = 0.0

    def keep(self) -> None:
        """A run is over: its workers have ended."""
        times = psutil.Process(self.process.pid).cpu_times()
        self.spent, self.started = times.children_user + times.children_system, {}


def killer(launcher: Launcher, directory: Path, steps: int, seed: int, kills: int, killed: list[int]) -> None:
    """Kill a random worker (a learner or a server is one too) `kills` times, the same steps apart."""
    chance = np.random.default_rng(seed)
    for part in range(1, kills + 1):
        while not _reached(directory, part * steps // (kills + 1)):
            if launcher.process.poll() is not None or (directory / "summary.json").exists():
                return
            time.sleep(0.005)
        with suppress(psutil.Error, ValueError):
            there = psutil.Process(launcher.process.pid).children()
            os.kill(int(chance.choice([p.pid for p in there])), signal.SIGKILL)
            killed.append(part)


def _reached(directory: Path, steps: int) -> bool:
    with suppress(ss.ConfigError, OSError):
        entries = recording.read(directory / "schedule.bin")
        return bool(len(entries)) and int(entries["steps"][-1]) >= steps
    return False


def one(name: str, steps: int, kills: int, launcher: Shared, place: Path, seed: int) -> dict[str, Any]:
    """Record a run, execute it again, and compare."""
    settings = {"env": "CartPole-v1", "copies": 8, "seed": seed, **RUNS[name]}
    steps, directory = int(steps * settings.pop("share", 1.0)), place / str(seed)
    killed: list[int] = []
    before = launcher.spent
    thread = threading.Thread(target=killer, args=(launcher, directory, steps, seed, kills, killed))
    thread.start()
    run = ss.train(
        settings.pop("env"),
        **settings,
        total_steps=steps,
        target_return=None,
        run=directory,
        show="none",
        launcher=launcher,
        watch={"tensorboard": False},
        limits={"max_restarts": 20},
    )
    thread.join()
    row: dict[str, Any] = {"run": name, "workers": RUNS[name]["workers"], "killed": len(killed), "steps": run.steps}
    row |= {"updates": run.updates, "identical": False, "why": ""}
    try:
        again = ss.replay(directory)
        row["identical"] = again.identical and again.compared_with_checkpoint and again.steps == run.steps
        row["speed"] = (launcher.spent - before) / again.cpu_seconds
    except ss.SlipstreamError as e:
        row["why"] = str(e)
    return row


def main() -> int:
    """All runs, one after another; exit code 1 if one was not identical."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--steps", type=int, default=20_000)
    parser.add_argument("--kills", type=int, default=4, help="workers killed in each run")
    parser.add_argument("--only", default="", help="words, separated by commas")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    chosen = {n: o for n, o in RUNS.items() if any(w in n for w in options.only.split(","))}
    rows, tell = [], sys.stderr if options.json else sys.stdout
    print("| run | workers | killed | steps | updates | identical | speed |", file=tell)
    print("| --- | --- | --- | --- | --- | --- | --- |", file=tell, flush=True)
    launcher = Shared()
    with tempfile.TemporaryDirectory() as place:
        for seed, name in enumerate(RUNS):
            if name not in chosen:
                continue
            r = one(name, options.steps, options.kills, launcher, Path(place), seed)
            rows.append(r)
            print(
                f"| {name} | {r['workers']} | {r['killed']} | {r['steps']:,} | {r['updates']:,} | "
                f"{'yes' if r['identical'] else 'NO: ' + r['why']} | {r.get('speed', 0):.2f} |",
                file=tell,
                flush=True,
            )
    launcher.close()
    good = sum(r["identical"] for r in rows)
    if options.json:
        print(json.dumps({"identical": good, "of": len(rows), "runs": rows, "about": about()}))
    else:
        print(f"\n{good} of {len(rows)} identical\n" + "\n".join(f"{k}: {v}" for k, v in about().items()))
    return 0 if good == len(rows) else 1


if __name__ == "__main__":
    sys.exit(main())
