"""Contests of steps a second, and the cost of each part of a step."""

from __future__ import annotations

import argparse
import json
import os
import platform
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from benchmarks.common.watching import logged_span, watched
from slipstream.assembly.policy_copy import PolicyCopy
from slipstream.assembly.worker_context import WorkerContext
from slipstream.config.seeding import Role, derive_seeds
from slipstream.planning.completion import complete_run
from slipstream.system.allocator import keep_freed_memory

GAME = "PongNoFrameskip-v4"
TIMEOUT = 900.0
FACTORY = {"impala": "sample-factory-1", "appo": "sample-factory-4"}  # with as many passes
SPENT = {  # column of the profile -> times of a run's summary
    "environment": ("environment",),
    "acting": ("act",),
    "learning": ("batch", "gradient"),
    "optimizer and new version": ("apply",),
    "pulling and sending": ("pull", "send"),
    "waiting": ("lock", "wait", "pause"),
}


@dataclass(frozen=True)
class Contestant:
    """A name, what the table calls it, and the command that trains."""

    name: str
    title: str
    command: tuple[str, ...]
    ours: bool
    python: str = sys.executable


def timed(model: Any, steps: int) -> dict[str, Any]:
    """Train a model of Stable-Baselines3; steps, and seconds from the first of them to the last."""
    from stable_baselines3.common.callbacks import BaseCallback

    class Clock(BaseCallback):
        """Notes when training begins."""

        def _on_training_start(self) -> None:
            self.first = time.monotonic()

        def _on_step(self) -> bool:
            return True

    clock = Clock()
    model.learn(total_timesteps=steps, callback=clock)
    return {"steps": model.num_timesteps, "seconds": time.monotonic() - clock.first}


def one_run(who: Contestant, seed: int) -> dict[str, Any]:
    """Start the command, watch it to its end, and read what it printed."""
    with tempfile.TemporaryDirectory(prefix="slipstream-bench-") as place:
        run = Path(place) / "run"
        command = [who.python, *who.command, "--seed", str(seed), *(["--run", str(run)] if who.ours else [])]
        done = watched(command, Path(place), TIMEOUT)
        found: dict[str, Any] = {"who": who.name, "seed": seed, "peak_pss_mib": round(done.peak, 1)}
        lines = done.out.strip().splitlines()
        if done.code != 0 or not lines:
            return {**found, "error": done.err[-2000:] or f"exit {done.code}"}
        said = json.loads(lines[-1])
        if who.ours:
            looks = [json.loads(line) for line in (run / "metrics.jsonl").read_text().splitlines()]
            busy = [m["cores_busy"] for m in looks[1:-1] if m.get("cores_busy") is not None and m["steps"] > 0]
            found["cores_busy"] = statistics.mean(busy) if busy else float("nan")
            first, end = logged_span(run)
            said["seconds"] = end - first
            found |= {k: said.get(k) for k in ("policy_lag_mean", "phases", "times")}
        return {**found, "steps": said["steps"], "steps_per_second": said["steps"] / said["seconds"]}


def core_seconds(do: Callable[[], Any], steps: int, seconds: float) -> float:
    """Seconds of a core for each step, threads of this process included; `do` makes `steps`."""
    do()
    begun, cpu, count = time.monotonic(), time.process_time(), 0
    while time.monotonic() - begun < seconds or count < 3:
        do()
        count += 1
    return (time.process_time() - cpu) / (count * steps)


