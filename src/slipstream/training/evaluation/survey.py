"""Plays several players on the same seeds within a time limit, for a verdict.

The players take turns in rounds. In a round each environment plays one episode, and only whole rounds count, so the
time limit does not favour the episodes that end first.
"""

from __future__ import annotations

import itertools
import math
import time
from collections.abc import Callable, Generator
from contextlib import closing
from dataclasses import dataclass
from functools import partial

import numpy as np

from slipstream.config.run import Run, UserObjects
from slipstream.config.seeding import Role, derive_seeds
from slipstream.envs.description import describe
from slipstream.training.assembly.environment import make_environment, seed_worker
from slipstream.training.evaluation.contestants import reseed
from slipstream.training.evaluation.episodes import PlayedEpisode, PlayOptions, play_episodes
from slipstream.training.evaluation.jobs import run_jobs
from slipstream.training.evaluation.players import MakePlayer
from slipstream.training.evaluation.traces import MAX_PLOTTED_STEPS

TEST_SEEDS, VALIDATION_SEEDS = 8, 9  # spawn keys under `Role.EVALUATION`


@dataclass(frozen=True)
class Entrant:
    """A player, the episodes that are wanted of it, and whether its first one is traced."""

    make: MakePlayer
    episodes: int
    traced: bool = False


@dataclass(frozen=True)
class Survey:
    """An evaluation by `processes` workers with `copies` environments each. The first entrants have priority."""

    run: Run
    objects: UserObjects
    entrants: dict[str, Entrant]
    processes: int
    copies: int
    max_steps: int
    deadline: float
    seed_key: int = TEST_SEEDS

    def play(self, should_stop: Callable[[], bool]) -> dict[str, list[PlayedEpisode]]:
        """Return the episodes of each entrant that has finished a round.

        Raises:
            SlipstreamError: the environment or a player has failed.
        """
        jobs = [partial(self._play_rounds, index) for index in range(self.processes)]
        rounds: dict[tuple[int, str], list[list[PlayedEpisode]]] = {}
        threads = self.run.backend == "thread"
        for name, episodes in run_jobs(jobs, threads, lambda: should_stop() or time.monotonic() > self.deadline):
            rounds.setdefault((episodes[0].key[0], name), []).append(episodes)
        played: dict[str, list[PlayedEpisode]] = {}
        for (_, name), parts in sorted(rounds.items()):
            if len(parts) == self.processes:
                played.setdefault(name, []).extend(sorted(itertools.chain(*parts), key=lambda episode: episode.key))
        return played

    def _play_rounds(self, index: int) -> Generator[tuple[str, list[PlayedEpisode]], None, None]:
        sequence = partial(derive_seeds, self.run, Role.EVALUATION, self.seed_key, index)
        seed_worker(self.run, self.objects, sequence())
        with closing(
            make_environment(self.run, self.objects, self.copies, sequence(), first=index * self.copies)
        ) as env:
            rng, each_round = np.random.default_rng(sequence()), env.copies * self.processes
            players = {name: entrant.make(env, rng) for name, entrant in self.entrants.items()}
            for number in range(math.ceil(max(entrant.episodes for entrant in self.entrants.values()) / each_round)):
                for name, entrant in self.entrants.items():
                    if number * each_round >= entrant.episodes:
                        continue
                    traced = entrant.traced and not (number or index or describe(env).images)
                    options = PlayOptions(self.max_steps, False, False, MAX_PLOTTED_STEPS * traced, self.deadline)
                    reseed(env, sequence(number))
                    episodes = list(play_episodes(players[name], env, np.ones(env.copies, int), options))
                    if len(episodes) < env.copies:
                        return
                    for episode in episodes:
                        episode.key, episode.last_info = (number, index, episode.key[1]), {}
                    yield name, episodes
