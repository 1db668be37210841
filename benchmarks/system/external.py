"""Programs that own their loops, through `ss.Agent` and through `slipstream serve`.

    python -m benchmarks.system.external [--parts latency clients scores kills] [--seeds 3]

latency: of `act` and of a round trip on loopback, on CartPole while the learner works.
clients: the fraction of their time that 64 clients spend in their own slow steps and resets, start-up included.
scores: after 100,000 steps, beside `ss.train`; 0 is random play and 1 the environment's rule.
kills: one of four client processes is killed every second for a minute.
"""

from __future__ import annotations

import argparse
import json
import multiprocessing
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np

import slipstream as ss
from benchmarks.common.clients import Client, drive, serving
from benchmarks.common.figures import about, median_and_range
from benchmarks.learning.defaults import workaday
from benchmarks.learning.defaults.measure import by_policy, score
from benchmarks.system.asynchrony import Waiting

INTERFACES = ("ss.Agent", "serve")
STEPS, CLIENTS = 100_000, 64


class Timed(gym.Wrapper):
    """Keeps the seconds between each step and the next, and the seconds in the environment."""

    def __init__(self, env: gym.Env) -> None:
        super().__init__(env)
        self.gaps: list[float] = []
        self.inside = 0.0

    def reset(self, **arguments: Any) -> Any:
        return self.timed(lambda: self.env.reset(**arguments))

    def step(self, action: Any) -> Any:
        self.gaps.append(time.perf_counter() - self.left)
        return self.timed(lambda: self.env.step(action))

    def timed(self, call: Any) -> Any:
        begun, result, self.left = time.perf_counter(), call(), time.perf_counter()
        self.inside += self.left - begun
        return result


@contextmanager
def served(seed: int, steps: int = STEPS) -> Iterator[tuple[Any, int, Path]]:
    """A server, its port and its run."""
    options = "--total-steps", steps, "--seed", seed, "--show", "none", "--run"
    with tempfile.TemporaryDirectory() as run, serving(*options, run) as (server, port):
        yield server, port, Path(run)


def connected(port: int, env: gym.Env, seed: int) -> float:
    """Play as a client until training is over; returns the seconds."""
    begun = time.perf_counter()
    with closing(Client(port, env)) as client:
        drive(client, env, seed)
    return time.perf_counter() - begun


def trained(interface: str, env: gym.Env, seed: int) -> ss.Policy:
    """With no option but the steps."""
    if interface == "serve":
        with served(seed) as (server, port, run):
            connected(port, env, seed)
            server.wait()
            return ss.load(run)
    with tempfile.TemporaryDirectory() as place:
        options: dict[str, Any] = {"total_steps": STEPS, "seed": seed, "run": place, "show": "none"}
        if interface == "ss.train":
            return ss.load(ss.train(type(env), **options))
        with ss.Agent(env.observation_space, env.action_space, **options) as agent:
            drive(agent, env, seed)
        return agent.policy()


def latency(seeds: int) -> None:
    print("\n| interface | median, ms | 99 %, ms |\n| --- | --- | --- |")
    for interface in INTERFACES:
        figures = []
        for seed in range(seeds):
            trained(interface, env := Timed(gym.make("CartPole-v1")), seed)
            figures.append(1e3 * np.percentile(env.gaps, [50, 99]))
        cells = (median_and_range(column.tolist(), ".3f") for column in np.transpose(figures))
        print(f"| {interface} | {' | '.join(cells)} |", flush=True)


def clients(seeds: int) -> None:
    for seed in range(seeds):
        envs = [Timed(Waiting(workaday.Thermostat)) for _ in range(CLIENTS)]
        with served(seed) as (server, port, run), ThreadPoolExecutor(CLIENTS) as pool:
            seconds = sum(pool.map(connected, [port] * CLIENTS, envs, range(CLIENTS)))
            server.wait()
            policy, busy = ss.load(run), sum(env.inside for env in envs) / seconds
        result = f"score {score(workaday.Thermostat, by_policy(policy)):.2f} ({policy.run.algorithm})"
        print(f"{CLIENTS} clients, seed {seed}: {busy:.0%} of their own speed, {result}", flush=True)


def scores(seeds: int) -> None:
    print(f"\n| environment | ss.train | {' | '.join(INTERFACES)} |\n| --- | --- | --- | --- |")
    for kind in workaday.ALL:
        cells = (
            " · ".join(f"{score(kind, by_policy(trained(interface, kind(), seed))):.2f}" for seed in range(seeds))
            for interface in ("ss.train", *INTERFACES)
        )
        print(f"| {kind.__name__} | {' | '.join(cells)} |", flush=True)


def counting(port: int, seed: int, counts: Any) -> None:
    """A client that counts its steps where they outlast it."""

    def count(reward: float) -> float:
        counts[seed] += 1
        return reward

    connected(port, gym.wrappers.TransformReward(Waiting(workaday.Thermostat, scale=0.1), count), seed)


def kills(seeds: int) -> None:
    context = multiprocessing.get_context("fork")
    counts = context.RawArray("q", 60)
    with served(0, 3 * STEPS) as (server, port, run):
        processes = [context.Process(target=counting, args=(port, i, counts)) for i in range(len(counts))]
        for second in range(len(processes) + 4):
            if second >= 4:
                processes[second - 4].kill()
            if second < len(processes):
                processes[second].start()
            time.sleep(1)
        server.terminate()
        server.wait()
        summary, result = (
            json.loads((run / "summary.json").read_text()),
            score(workaday.Thermostat, by_policy(ss.load(run))),
        )
    print(
        f"{len(processes)} clients killed after {sum(counts):,} steps, of which 2,000 are random play; the run counts "
        f"{summary['steps']:,}, with {summary['restarts']} restarts and a score of {result:.2f}"
    )


PARTS = {part.__name__: part for part in (latency, clients, scores, kills)}


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--parts", nargs="+", default=list(PARTS), choices=list(PARTS))
    parser.add_argument("--seeds", type=int, default=3)
    a = parser.parse_args()
    print(about()["machine"])
    for name in a.parts:
        PARTS[name](a.seeds)


if __name__ == "__main__":
    main()
