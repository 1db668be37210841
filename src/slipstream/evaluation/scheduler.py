"""Schedules the episodes of `evaluate`, of a verdict and of a validation on batches of environments.

The episodes form streams, each with its own seeds, so they do not depend on the number of environments. In a round each
environment plays one share of them, and the players take turns.

- Without a deadline a share is a whole stream, so no environment waits for another one's episode.
- With a deadline a share is one episode, and only whole rounds count. The limit thus does not favour short episodes.

An environment that goes through its episodes in order would give each player other ones. There each player gets a new
environment instead.
"""

from __future__ import annotations

import itertools
import math
import time
from collections import defaultdict
from collections.abc import Callable, Generator, Iterator
from contextlib import closing
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import NamedTuple

import numpy as np

from slipstream.assembly.environment import make_environment, seed_worker
from slipstream.config.run import Run, UserObjects
from slipstream.config.seeding import Role, derive_seeds
from slipstream.envs.core.kept_envs import KEPT
from slipstream.envs.core.native_vector import Native
from slipstream.envs.seeding import has_own_generators, set_episode_seeds
from slipstream.errors import ConfigError
from slipstream.evaluation.episodes import PlayedEpisode, divide_episodes, play_episodes, stop_at
from slipstream.evaluation.jobs import borrow_simulators, run_jobs
from slipstream.evaluation.observers import Details
from slipstream.evaluation.players import MakePlayer, Player
from slipstream.evaluation.repeats import record_checksums
from slipstream.examination.seeding import Order, SeedTest, classify_order, play_one_seed_twice
from slipstream.rollout import Environment

DEFAULT_STREAMS = 16
STREAM_SEEDS, PLAYER_SEEDS, TEST_SEEDS, VALIDATION_SEEDS = 1, 2, 8, 9  # spawn keys under `Role.EVALUATION`
WORKER_SEEDS = 2**20  # below the last two, beyond the index of any worker: global generators and sampled actions
MAX_START_DELAY_SECONDS = 5.0  # by which workers that start late may postpone the deadline


@dataclass(frozen=True)
class Quota:
    """A player, and the episodes that are wanted of it."""

    make: MakePlayer
    episodes: int
    details: Details = field(default_factory=Details)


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


class Share(NamedTuple):
    """Successive episodes of one stream, from its episode `first` on."""

    first: int
    stream: int
    episodes: int = 1


