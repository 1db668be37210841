"""Plays several players on the same seeds within a time limit, in worker processes.

The players take turns in rounds. In a round each environment plays one episode, and only whole rounds count, so the
time limit does not favour the episodes that end first. An environment that goes through its episodes in order would
give each player other ones; there each player gets a new environment instead.

A verdict has the episodes of `evaluate` (`streams.py`), however many workers play them. A validation has others.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Generator, Iterator
from contextlib import closing
from dataclasses import dataclass, field, replace
from functools import partial
from typing import NamedTuple

import numpy as np

from slipstream.assembly.environment import make_environment, seed_worker
from slipstream.config.run import Run, UserObjects
from slipstream.config.seeding import Role, derive_seeds
from slipstream.envs.core.kept_envs import KEPT
from slipstream.envs.description import describe
from slipstream.envs.seeding import has_own_generators, set_episode_seeds
from slipstream.errors import ConfigError
from slipstream.evaluation.episodes import PlayedEpisode, play_episodes, stop_at
from slipstream.evaluation.jobs import borrow_simulators, run_jobs
from slipstream.evaluation.observers import Details
from slipstream.evaluation.players import MakePlayer, Player
from slipstream.evaluation.repeats import record_checksums
from slipstream.evaluation.streams import locate_episode, make_episode_generator
from slipstream.evaluation.traces import MAX_PLOTTED_STEPS
from slipstream.examination.seeding import Order, SeedTest, classify_order, play_one_seed_twice
from slipstream.rollout import Environment

TEST_SEEDS = 8  # spawn keys under `Role.EVALUATION`
VALIDATION_SEEDS = 9
WORKER_SEEDS = 2**20  # below those, beyond the index of any worker: global generators and sampled actions
MAX_START_DELAY_SECONDS = 5.0  # by which workers that start late may postpone the deadline


@dataclass(frozen=True)
class Quota:
    """A player, the episodes that are wanted of it, and whether its first one is traced."""

    make: MakePlayer
    episodes: int
    traced: bool = False


@dataclass
class PlayedEpisodes:
    """The episodes of each player that has finished a round.

    Attributes:
        errors: why a player could not play, as a controller that raises.
        order: what decides an episode: its seed, the episodes before it, or neither.
    """

    episodes: dict[str, list[PlayedEpisode]] = field(default_factory=dict)
    errors: dict[str, str] = field(default_factory=dict)
    order: Order = "seeded"


class Round(NamedTuple):
    """One worker's part of a round."""

    player: str
    number: int
    episodes: list[PlayedEpisode]


class PlayerError(NamedTuple):
    """A player that has raised."""

    player: str
    text: str


class WorkerStarted(NamedTuple):
    """A worker has started, and plays until this deadline."""

    deadline: float


Reports = Generator[Round | PlayerError | SeedTest | WorkerStarted, None, None]


