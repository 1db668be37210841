"""What the derived configuration learns, with no option but the number of steps.

    python -m benchmarks.learning.defaults.measure [--parts workers small long race public mujoco] [--seeds N]

On the environments of this folder a score of 0 is random play and 1 the environment's hand-written rule, over the same
100 episodes. On public environments, trained with --no-preset, 1 is the return of a tuned configuration.

workers: 100,000 steps with 1, 2 and 8 workers. small: 20,000 steps. long: 1,000,000 steps.
race: seconds until the score is 0.9, beside Stable-Baselines3's PPO with VecNormalize and rescaled actions (extra
bench). Neither side's imports nor the scoring are timed.
"""

from __future__ import annotations

import argparse
import functools
import importlib
import statistics
import tempfile
import time
import warnings
from collections.abc import Callable, Iterable
from typing import Any

import gymnasium as gym
import numpy as np
from gymnasium.vector.utils import batch_space, concatenate, create_empty_array, iterate

import slipstream as ss
from slipstream.config.machine import count_usable_cores, describe_machine

EPISODES = 100
GOAL = 0.9
PATIENCE = 200_000  # steps after which Stable-Baselines3 is stopped
PUBLIC = {  # steps, and the return of a tuned configuration: a preset's, or rl-baselines3-zoo's
    "CartPole-v1": (100_000, 500.0),
    "Acrobot-v1": (500_000, -81.6),
    "Pendulum-v1": (200_000, -174.5),
    "LunarLander-v3": (400_000, 241.8),
    "Taxi-v4": (200_000, 7.9),  # optimal play
    "InvertedDoublePendulum-v5": (300_000, 9_000.0),
}
MUJOCO = {"Hopper-v5": (1_000_000, 3_328.0), "HalfCheetah-v5": (1_000_000, 5_886.0)}
Choose = Callable[[list[Any], list[Any]], Any]  # environments and their observations -> their actions


def mean_return(make: Callable[[], gym.Env], choose: Choose, episodes: int = EPISODES) -> float:
    """The same episodes for every policy, played side by side."""
    envs = [make() for _ in range(episodes)]
    seen = [env.reset(seed=10_000 + i)[0] for i, env in enumerate(envs)]
    for i, env in enumerate(envs):
        env.action_space.seed(i)
    total = 0.0
    while envs:
        steps = [env.step(action) for env, action in zip(envs, choose(envs, seen), strict=True)]
        total += sum(float(step[1]) for step in steps)
        going = [(env, step[0]) for env, step in zip(envs, steps, strict=True) if not (step[2] or step[3])]
        envs, seen = [env for env, _ in going], [obs for _, obs in going]
    return total / episodes


def masks_of(envs: list[Any]) -> Any:
    """`[environments, actions]`, or None."""
    return np.stack([e.unwrapped.action_masks() for e in envs]) if hasattr(envs[0].unwrapped, "action_masks") else None


def at_random(envs: list[Any], seen: list[Any]) -> list[Any]:
    """Uniformly among the actions that are allowed."""
    masks = masks_of(envs)
    return [env.action_space.sample(None if masks is None else np.int8(masks[i])) for i, env in enumerate(envs)]


def by_policy(policy: ss.Policy) -> Choose:
    """A trained policy's deterministic actions."""

    playing: list[Any] = []

    def choose(envs: list[Any], seen: list[Any]) -> Any:
        if policy.state is None or envs[0] not in playing:
            policy.reset()
        else:  # finished episodes leave the batch
            rows = [playing.index(env) for env in envs]
            policy.state, policy.starts = policy.state[rows], policy.starts[rows]
        playing[:] = envs
        space = envs[0].observation_space
        batch = concatenate(space, seen, create_empty_array(space, len(seen)))
        actions = policy.act(batch, action_mask=masks_of(envs), batched=True)
        return iterate(batch_space(envs[0].action_space, len(envs)), actions)

    return choose


@functools.cache
def ends(kind: type) -> tuple[float, float]:
    """The returns of random play and of the hand-written rule."""
    rule = mean_return(kind, lambda envs, seen: [env.reference(obs) for env, obs in zip(envs, seen, strict=True)])
    return mean_return(kind, at_random), rule


def score(kind: type, choose: Choose) -> float:
    """0 for random play, 1 for the rule."""
    low, high = ends(kind)
    return (mean_return(kind, choose) - low) / (high - low)


def score_policy(kind: type, policy: ss.Policy) -> float:
    """Score a policy on one episode after another, as a recurrent one needs it."""
    env, total, (low, high) = kind(), 0.0, ends(kind)
    for episode in range(EPISODES):
        (obs, _), over = env.reset(seed=10_000 + episode), False
        policy.reset()
        while not over:
            mask = env.action_masks() if hasattr(env, "action_masks") else None
            obs, reward, terminated, truncated, _ = env.step(policy.act(obs, action_mask=mask))
            total, over = total + float(reward), terminated or truncated
    return (total / EPISODES - low) / (high - low)


def trained(env: Any, steps: int, seed: int, measure: Callable[[ss.Result], float], **options: Any) -> float:
    """What `measure` says of a run."""
    with tempfile.TemporaryDirectory() as place:
        return measure(ss.train(env, total_steps=steps, seed=seed, run=f"{place}/run", show="none", **options))


def row(name: str, values: Iterable[float], form: str = ".2f", more: str = "") -> float:
    """Print every seed and the median, and return that."""
    found = list(values)
    median = statistics.median(found)
    print(f"| {name} | {' · '.join(f'{v:{form}}' for v in found)} | {median:{form}} |{more}", flush=True)
    return median


