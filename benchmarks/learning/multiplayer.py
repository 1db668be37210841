"""Default options in games beyond two players in turns, measured by plain loops.

    python -m benchmarks.learning.multiplayer [--parts three hands] [--seeds 101 102 103] [--side 5]

`three`: the points in three in a row for three players, from every seat equally, with a win-or-block script in both
other seats. A draw counts a half. `hands`: the exploitability in rock-paper-scissors, which is the mean reward in a
round of the best response to the policy: 0 for uniform play, and 1 for a fixed move. No option was chosen on the
default seeds.
"""

from __future__ import annotations

import argparse
import tempfile
from collections.abc import Callable, Sequence
from functools import partial
from statistics import fmean

import numpy as np

import slipstream as ss
from benchmarks.learning.own_games import PLAYERS, ROUNDS, RockPaperScissors, ThreeInARow, win_or_block

Player = Callable[[str, dict[str, np.ndarray]], int]
SAMPLED_GAMES = 500  # of rock-paper-scissors


def train_policy(env: type, **options: object) -> ss.Policy:
    """Train with default options but for these."""
    with tempfile.TemporaryDirectory() as directory:
        return ss.load(ss.train(env, run=f"{directory}/run", verdict=False, show="none", **options))


def ask_policy(policy: ss.Policy, agent: str, obs: dict[str, np.ndarray]) -> int:
    """Return a trained policy's move."""
    return policy.act({agent: obs})[agent]


def measure_score(player: Player, env: ThreeInARow, games: int) -> float:
    """Return a player's percentage of the points against the script."""
    rng = np.random.default_rng(0)
    points = []
    for game in range(games):
        seat = PLAYERS[game % len(PLAYERS)]
        env.reset()
        while not env.terminations[mover := env.agent_selection]:
            obs = env.observe(mover)
            env.step(player(mover, obs) if mover == seat else win_or_block(obs, env, rng))
        points.append((1 + np.sign(env.rewards[seat])) / 2)
    return 100 * fmean(points)


def measure_exploitability(policy: ss.Policy, env: RockPaperScissors, deterministic: bool | None = None) -> float:
    """Estimate it from the frequencies of the policy's moves, in the first round and in the others."""
    counts = np.zeros((2, 3))
    for _ in range(SAMPLED_GAMES):
        obs, _ = env.reset()
        policy.reset()
        while env.agents:
            moves = policy.act(obs, deterministic=deterministic)
            np.add.at(counts[min(env.round, 1)], list(moves.values()), 1)
            obs, *_ = env.step(moves)
    return float((counts @ env.payoffs.T).max(1).sum() / (2 * ROUNDS * SAMPLED_GAMES))


def print_row(name: str, figures: Sequence[float], form: str) -> None:
    """Print the figure of each seed, and their mean."""
    print(f"| {name} | {' · '.join(format(each, form) for each in figures)} | {fmean(figures):{form}} |", flush=True)


def play_three(a: argparse.Namespace) -> None:
    """Print the scores of DQN and PPO, beside those of random play and of the script."""
    env = ThreeInARow(a.side)
    rng = np.random.default_rng(1)
    print(f"| {a.side} x {a.side}, {a.moves:,} moves | % of the points in {a.games:,} games | mean |")
    print("| --- | --- | --- |")
    print_row(
        "random", [measure_score(lambda _, obs: rng.choice(np.flatnonzero(obs["action_mask"])), env, a.games)], ".1f"
    )
    print_row("the script", [measure_score(lambda _, obs: win_or_block(obs, env, rng), env, a.games)], ".1f")
    for algorithm in ("dqn", "ppo"):
        options = {"algorithm": algorithm, "total_steps": a.moves, "env_kwargs": {"side": a.side}}
        policies = (train_policy(ThreeInARow, seed=seed, **options) for seed in a.seeds)
        scores = [measure_score(partial(ask_policy, policy), env, a.games) for policy in policies]
        print_row(algorithm.upper(), scores, ".1f")


def play_hands(a: argparse.Namespace) -> None:
    """Print the exploitability with and without mixed strategies."""
    print(f"| rock-paper-scissors, {a.steps:,} steps | exploitability | mean |")
    print("| --- | --- | --- |")
    policies = [train_policy(RockPaperScissors, total_steps=a.steps, seed=seed) for seed in a.seeds]
    for name, deterministic in (("default", None), ("`deterministic=True`", True)):
        print_row(name, [measure_exploitability(each, RockPaperScissors(), deterministic) for each in policies], ".2f")


def main() -> None:
    """Run the parts that are asked for."""
    parts = {"three": play_three, "hands": play_hands}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--parts", nargs="+", choices=list(parts), default=list(parts))
    parser.add_argument("--seeds", nargs="+", type=int, default=[101, 102, 103])
    parser.add_argument("--side", type=int, default=5)
    parser.add_argument("--moves", type=int, default=80_000)
    parser.add_argument("--games", type=int, default=3_000)
    parser.add_argument("--steps", type=int, default=20_000)
    a = parser.parse_args()
    for part in a.parts:
        parts[part](a)
        print()


if __name__ == "__main__":
    main()