def parts(options: tuple[str, ...], game: str = GAME, seconds: float = 4.0) -> dict[str, float]:
    """Environment, acting and learning of a run by themselves, in seconds of a core for each step."""
    import numpy as np
    import torch

    from slipstream.assembly.environment import make_environment
    from slipstream.assembly.pipeline import make_collector
    from slipstream.cli.train_options import train_options
    from slipstream.config.user_code.user_objects import UserObjects
    from slipstream.workers.updates.gradients import make_backward

    torch.set_num_threads(1)
    run = complete_run(train_options([game, *options])[0])
    env = make_environment(run, UserObjects(), run.copies, derive_seeds(run, Role.ENVIRONMENT, 0, 0))
    policy = PolicyCopy(run, UserObjects(), env, learns=True)
    gradient = policy.gradient
    context = WorkerContext(run, UserObjects(), 0, 0, np.zeros(512), lambda *_, **__: None, Path())
    collector, learning = make_collector(context, policy, env), make_backward(context, policy)
    collector.collect(0, lambda: False)
    rollout, rng = collector.rollout, np.random.default_rng(0)
    action = rollout.action[0].copy()
    T, B = rollout.reward.shape

    def learn() -> None:
        algorithm = learning.algorithm
        batches: Any = [rollout]
        if algorithm.prepare is not None:
            data = algorithm.prepare(run.algo, learning.get_network(), rollout, rng)
            batches = (algorithm.minibatch(data, i) for i in range(len(data["order"])))
        for batch in batches:
            gradient[:] = 0
            learning.compute_gradient(batch, 0, dict, (0,))

    found = {
        "environment": core_seconds(lambda: env.step(action), B, seconds),
        "acting": core_seconds(lambda: collector.act(collector.obs, collector.state, collector.starts), B, seconds),
        "learning": core_seconds(learn, T * B, seconds),
    }
    env.close()
    return found


def values(runs: list[dict[str, Any]], who: str, key: str) -> list[float]:
    """One figure of every run of a contestant that has it."""
    return [r[key] for r in runs if r["who"] == who and r.get(key) is not None]


def spread(found: list[float], shape: str = "{:,.0f}") -> str:
    """Median, least and greatest."""
    if not found:
        return "-"
    return f"**{shape.format(statistics.median(found))}** ({shape.format(min(found))} to {shape.format(max(found))})"


def table(runs: list[dict[str, Any]], everyone: list[Contestant]) -> list[str]:
    """Markdown: each contestant's rate and memory."""
    lines = ["| | steps/s, learning | peak PSS, MiB |", "| --- | --- | --- |"]
    for who in everyone:
        rate, memory = (spread(values(runs, who.name, k)) for k in ("steps_per_second", "peak_pss_mib"))
        lines.append(f"| {who.title} | {rate} | {memory} |")
    return lines


def ratios(runs: list[dict[str, Any]], ours: list[str], peers: dict[str, str]) -> list[str]:
    """Markdown: ours over theirs at its best thread count."""
    lines = ["| steps/s | ratio of medians |", "| --- | --- |"]
    for name in ours:
        medians = {
            r["who"]: statistics.median(values(runs, r["who"], "steps_per_second"))
            for r in runs
            if str(r["who"]).startswith(peers[name]) and "steps_per_second" in r
        }
        mine = values(runs, name, "steps_per_second")
        if medians and mine:
            best = max(medians, key=lambda w: medians[w])
            ratio = statistics.median(mine) / medians[best]
            lines.append(f"| {name} / {best} | {ratio:.2f} |")
    return lines


def bounds(runs: list[dict[str, Any]], costs: dict[str, dict[str, float]], cores: int) -> list[str]:
    """Markdown: what a step must cost, what it did cost, and where the rest of the cores went."""
    lines = [
        "| | environment + acting + learning, core-ms a step | bound, steps/s | share | idle cores | other work |",
        "| --- " * 6 + "|",
    ]
    for name, cost in costs.items():
        rate, busy = values(runs, name, "steps_per_second"), values(runs, name, "cores_busy")
        if not rate:
            continue
        total, r = sum(cost.values()), statistics.median(rate)
        bound = cores / total
        used = statistics.median(busy) if busy else float("nan")
        lines.append(
            f"| {name} | {' + '.join(f'{1e3 * v:.2f}' for v in cost.values())} = {1e3 * total:.2f} | {bound:,.0f} | "
            f"**{100 * r / bound:.0f} %** | {max(0.0, 1 - used / cores) * 100:.0f} % | "
            f"{max(0.0, used / cores - r / bound) * 100:.0f} % |"
        )
    return lines


