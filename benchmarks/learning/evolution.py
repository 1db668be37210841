"""`cmaes` beside the package `cma` in a process pool, on the same policy and for the same time.

    python -m benchmarks.learning.evolution [--parts scores swimmer cores waiting] [--seeds 0 1 2 3 4] [--seconds 30]

scores   five demanding tasks; 0 is the naive rule, and 1 the classical method. The peer needs `pip install cma`
swimmer  Swimmer-v5 for four times as long
cores    steps/s on LostSales with one worker on one core, and with two on two, beside the environment alone
waiting  16 simulators that wait, of which one is ten times as slow

The peer has four tanh units, the inputs' units of random play, and 24 candidates. They share their seeds, whose number
rises from 1 to 16 over the time. It plays its episodes with Slipstream's batched player.
"""

from __future__ import annotations

import argparse
import multiprocessing
import os
import tempfile
import time
from typing import Any

import gymnasium as gym
import numpy as np

import slipstream as ss
from benchmarks.common.figures import about, median_and_range
from benchmarks.learning.demanding import scoring
from slipstream.assembly import store_contents
from slipstream.examination.planning import make_plan, make_request
from slipstream.learners.search.batches import EpisodeBatch, Purpose
from slipstream.learners.search.evolution.space import Space
from slipstream.learners.search.replayer import play_batch
from slipstream.learners.search.workers.player import PopulationPlayer
from slipstream.planning.completion import complete_run

TASKS = ["BallBeam", "CrissCross", "CarPark", "Futures", "LostSales"]
CORES = 2
players: list[PopulationPlayer] = []  # of this process; the pool's processes inherit it


class UnevenSimulator(gym.Wrapper):
    """Pendulum with episodes of 20 steps that wait 5 ms; in simulator 3 they wait 50 ms."""

    def __init__(self, env_index: int = 0) -> None:
        super().__init__(gym.make("Pendulum-v1", max_episode_steps=20))
        self.seconds = 0.05 if env_index == 3 else 0.005

    def step(self, action: Any) -> Any:
        time.sleep(self.seconds)
        return super().step(action)


def train_for(env: Any, seconds: float, seed: int, **options: Any) -> tuple[ss.Policy, dict[str, Any]]:
    """Search with the default options; return the policy and the run's summary."""
    with tempfile.TemporaryDirectory() as place:
        settings = {"total_steps": 10**10, "limits": {"max_seconds": seconds}, "show": "none", "verdict": False}
        run = ss.train(env, algorithm="cmaes", seed=seed, run=f"{place}/run", **settings, **options)
        return ss.load(run), run.summary


def play_candidates(batch: EpisodeBatch) -> np.ndarray:
    """Return the mean return of each policy."""
    return play_batch(players[0], batch).get_returns().mean(1)


def make_peer(name: str) -> PopulationPlayer:
    """Make the player of a task's small policy, as Slipstream derives it."""
    request, objects = make_request(scoring.TASKS[name], None, {"algorithm": "cmaes", "backend": "thread"}, None, True)
    run = complete_run(make_plan(request, objects).run)
    _, weights, _ = store_contents.plan_store(run, objects)
    return PopulationPlayer(run, objects, 0, weights, np.zeros(0))


def measure_peer(name: str, seconds: float, seed: int) -> float:
    """Return the mean return of the peer's final mean."""
    import cma

    players[:] = [make_peer(name)]
    blocks = players[0].network.blocks
    rng = np.random.default_rng(seed)
    begun = time.perf_counter()
    space = Space(4, np.zeros(blocks.inputs), np.zeros(blocks.inputs))
    random_play = EpisodeBatch(Purpose.RANDOM_UNITS, 0, np.zeros((1, blocks.size)), rng.integers(10**6, 10**9, 20))
    space.measure(blocks, np.array([each.moments[:2] for each in play_batch(players[0], random_play).list_episodes()]))
    search = cma.CMAEvolutionStrategy(
        np.zeros(blocks.count_weights(4)), 0.2, {"popsize": 24, "seed": seed + 1, "verbose": -9}
    )
    with multiprocessing.get_context("fork").Pool(CORES) as pool:
        while (used := (time.perf_counter() - begun) / seconds) < 1:
            points = search.ask()
            seeds = rng.integers(10**6, 10**9, round(16 ** (used**2)))
            parts = np.array_split(space.decode(blocks, np.array(points)), CORES)
            returns = pool.map(play_candidates, [EpisodeBatch(Purpose.GENERATION, 0, part, seeds) for part in parts])
            search.tell(points, (-np.concatenate(returns)).tolist())
    seeds = scoring.FIRST_SEED + np.arange(scoring.TASKS[name].EPISODES)
    final = space.decode(blocks, np.array([search.result.xfavorite]))
    return float(play_candidates(EpisodeBatch(Purpose.AUDIT, 0, final, seeds))[0])