def scores(kinds: list[type], steps: int, seeds: int, **options: Any) -> None:
    """A table of scores."""
    print(f"\n{steps:,} steps{f', {options}' if options else ''}: score of each seed, median")
    medians = []
    for kind in kinds:
        measure = lambda run, kind=kind: score(kind, by_policy(ss.load(run)))  # noqa: E731
        medians.append(row(kind.__name__, (trained(kind, steps, seed, measure, **options) for seed in range(seeds))))
    print(f"median over environments {statistics.median(medians):.2f}")


def our_seconds(kind: type, seed: int) -> float:
    """From the call of `train`, with a budget of 100,000 steps, to the first policy that scores `GOAL`."""
    policies: list[tuple[float, ss.Policy]] = []
    begun = time.perf_counter()

    def keep(progress: ss.Progress) -> None:
        if time.perf_counter() - begun > (policies[-1][0] if policies else 0) + 0.2:
            policy = progress.policy()
            policies.append((time.perf_counter() - begun, policy))

    trained(kind, 100_000, seed, lambda run: 0.0, on_update=keep)
    return next((seconds for seconds, policy in policies if score(kind, by_policy(policy)) >= GOAL), float("inf"))


def their_seconds(kind: type, seed: int) -> float:
    """The same for Stable-Baselines3 as an expert sets it up; scored after every rollout of 8 x 256 steps."""
    import torch
    from sb3_contrib import MaskablePPO
    from stable_baselines3 import PPO
    from stable_baselines3.common.env_util import make_vec_env
    from stable_baselines3.common.vec_env import VecNormalize

    torch.set_num_threads(1)  # faster than two with so small a network
    box, masked = isinstance(kind.action_space, gym.spaces.Box), hasattr(kind, "action_masks")

    def make() -> gym.Env:
        env = gym.wrappers.FlattenObservation(kind())
        return gym.wrappers.RescaleAction(env, -1, 1) if box else env

    def choose(envs: list[Any], seen: list[Any]) -> Any:
        flat = vectorized.normalize_obs(np.stack([gym.spaces.flatten(kind.observation_space, obs) for obs in seen]))
        actions = model.predict(flat, deterministic=True, **({"action_masks": masks_of(envs)} if masked else {}))[0]
        space = kind.action_space
        return space.low + (actions + 1) / 2 * (space.high - space.low) if box else actions

    begun, seconds = time.perf_counter(), 0.0
    vectorized = VecNormalize(make_vec_env(make, 8, seed=seed))
    model = (MaskablePPO if masked else PPO)("MlpPolicy", vectorized, n_steps=256, seed=seed)
    while model.num_timesteps < PATIENCE:
        model.learn(8 * 256, reset_num_timesteps=not model.num_timesteps)
        seconds += time.perf_counter() - begun
        if score(kind, choose) >= GOAL:
            return seconds
        begun = time.perf_counter()
    return float("inf")


def race(kinds: list[type], seeds: int) -> None:
    """A table of seconds, and the ratio of the medians."""
    print(f"\nseconds to a score of {GOAL}: each seed, median")
    our_seconds(kinds[0], seeds)  # imports
    ratios = []
    for kind in kinds:
        ours, theirs = zip(*((our_seconds(kind, s), their_seconds(kind, s)) for s in range(seeds)), strict=True)
        ratios.append(row(kind.__name__, ours, ".1f") / row(f"{kind.__name__}, Stable-Baselines3", theirs, ".1f"))
    print(f"ratio: median over environments {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})")


def public(table: dict[str, tuple[int, float]], seeds: int, episodes: int) -> None:
    """A table of returns without presets."""
    print(f"\n--no-preset, {episodes} episodes: return of each seed, median, random play, tuned, fraction of the way")
    for name, (steps, tuned) in table.items():
        random = mean_return(functools.partial(gym.make, name), at_random, episodes)
        found = [
            trained(name, steps, s, lambda run: ss.evaluate(run, episodes).mean, preset=False) for s in range(seeds)
        ]
        fraction = (statistics.median(found) - random) / (tuned - random)
        row(f"{name}, {steps:,} steps", found, ",.1f", f" {random:,.1f} | {tuned:,.1f} | {fraction:.2f} |")


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parts = ["workers", "small", "long", "race", "public", "mujoco"]
    parser.add_argument("--parts", nargs="+", choices=parts, default=parts)
    parser.add_argument("--seeds", type=int, default=5, help="mujoco takes at most 3")
    parser.add_argument("--module", default="workaday", help="a file of this folder: workaday, industry or held_out")
    parser.add_argument("--workers", type=int, nargs="+", default=[1, 2, 8], help="of the part workers")
    parser.add_argument("--only", default="", help="of the public environments, those whose ids contain this")
    a = parser.parse_args()
    warnings.simplefilter("ignore")
    kinds = importlib.import_module(f"{__package__}.{a.module}").ALL
    print(f"{count_usable_cores()} cores;", ", ".join(f"{name} {value}" for name, value in describe_machine().items()))
    for part in a.parts:
        for workers in a.workers if part == "workers" else ():
            scores(kinds, 100_000, a.seeds, workers=workers)
        if part in ("small", "long"):
            scores(kinds, 20_000 if part == "small" else 1_000_000, a.seeds)
        if part == "race":
            race(kinds, a.seeds)
        if part in ("public", "mujoco"):
            table, seeds, episodes = (PUBLIC, a.seeds, EPISODES) if part == "public" else (MUJOCO, min(3, a.seeds), 20)
            public({name: task for name, task in table.items() if a.only in name}, seeds, episodes)


if __name__ == "__main__":
    main()