def profile(runs: list[dict[str, Any]], ours: list[str]) -> list[str]:
    """Markdown: the time that a run's processes together spent on each part of a step, waiting for a core included."""
    lines = [f"| ms a step in the run | {' | '.join(SPENT)} |", "| --- " * (1 + len(SPENT)) + "|"]
    for name in ours:
        if mine := [r for r in runs if r["who"] == name and r.get("times")]:
            each = ([sum(t[k] for t in r["times"] for k in keys) / r["steps"] for r in mine] for keys in SPENT.values())
            lines.append(f"| {name} | {' | '.join(f'{1e3 * statistics.median(s):.2f}' for s in each)} |")
    return lines


@dataclass(frozen=True)
class Contest:
    """One script's contestants and sides; both scripts are carried out by `command`."""

    script: Path
    doc: str
    title: str
    everyone: list[Contestant]
    peers: dict[str, str]  # ours -> what names of theirs begin with
    costs: Callable[[str], dict[str, float]]  # of one of ours: environment, acting and learning
    train: Callable[[str, int], dict[str, Any]]  # one of theirs with a seed
    factory: Callable[[str], list[Contestant]] | None = None  # Sample Factory's, where it takes part


def command(contest: Contest) -> int:
    """Run everybody in turn and print the tables; or do one side, for the process that does that."""
    parser = argparse.ArgumentParser(description=contest.doc, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--turns", type=int, default=3, help="runs of each contestant")
    parser.add_argument("--quick", action="store_true", help="one turn")
    parser.add_argument("--only", nargs="*", default=[], help="names of the contestants to run")
    parser.set_defaults(sample_factory="")
    if contest.factory:
        parser.add_argument("--sample-factory", metavar="PYTHON", help="interpreter of an environment that has it")
    parser.add_argument("--out", type=Path, help="write OUT.json and OUT.md")
    parser.add_argument("--side", help=argparse.SUPPRESS)
    parser.add_argument("--seed", type=int, default=0, help=argparse.SUPPRESS)
    a = parser.parse_args()
    if a.side in contest.peers:
        keep_freed_memory()  # as workers do
    if a.side:
        print(json.dumps(contest.costs(a.side) if a.side in contest.peers else contest.train(a.side, a.seed)))
        return 0

    others = contest.factory(a.sample_factory) if contest.factory and a.sample_factory else []
    everyone = [c for c in contest.everyone + others if not a.only or c.name in a.only]
    ours = [c.name for c in everyone if c.ours]
    cores, turns = len(os.sched_getaffinity(0)), 1 if a.quick else a.turns
    runs: list[dict[str, Any]] = []
    measured: list[tuple[str, dict[str, float]]] = []
    for turn in range(turns):
        for name in ours:
            side = [sys.executable, str(contest.script), "--side", name]
            measured.append((name, json.loads(subprocess.run(side, stdout=subprocess.PIPE, check=True).stdout)))
        for who in everyone:
            runs.append(one_run(who, turn))
            print(json.dumps({k: v for k, v in runs[-1].items() if k not in ("phases", "times")}), file=sys.stderr)
    kinds = ("environment", "acting", "learning")
    costs = {n: {k: statistics.median(c[k] for m, c in measured if m == n) for k in kinds} for n in ours}
    text = "\n".join(
        [
            f"# {contest.title}, learning on, {turns} runs each",
            "",
            f"{time.strftime('%Y-%m-%d')}, {platform.machine()}, {cores} cores, Python {platform.python_version()}. "
            "Median (least to greatest).",
            "",
            *table(runs, everyone),
            "",
            *ratios(runs, ours, contest.peers),
            *ratios(runs, [n for n in ours if others and n in FACTORY], FACTORY)[2:],
            "",
            *bounds(runs, costs, cores),
            "",
            *profile(runs, ours),
            "",
        ]
    )
    print(text)
    if a.out:
        a.out.with_suffix(".json").write_text(json.dumps({"runs": runs, "parts": measured}, indent=1))
        a.out.with_suffix(".md").write_text(text)
    return int(any("error" in r for r in runs))
