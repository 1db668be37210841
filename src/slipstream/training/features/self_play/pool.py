"""The opponent pool of self-play: past versions in `pool/`, and ratings from the games against them.

A member is immutable, and joins at a multiple of the interval. Workers wait for a member that is due, so the members
that they know are a function of the steps they have pulled.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import numpy as np

from slipstream.config.run import Run
from slipstream.evaluation.matches.opponents import name_match_player
from slipstream.rollout import Array
from slipstream.store import checkpoint
from slipstream.store.layout import Snapshot
from slipstream.store.parameters import Store
from slipstream.system.files import remove_file

SCALE = 400 / math.log(10)  # Elo points of a factor e in the odds
DECAY_GAMES = 200.0  # games against a member after which older ones count for 1/e
PRIOR_DRAWS = 1.0  # drawn games that each score has from the start: none is 0 or 1
SUFFIX = ".safetensors"


def get_snapshot_interval(run: Run) -> int:
    """Return the environment steps between two snapshots for the opponent pool."""
    return run.pool.every or max(1, run.total_steps // 32)


def list_files(room: Path) -> list[tuple[int, Path]]:
    """List the snapshots in a pool's folder as (steps, file), oldest first."""
    members = [(int(f.stem), f) for f in room.glob(f"*{SUFFIX}") if f.stem.isdigit()]
    return sorted(members)


def result_to_score(result: float) -> float:
    """Convert a game's result to a score: 1 for a win, 1/2 for a draw."""
    return 0.5 + 0.5 * float(np.sign(result))


@dataclass
class DiscountedScore:
    """Games against one member, older ones for less."""

    rating: float
    points: float = 0.0
    games: float = 0.0

    def add(self, score: float) -> None:
        """Add the score of one game."""
        keep = 1 - 1 / DECAY_GAMES
        self.points, self.games = keep * self.points + score, keep * self.games + 1


class PoolKeeper:
    """The parent's side: writes members, and rates the policy by the games that workers report."""

    def __init__(self, run: Run, directory: Path, store: Store, log: Callable[..., None]) -> None:
        """A resumed run forgets the members after its checkpoint: it will make them again."""
        self.room, self.store, self.log, self.every = directory / "pool", store, log, get_snapshot_interval(run)
        self.room.mkdir(exist_ok=True)
        self.anchors = run.pool.anchors
        self.tallies = [DiscountedScore(0.0) for _ in self.anchors]
        _, steps = store.progress()
        for number, file in list_files(self.room):
            if number > steps:
                remove_file(file)
                continue
            values, _ = checkpoint.read_part(file)
            self.tallies.append(DiscountedScore(values["rating"]))
        self.newest = max((n for n, _ in list_files(self.room)), default=-1)
        self.points = self.games = 0.0  # since the last metrics
        self.failed = False
        self.poll()

    def poll(self) -> None:
        """Add the current policy to the pool if a snapshot is due."""
        _, steps = self.store.progress()
        number = steps // self.every * self.every
        if number <= self.newest:
            return
        layout = self.store.layout
        snapshot = Snapshot(np.zeros(layout.weights, np.float32), layout.moments)
        self.store.read(snapshot)
        rating = self.estimate_rating() if self.newest >= 0 else 0.0
        values = {"steps": snapshot.steps, "version": snapshot.version, "rating": rating}
        arrays: dict[str, Array] = {"weights": snapshot.weights, "moments": snapshot.moments}
        try:
            checkpoint.write_part(self.room / f"{number:012d}{SUFFIX}", values, arrays)
        except OSError as e:  # a full disk: workers wait until there is room, as they do for the record
            if not self.failed:
                self.log("error", f"pool: version of step {number} not written ({e.strerror}); trying again")
            self.failed = True
            return
        self.newest, self.failed = number, False
        self.tallies.append(DiscountedScore(rating))

    def take(self, results: list[tuple[int, float]]) -> None:
        """Record finished games, each as (the opponent's number from 1, the return)."""
        for number, result in results:
            score = result_to_score(result)
            self.tallies[number - 1].add(score)
            self.points, self.games = self.points + score, self.games + 1
        results.clear()

    def estimate_rating(self) -> float:
        """Estimate the policy's Elo rating by maximum likelihood, with its opponents' ratings fixed.

        `random` and the first weights have 0, a past version what it had when it joined. Other programs have no
        rating of their own, so games against them do not count here.
        """
        programs = len(self.anchors)
        known = [t for i, t in enumerate(self.tallies) if t.games and (i >= programs or self.anchors[i] == "random")]
        if not known:
            return self.tallies[-1].rating if self.tallies else 0.0
        theirs = np.array([t.rating for t in known]) / SCALE
        games = np.array([t.games for t in known]) + PRIOR_DRAWS
        points = np.array([t.points for t in known]) + PRIOR_DRAWS / 2
        low, high = float(theirs.min()) - 10, float(theirs.max()) + 10
        for _ in range(60):  # the expected score rises with the rating: halve the interval
            middle = (low + high) / 2
            expected = float((games / (1 + np.exp(theirs - middle))).sum())
            low, high = (middle, high) if expected < float(points.sum()) else (low, middle)
        return SCALE * (low + high) / 2

    def metrics(self) -> dict[str, float]:
        """Rating, members, and the score against them since the last call."""
        out: dict[str, float] = {"rating": self.estimate_rating(), "pool_size": len(self.tallies)}
        if self.games:
            out["pool_score"] = self.points / self.games
        for name, tally in zip(self.anchors, self.tallies, strict=False):
            if tally.games:
                out[f"pool_score_{name_match_player(name).replace(':', '_')}"] = tally.points / tally.games
        self.points = self.games = 0.0
        return out
