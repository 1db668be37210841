"""The emulator of the speed's peers, which is Slipstream's too, and its speed without any network."""

from __future__ import annotations

import multiprocessing
import time
from typing import Any

import numpy as np
from ale_py.vector_env import AtariVectorEnv

from benchmarks.system.gpu.sides import Json, list_cores

ACTIONS = 6
GAMES_PER_CORE = 4  # one process loads its games in turn, each in 0.1 s
WARM_UP_SECONDS = 0.3


def make_pong(games: int, threads: int, **options: Any) -> AtariVectorEnv:
    """Make Pong without sticky actions, with the classic preprocessing."""
    return AtariVectorEnv("pong", games, num_threads=threads, autoreset_mode="SameStep", **options)


def play_randomly(env: AtariVectorEnv, seconds: float) -> float:
    """Return the steps/s of an environment that has been reset."""
    actions = np.random.default_rng(0).integers(0, ACTIONS, (100, env.batch_size))
    for span in (WARM_UP_SECONDS, seconds):
        begun, turns = time.perf_counter(), 0
        while time.perf_counter() < begun + span:
            env.step(actions[turns % len(actions)])
            turns += 1
    return turns * env.batch_size / (time.perf_counter() - begun)


def _play_with_others(barrier: Any, speeds: Any, seconds: float) -> None:
    env = make_pong(GAMES_PER_CORE, 1, stack_num=1)
    env.reset()
    barrier.wait()
    speeds.put(play_randomly(env, seconds))


def measure(seconds: float) -> Json:
    """Take the better of a process on each core and an asynchronous pool of threads. Frames are not stacked."""
    cores = len(list_cores())
    context = multiprocessing.get_context("fork")
    barrier, speeds = context.Barrier(cores), context.SimpleQueue()
    for _ in range(cores):
        context.Process(target=_play_with_others, args=(barrier, speeds, seconds / 2)).start()
    processes = sum(speeds.get() for _ in range(cores))
    pool = make_pong(3 * cores, cores, stack_num=1, batch_size=cores)
    pool.reset()
    threads = play_randomly(pool, seconds / 2)
    return {"speed": max(processes, threads), "note": f"{cores} processes {processes:,.0f}, threads {threads:,.0f}"}
