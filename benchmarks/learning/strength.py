"""The strength of self-play within a time budget, with default options and no search in play.

    python -m benchmarks.learning.strength four [--only dqn]          # pip install bitbully
    python -m benchmarks.learning.strength unseen --release CHECKOUT  # against that checkout's policy of equal time
    python -m benchmarks.learning.strength best                       # checkpoints/best against the last policy

`four` plays connect four against tree search. Its "sound moves" keep the game-theoretic result, by the exact solver
BitBully (AGPL), in positions of random play where some move does not. No default was chosen on the unseen games. Runs
are kept in --runs.
"""

from __future__ import annotations

import argparse
from pathlib import Path
from typing import Any

import numpy as np

import slipstream as ss
from benchmarks.common.figures import about
from benchmarks.common.kept_runs import THIS_CHECKOUT, train_once
from slipstream.envs.families.board_games import rows as boards
from slipstream.tools.arena.players import make_player
from slipstream.tools.arena.tournament import arena

FOUR = "openspiel:connect_four"
UNSEEN = ("openspiel:othello", "openspiel:breakthrough(rows=6,columns=6)")
SEARCHES = ("mcts:100", "mcts:1000")
MINUTES = {"four": 20.0, "unseen": 10.0}
LONGEST_OPENING = 30


def sample_problems(count: int) -> list[tuple[Any, list[int], int]]:
    """Sample distinct positions of connect four, each with its sound moves and its number of legal moves."""
    import bitbully

    solver = bitbully.BitBully()
    game = boards.load(FOUR)
    rng = np.random.default_rng(0)
    problems = {}
    while len(problems) < count:
        position = game.make_position()
        moves: list[int] = []
        length = rng.integers(LONGEST_OPENING)
        while len(moves) < length and not position.over:
            moves.append(int(rng.choice(position.list_legal_actions())))
            position.play(moves[-1])
        if position.over:
            continue
        results = {move: np.sign(score) for move, score in solver.score_all_moves(bitbully.Board(moves)).items()}
        sound = [move for move, result in results.items() if result == max(results.values())]
        if len(sound) < len(results):
            problems[tuple(moves)] = position, sound, len(results)
    return list(problems.values())


def play_connect_four(a: argparse.Namespace) -> None:
    """Print the scores against tree search, and the fraction of sound moves."""
    positions, sound, legal = zip(*sample_problems(a.games), strict=True)
    print(f"sound moves of random play: {np.mean(np.divide([*map(len, sound)], legal)):.1%}\n")
    print(f"| algorithm | seed | moves | {' | '.join(SEARCHES)} | sound moves |\n" + "| --- " * 6 + "|")
    for algorithm in a.only:
        for seed in a.seeds:
            run = a.runs / f"four-{algorithm}-{a.minutes:g}-{seed}"
            summary = train_once(f"{FOUR} --algo {algorithm} --time-budget {a.minutes}m --seed {seed}", run)
            scores = [arena([run, search], a.games, seed=seed).score(0, 1) for search in SEARCHES]
            chosen = make_player(str(run), boards.load(FOUR), seed).moves(positions)
            scores.append(np.mean([move in moves for move, moves in zip(chosen, sound, strict=True)]))
            cells = " | ".join(f"{score:.1%}" for score in scores)
            print(f"| {algorithm} | {seed} | {summary['steps']:,} | {cells} |", flush=True)


def play_release(a: argparse.Namespace) -> None:
    """Print the score of this checkout's policy against the release's."""
    print("| game | seed | score |\n| --- | --- | --- |")
    for number, game in enumerate(UNSEEN):
        for seed in a.seeds:
            runs = [a.runs / f"unseen{number}-{name}-{a.minutes:g}-{seed}" for name in ("this", "release")]
            for run, checkout in zip(runs, (THIS_CHECKOUT, a.release), strict=True):
                train_once(f"{game} --time-budget {a.minutes}m --seed {seed}", run, checkout)
            print(f"| {game} | {seed} | {arena(runs, a.games, seed=seed).score(0, 1):.1%} |", flush=True)


def play_last_policy(a: argparse.Namespace) -> None:
    """Print the match of the best checkpoint against the last one."""
    print("| game | seed | step of best | score | outcome |\n" + "| --- " * 5 + "|")
    for number, game in enumerate((FOUR, *UNSEEN)):
        for seed in a.seeds:
            run = a.runs / f"best{number}-{a.steps}-{seed}"
            arguments = f"{game} --total-steps {a.steps} --evaluate-every {a.steps // 5} --seed {seed}"
            train_once(f"{arguments} --no-verdict", run)
            best = ss.load(run, "best")
            match = ss.evaluate(best, a.games, against=ss.load(run, "last")).matches[0]
            print(f"| {game} | {seed} | {best.steps:,} | {match.score:.1%} | {match.outcome} |", flush=True)


def main() -> None:
    """Train, play and print a table."""
    parts = {"four": play_connect_four, "unseen": play_release, "best": play_last_policy}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("part", choices=parts)
    parser.add_argument("--runs", type=Path, default=Path("runs/strength"))
    parser.add_argument("--seeds", type=int, nargs="+", default=[1, 2, 3])
    parser.add_argument("--only", nargs="+", default=["ppo", "dqn"], help="the algorithms of four")
    parser.add_argument("--minutes", type=float, help="of each run; default: 20 for four, 10 for unseen")
    parser.add_argument("--steps", type=int, default=1_000_000, help="of each run of best")
    parser.add_argument("--games", type=int, default=400, help="of each match, and positions for the solver")
    parser.add_argument("--release", type=Path, help="a checkout of another commit, with its kernels built in place")
    a = parser.parse_args()
    if a.part == "unseen" and a.release is None:
        parser.error("unseen needs --release")
    a.minutes = a.minutes or MINUTES.get(a.part)
    print(about()["machine"])
    parts[a.part](a)


if __name__ == "__main__":
    main()