@dataclass(frozen=True)
class EpisodeWorkers:
    """`processes` workers with `copies` environments each.

    Attributes:
        max_steps: truncates an episode.
        deadline: a time of `time.monotonic`.
        tested_steps: the steps with which the first player tests whether a seed determines an episode; 0: no test.
        least_seconds: that a worker plays in turns, even if a busy machine has started it just before the deadline.
    """

    run: Run
    objects: UserObjects
    processes: int
    copies: int
    max_steps: int
    deadline: float
    should_stop: Callable[[], bool]
    tested_steps: int = 0
    seed_key: int = TEST_SEEDS
    least_seconds: float = 0.0

    def play(self, quotas: dict[str, Quota], first: int = 0) -> PlayedEpisodes:
        """Play in turns from episode `first` on; the first player has priority.

        An environment that is found to be in order ends the call at once.

        Raises:
            SlipstreamError: the environment or the first player has failed.
        """
        jobs = [partial(self._detach()._play_in_turns, quotas, first, index) for index in range(self.processes)]
        return self._collect(jobs, self.processes)

    def play_apart(self, quotas: dict[str, Quota]) -> PlayedEpisodes:
        """Give each player one new environment, and its share of the time; raises as `play`."""
        names = list(quotas)
        shares = [names[index :: self.processes] for index in range(min(self.processes, len(names)))]
        jobs = [
            partial(self._detach()._play_one_by_one, {name: quotas[name] for name in share}, index)
            for index, share in enumerate(shares)
        ]
        return replace(replace(self, least_seconds=0.0)._collect(jobs, 1), order="in order")

    def _detach(self) -> EpisodeWorkers:
        """Leave out what cannot be sent to a worker."""
        return replace(self, should_stop=bool)

    def _collect(self, jobs: list[partial[Reports]], parts_of_round: int) -> PlayedEpisodes:
        played = PlayedEpisodes()
        tests: list[SeedTest] = []
        parts: dict[tuple[int, str], list[list[PlayedEpisode]]] = {}
        deadlines: list[float] = []

        def should_stop() -> bool:
            deadline = max(deadlines) if len(deadlines) == len(jobs) else self._get_latest_deadline()
            return self.should_stop() or time.monotonic() > deadline or played.order == "in order"

        make_pool = borrow_simulators(self.run, self.objects, len(jobs), self.copies)
        for report in run_jobs(jobs, self.run.backend == "thread", should_stop, make_pool):
            if isinstance(report, Round):
                parts.setdefault((report.number, report.player), []).append(report.episodes)
            elif isinstance(report, PlayerError):
                played.errors.setdefault(report.player, report.text)
            elif isinstance(report, WorkerStarted):
                deadlines.append(report.deadline)
            else:
                tests.append(report)
                if len(tests) == len(jobs):
                    played.order = classify_order(tests)
        for (_, name), of_round in sorted(parts.items()):
            if len(of_round) == parts_of_round and name not in played.errors:
                episodes = [episode for part in of_round for episode in part]
                played.episodes.setdefault(name, []).extend(sorted(episodes, key=lambda episode: episode.key))
        return played

    def _get_latest_deadline(self) -> float:
        return self.deadline + MAX_START_DELAY_SECONDS if self.least_seconds else self.deadline

    def _derive_seeds(self, *key: int) -> np.random.SeedSequence:
        return derive_seeds(self.run, Role.EVALUATION, self.seed_key, *key)

    def _open_environment(self, copies: int, seeds: np.random.SeedSequence, first: int) -> closing[Environment]:
        seed_worker(self.run, self.objects, seeds)
        return closing(make_environment(self.run, self.objects, copies, seeds, first=first))

    def _play_in_turns(self, quotas: dict[str, Quota], first: int, index: int) -> Reports:
        deadline = min(self._get_latest_deadline(), max(self.deadline, time.monotonic() + self.least_seconds))
        yield WorkerStarted(deadline)
        first_round = math.ceil(first / (self.copies * self.processes))
        seeds = self._derive_seeds(WORKER_SEEDS, index, first_round)
        with self._open_environment(self.copies, seeds, index * self.copies) as env:
            rng = np.random.default_rng(seeds)
            leader = next(iter(quotas))
            players = {leader: quotas[leader].make(env, rng)}
            if self.tested_steps:
                yield play_one_seed_twice(env, partial(record_checksums, players[leader], self.tested_steps))
            ends = {name: quota.episodes for name, quota in quotas.items()}
            for number, start in enumerate(range(first, max(ends.values()), env.copies * self.processes), first_round):
                for name, quota in quotas.items():
                    if start >= ends[name]:
                        continue
                    own = range(start + index * env.copies, ends[name])[: env.copies]
                    try:
                        if name not in players:
                            players[name] = quota.make(env, rng)
                        episodes = self._play_round(players[name], env, index, number, own, quota.traced, deadline)
                    except ConfigError as error:
                        if name == leader:
                            raise
                        ends[name] = 0
                        yield PlayerError(name, str(error))
                        continue
                    if episodes is None:
                        return
                    yield Round(name, number, episodes)

    def _play_one_by_one(self, quotas: dict[str, Quota], index: int) -> Reports:
        left = sum(quota.episodes for quota in quotas.values())
        for name, quota in quotas.items():
            now = time.monotonic()
            deadline = now + (self.deadline - now) * quota.episodes / left
            left -= quota.episodes
            try:
                yield from self._play_alone(name, quota, index, deadline)
            except ConfigError as error:
                yield PlayerError(name, str(error))

    def _play_alone(self, name: str, quota: Quota, index: int, deadline: float) -> Iterator[Round]:
        seeds = self._derive_seeds(WORKER_SEEDS)
        KEPT.close()
        with self._open_environment(1, seeds, index) as env:
            player = quota.make(env, np.random.default_rng(seeds))
            for number in range(quota.episodes):
                episodes = self._play_round(player, env, 0, number, range(number, number + 1), quota.traced, deadline)
                if episodes is None:
                    return
                yield Round(name, number, episodes)

    def _play_round(
        self, player: Player, env: Environment, index: int, number: int, own: range, traced: bool, deadline: float
    ) -> list[PlayedEpisode] | None:
        """Play the episodes `own`, one in each copy; None if the time ends first."""
        if not own:
            return []
        details = Details()
        if traced and not (number or index or describe(env).images):
            details = Details(trace_first=MAX_PLOTTED_STEPS)
        observers = details.make_observers(env)
        set_episode_seeds(env, self._derive_seeds(index, number))
        is_test = self.seed_key == TEST_SEEDS
        if is_test and has_own_generators(env):
            vars(env)["rngs"][: len(own)] = [make_episode_generator(self.run, locate_episode(k)) for k in own]
        quota = (np.arange(env.copies) < len(own)).astype(int)
        episodes = list(play_episodes(player, env, quota, self.max_steps, observers, stop_at(deadline)))
        for episode in episodes:
            copy = episode.key[1]
            episode.origin = (number, index * env.copies + copy)
            episode.key = locate_episode(own[copy]) if is_test else episode.origin
            episode.last_info = {}
        return episodes if len(episodes) == len(own) else None