def format_scores(name: str, returns: list[float]) -> str:
    """Format each seed's score, and their median."""
    naive, reference = scoring.measure_rules(name)
    scores = (np.array(returns) - naive) / (reference - naive)
    return f"{' · '.join(f'{score:.2f}' for score in scores)} | {np.median(scores):.2f}"


def print_scores(arguments: argparse.Namespace) -> None:
    """Print both sides' scores."""
    print("\n| task | Slipstream | median | steps/s | `cma` | median |\n" + "| --- " * 6 + "|")
    for name in arguments.tasks:
        runs = [train_for(scoring.TASKS[name], arguments.seconds, seed) for seed in arguments.seeds]
        ours = format_scores(name, [scoring.play_policy(name, policy).mean() for policy, _ in runs])
        speed = np.median([summary["steps"] / summary["seconds"] for _, summary in runs])
        seeds = arguments.seeds[: arguments.peer_seeds]
        theirs = format_scores(name, [measure_peer(name, arguments.seconds, seed) for seed in seeds]) if seeds else "|"
        print(f"| {name} | {ours} | {speed:,.0f} | {theirs} |", flush=True)


def print_swimmer(arguments: argparse.Namespace) -> None:
    """Print each seed's return."""
    runs = [train_for("Swimmer-v5", 4 * arguments.seconds, seed) for seed in arguments.seeds]
    returns = " · ".join(f"{ss.evaluate(policy, episodes=10).mean:.0f}" for policy, _ in runs)
    print(
        f"\nSwimmer-v5: {returns}, after {np.median([summary['steps'] for _, summary in runs]):,.0f} steps", flush=True
    )


def measure_environment(name: str, steps: int = 100_000) -> float:
    """Measure the steps/s of a task alone, with random actions that are sampled beforehand."""
    env = scoring.TASKS[name]()
    env.reset(seed=0)
    actions = [env.action_space.sample() for _ in range(1000)]
    begun = time.perf_counter()
    for step in range(steps):
        if any(env.step(actions[step % 1000])[2:4]):
            env.reset(seed=step)
    return steps / (time.perf_counter() - begun)


def print_cores(arguments: argparse.Namespace) -> None:
    """Print the speeds for about equally many steps, as generations grow with the steps. Each seed is one turn."""
    allowed = sorted(os.sched_getaffinity(0))
    turns = []
    for seed in arguments.seeds:
        speeds = [measure_environment("LostSales")]
        for cores in (1, CORES):
            os.sched_setaffinity(0, allowed[:cores])
            _, summary = train_for(scoring.TASKS["LostSales"], arguments.seconds / cores, seed, workers=cores)
            speeds.append(summary["steps"] / summary["seconds"])
        os.sched_setaffinity(0, allowed)
        turns.append(speeds)
    alone, one, two = np.array(turns).T
    print(f"\nLostSales on two cores: {median_and_range(two.tolist(), ',.0f')} steps/s")
    for title, other in (("the environment alone on one core", alone), ("one core", one)):
        print(f"times {title}: {median_and_range((two / other).tolist(), '.2f')}", flush=True)


def print_waiting(arguments: argparse.Namespace) -> None:
    """Print the fraction of the time in which the workers play episodes."""
    _, summary = train_for(UnevenSimulator, arguments.seconds, 0, workers=16)
    print(f"\n16 simulators: {1 - summary['wait_share']:.0%} busy", flush=True)


def main() -> None:
    """Measure and print."""
    parts = {"scores": print_scores, "swimmer": print_swimmer, "cores": print_cores, "waiting": print_waiting}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--parts", nargs="+", choices=list(parts), default=list(parts))
    parser.add_argument("--tasks", nargs="+", choices=list(scoring.TASKS), default=TASKS)
    parser.add_argument("--seconds", type=float, default=30)
    parser.add_argument("--seeds", type=int, nargs="+", default=[0, 1, 2, 3, 4])
    parser.add_argument("--peer-seeds", type=int, default=5, help="how many of the seeds the peer gets")
    arguments = parser.parse_args()
    print(about()["machine"])
    for part in arguments.parts:
        parts[part](arguments)


if __name__ == "__main__":
    main()
