"""MiniGrid with and without rewards for what is new: steps until 0.9 of the best return.

    python -m benchmarks.learning.minigrid_learning  # 4 environments, 5 seeds, two runs at a time
    python -m benchmarks.learning.minigrid_learning --envs DoorKey-8x8 --ways counts --seeds 3

The best return is that of who knows the whole grid and goes the shortest way; agents see 7 x 7 cells of it. Where there
are no doors, and all is to search, it is that of who goes to the nearest cell not seen yet until the goal is in sight.
"""

from __future__ import annotations

import argparse
import itertools
import statistics
import tempfile
from collections import deque
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import gymnasium as gym

import slipstream as ss

WAYS: dict[str, dict[str, Any]] = {
    "counts": {"explore": "counts"},
    "rnd": {"explore": "rnd"},
    "none": {"explore": "none"},
    "a3c": {"explore": "none", "algorithm": "a3c"},
}
SHARE = 0.9  # of the best return, that is to be reached
AHEAD = ((1, 0), (0, 1), (-1, 0), (0, -1))  # of who faces right, down, left, up


def shortest(env: Any) -> int:
    """Steps of the shortest way to the goal, or to the object that is to be picked up.

    What is dropped is taken to be out of the way: now and then the true way is a step or two longer.
    """
    grid = {(i % env.grid.width, i // env.grid.width): c for i, c in enumerate(env.grid.grid) if c is not None}
    opened = frozenset(at for at, cell in grid.items() if cell.type == "door" and cell.is_open)
    x, y = (int(n) for n in env.agent_pos)
    first = (x, y, env.agent_dir, opened, None, frozenset())
    ways: deque[tuple[Any, int]] = deque([(first, 0)])
    known = {first}
    while ways:
        (x, y, facing, opened, held, taken), steps = ways.popleft()
        at = x + AHEAD[facing][0], y + AHEAD[facing][1]
        cell = None if at in taken else grid.get(at)
        kind = None if cell is None else cell.type
        if kind == "goal" or (cell is not None and cell is getattr(env, "obj", None) and held is None):
            return steps + 1
        after: list[Any] = [(x, y, (facing + turn) % 4, opened, held, taken) for turn in (1, 3)]
        if kind is None or at in opened:
            after.append((*at, facing, opened, held, taken))
            if held and kind is None:
                after.append((x, y, facing, opened, None, taken))
        elif kind == "door" and (not cell.is_locked or held == cell.color):
            after.append((x, y, facing, opened | {at}, held, taken))
        elif kind == "key" and held is None:
            after.append((x, y, facing, opened, cell.color, taken | {at}))
        for state in after:
            if state not in known:
                known.add(state)
                ways.append((state, steps + 1))
    raise ValueError("no way leads to the goal")


def searched(env: Any) -> int:
    """Steps to the goal of who remembers all cells seen and goes to the nearest other one until the goal is seen."""
    grid, seen = env.grid, set()
    for steps in range(env.max_steps):
        visible = env.gen_obs_grid()[1]
        for at in itertools.product(range(grid.width), range(grid.height)):
            if (where := env.relative_coords(*at)) is not None and visible[where]:
                seen.add(at)
        goal = next((at for at in seen if grid.get(*at) is not None and grid.get(*at).type == "goal"), None)
        first = (*(int(n) for n in env.agent_pos), env.agent_dir)
        if first[:2] == goal:
            return steps
        ways: deque[tuple[Any, list[int]]] = deque([(first, [])])
        known = {first}
        while ways:
            (x, y, facing), actions = ways.popleft()
            if (x, y) == goal or (goal is None and (x, y) not in seen):
                break
            ahead = x + AHEAD[facing][0], y + AHEAD[facing][1]
            after = [(x, y, (facing - 1) % 4), (x, y, (facing + 1) % 4), (*ahead, facing)]
            if ahead in seen and grid.get(*ahead) is not None and grid.get(*ahead).type == "wall":
                after.pop()
            for action, state in enumerate(after):  # left, right, forward
                if state not in known:
                    known.add(state)
                    ways.append((state, [*actions, action]))
        env.step(actions[0])
    return int(env.max_steps)


def best(name: str, episodes: int = 200) -> float:
    """Mean return of the best known ways."""
    env: Any = gym.make(f"minigrid:{name}").unwrapped
    returns = []
    for seed in range(episodes):
        env.reset(seed=seed)
        doors = any(cell is not None and cell.type == "door" for cell in env.grid.grid)
        steps = shortest(env) if doors else searched(env)
        returns.append(1 - 0.9 * steps / env.max_steps if steps < env.max_steps else 0.0)
    return statistics.mean(returns)


def trained(name: str, way: str, seed: int, steps: int, target: float) -> str:
    """The step at which the last 100 episodes return the target; if never, what they return at the end."""
    with tempfile.TemporaryDirectory() as place:
        run = ss.train(
            name,
            seed=seed,
            total_steps=steps,
            target_return=target,
            workers=1,
            run=f"{place}/r",
            show="none",
            **WAYS[way],
        )
    return f"({run.mean_return:.2f})" if run.solved_at is None else f"{run.solved_at:,}"


def main() -> None:
    """Print a table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--envs", nargs="+", default=["DoorKey-8x8", "FourRooms", "MultiRoom-N4-S5", "KeyCorridorS3R3"])
    parser.add_argument("--ways", nargs="+", default=list(WAYS), choices=list(WAYS))
    parser.add_argument("--seeds", type=int, default=5)
    parser.add_argument("--steps", type=int, default=1_000_000)
    parser.add_argument("--jobs", type=int, default=2, help="runs at a time, with a worker each")
    a = parser.parse_args()
    print("step at which it is reached; in brackets the last return where it never is\n")
    print("| environment | best return | " + " | ".join(a.ways) + " |\n| --- | ---: |" + " --- |" * len(a.ways))
    with ThreadPoolExecutor(a.jobs) as pool:
        for env in a.envs:
            name = f"MiniGrid-{env}-v0"
            most = best(name)
            runs = [
                [pool.submit(trained, name, way, seed, a.steps, SHARE * most) for seed in range(a.seeds)]
                for way in a.ways
            ]
            found = [" · ".join(run.result() for run in seeds) for seeds in runs]
            print(f"| {env} | {most:.2f} | {' | '.join(found)} |", flush=True)


if __name__ == "__main__":
    main()