class Round(NamedTuple):
    """One worker's part of a round. Without a deadline each episode is reported alone, as it ends."""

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
class Scheduler:
    """`processes` workers with `copies` environments each.

    Attributes:
        max_steps: truncates an episode.
        deadline: a time of `time.monotonic`.
        tested_steps: the steps with which the first player tests whether a seed determines an episode; 0: no test.
        is_validation: the episodes are others than those of `evaluate`, and depend on the layout of the workers.
        least_seconds: that a worker plays in turns, even if a busy machine has started it just before the deadline.
        paired: a vectorized environment is reset for each round of episodes, as only then does it repeat their seeds.
    """

    run: Run
    objects: UserObjects
    processes: int
    copies: int
    max_steps: int
    deadline: float = math.inf
    should_stop: Callable[[], bool] = bool
    streams: int = DEFAULT_STREAMS
    tested_steps: int = 0
    is_validation: bool = False
    least_seconds: float = 0.0
    paired: bool = False

    @property
    def has_deadline(self) -> bool:
        """Whether the time is limited."""
        return self.deadline < math.inf

    def open_environment(self, index: int = 0, first_round: int = 0, outputs: Path | None = None) -> Environment:
        """Open the batch of a worker; `outputs` is the folder of the files that a simulator writes."""
        seeds = self._derive_worker_seeds(index, first_round) if self.has_deadline else self._derive_batch_seeds(index)
        return make_environment(self.run, self.objects, self.copies, seeds, first=index * self.copies, outputs=outputs)

    def play_here(self, env: Environment, quota: Quota) -> Iterator[PlayedEpisode]:
        """Yield one player's episodes as they end, from an open batch of the calling thread."""
        return _extract_episodes(self._play_turns(env, {"": quota}, 0, 0))

    def play_in_workers(self, quota: Quota, threads: bool) -> Iterator[PlayedEpisode]:
        """Yield one player's episodes as they end in the workers, which are processes or else `threads`."""
        jobs = [partial(self._work, {"": quota}, 0, index, not threads) for index in range(self.processes)]
        return _extract_episodes(run_jobs(jobs, threads))

    def play(self, quotas: dict[str, Quota], first: int = 0) -> PlayedEpisodes:
        """Play in turns from episode `first` on, until the deadline; the first player has priority.

        An environment that is found to be in order ends the call at once.

        Raises:
            SlipstreamError: the environment or the first player has failed.
        """
        jobs = [partial(self._detach()._work, quotas, first, index) for index in range(self.processes)]
        return self._collect(jobs, self.processes)

    def play_apart(self, quotas: dict[str, Quota]) -> PlayedEpisodes:
        """Give each player one new environment, and its share of the time; raises as `play`."""
        names = list(quotas)
        groups = [names[index :: self.processes] for index in range(min(self.processes, len(names)))]
        alone = replace(self._detach(), processes=1, copies=1, tested_steps=0)
        jobs = [
            partial(alone._work_one_by_one, {name: quotas[name] for name in group}, index)
            for index, group in enumerate(groups)
        ]
        return replace(replace(self, least_seconds=0.0)._collect(jobs, 1), order="in order")

    def _detach(self) -> Scheduler:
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
        return derive_seeds(self.run, Role.EVALUATION, *key)

    def _derive_timed_seeds(self, *key: int) -> np.random.SeedSequence:
        return self._derive_seeds(VALIDATION_SEEDS if self.is_validation else TEST_SEEDS, *key)

    def _derive_worker_seeds(self, index: int, first_round: int, key: int = STREAM_SEEDS) -> np.random.SeedSequence:
        if self.has_deadline:
            return self._derive_timed_seeds(WORKER_SEEDS, index, first_round)
        return self._derive_seeds(key, index)

    def _derive_batch_seeds(self, number: int) -> np.random.SeedSequence:
        """The children of the first batch's seeds are those of the streams."""
        return self._derive_seeds(STREAM_SEEDS, number) if number else self._derive_seeds(STREAM_SEEDS)

    def _find_first_round(self, first: int) -> int:
        return math.ceil(first / (self.copies * self.processes))

    def _work(self, quotas: dict[str, Quota], first: int, index: int, seeds_globals: bool = True) -> Reports:
        deadline = min(self._get_latest_deadline(), max(self.deadline, time.monotonic() + self.least_seconds))
        yield WorkerStarted(deadline)
        first_round = self._find_first_round(first)
        if seeds_globals:
            seed_worker(self.run, self.objects, self._derive_worker_seeds(index, first_round))
        with closing(self.open_environment(index, first_round)) as env:
            yield from replace(self, deadline=deadline)._play_turns(env, quotas, first, index)

    def _work_one_by_one(self, quotas: dict[str, Quota], index: int) -> Reports:
        left = sum(quota.episodes for quota in quotas.values())
        for name, quota in quotas.items():
            now = time.monotonic()
            deadline = now + (self.deadline - now) * quota.episodes / left
            left -= quota.episodes
            KEPT.close()
            seeds = self._derive_worker_seeds(0, 0)  # the same for all players
            seed_worker(self.run, self.objects, seeds)
            try:
                with closing(make_environment(self.run, self.objects, 1, seeds, first=index)) as env:
                    yield from replace(self, deadline=deadline)._play_turns(env, {name: quota}, 0, 0)
            except ConfigError as error:
                yield PlayerError(name, str(error))

    def _list_shares(self, episodes: int, is_by_episode: bool) -> list[Share]:
        if is_by_episode:
            return [Share(*divmod(index, self.streams)) for index in range(episodes)]
        counts = divide_episodes(episodes, self.streams).tolist()
        return [Share(0, stream, count) for stream, count in enumerate(counts)]

    def _play_turns(self, env: Environment, quotas: dict[str, Quota], first: int, index: int) -> Reports:
        """Play the shares of worker `index`. Only the first player's error is raised."""
        first_round = self._find_first_round(first)
        rng = np.random.default_rng(self._derive_worker_seeds(index, first_round, PLAYER_SEEDS))
        leader = next(iter(quotas))
        players = {leader: quotas[leader].make(env, rng)}
        if self.tested_steps:
            yield play_one_seed_twice(env, partial(record_checksums, players[leader], self.tested_steps))
        is_by_episode = self.has_deadline or (self.paired and isinstance(env, Native))
        shares = {name: self._list_shares(quota.episodes, is_by_episode) for name, quota in quotas.items()}
        counters: dict[tuple[str, int], Iterator[int]] = defaultdict(partial(itertools.count, first_round))
        starts = range(first, max(map(len, shares.values())), env.copies * self.processes)
        for (number, start), (name, quota) in itertools.product(enumerate(starts, first_round), quotas.items()):
            if start >= len(shares[name]):
                continue
            own = shares[name][start + index * env.copies :][: env.copies]
            details = replace(quota.details, trace_first=0) if number or index else quota.details
            self._seed_round(env, own, index, number, is_by_episode)
            episodes = []
            try:
                if name not in players:
                    players[name] = quota.make(env, rng)
                for copy, episode in self._play_shares(players[name], env, own, details):
                    episode.origin = (next(counters[name, copy]), index * env.copies + copy)
                    if self.has_deadline:
                        episodes.append(replace(episode, last_info={}))
                    else:
                        yield Round(name, number, [episode])
            except ConfigError as error:
                if name == leader:
                    raise
                shares[name] = []
                yield PlayerError(name, str(error))
                continue
            if self.has_deadline:
                if len(episodes) < len(own):
                    return
                yield Round(name, number, episodes)

    def _seed_round(self, env: Environment, own: list[Share], index: int, number: int, is_by_episode: bool) -> None:
        if self.has_deadline:
            set_episode_seeds(env, self._derive_timed_seeds(index, number))
        elif is_by_episode:
            set_episode_seeds(env, self._derive_batch_seeds(number * self.processes + index))
        if has_own_generators(env) and not self.is_validation:
            for copy, share in enumerate(own):
                generator = np.random.default_rng(self._derive_seeds(STREAM_SEEDS, share.stream))
                generator.integers(2**31, size=share.first)  # the seeds of the stream's earlier episodes
                vars(env)["rngs"][copy] = generator

    def _play_shares(
        self, player: Player, env: Environment, own: list[Share], details: Details
    ) -> Iterator[tuple[int, PlayedEpisode]]:
        """Play one share in each copy, and yield the episodes with their copies, until the deadline."""
        if not own:
            return
        quota = np.zeros(env.copies, int)
        quota[: len(own)] = [share.episodes for share in own]
        observers = details.make_observers(env)
        for episode in play_episodes(player, env, quota, self.max_steps, observers, stop_at(self.deadline)):
            number, copy = episode.key
            yield copy, replace(episode, key=(own[copy].first + number, own[copy].stream))


def _extract_episodes(reports: Reports) -> Iterator[PlayedEpisode]:
    with closing(reports):
        for report in reports:
            if isinstance(report, Round):
                yield from report.episodes
