"""Plays a fixed number of episodes with one player, in environments of its own.

The episodes form streams, each with its own seeds. Where few environments may be open, each plays several streams in
turn, so the seeds do not depend on the number of simulators. A verdict plays the same episodes, in `rounds.py`.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from contextlib import closing
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import numpy as np

from slipstream.assembly.environment import make_environment, seed_worker
from slipstream.assembly.user_objects import find_unsendable
from slipstream.config.run import Run, UserObjects
from slipstream.config.seeding import Role, derive_seeds
from slipstream.envs.core.native_vector import Native
from slipstream.envs.description import Description, describe
from slipstream.envs.seeding import has_own_generators, set_episode_seeds
from slipstream.evaluation.episodes import PlayedEpisode, divide_episodes, play_episodes
from slipstream.evaluation.jobs import run_jobs
from slipstream.evaluation.observers import Details
from slipstream.evaluation.players import MakePlayer, Player, PolicyPlayer, StoredPolicy, make_policy_player
from slipstream.policies.policy import Policy, check_spaces
from slipstream.rollout import Environment

DEFAULT_STREAMS = 16


def locate_episode(index: int) -> tuple[int, int]:
    """Return the key of a run's evaluation episode: its number within its stream, and that stream."""
    return divmod(index, DEFAULT_STREAMS)


def make_episode_generator(run: Run, key: tuple[int, int]) -> np.random.Generator:
    """Return the generator from which a copy draws the seed of this episode, and then those of its successors."""
    number, stream = key
    generator = np.random.default_rng(derive_seeds(run, Role.EVALUATION, 1, stream))
    generator.integers(2**31, size=number)
    return generator


@dataclass(frozen=True)
class Schedule:
    """The episodes of an evaluation, which all of its players play.

    Attributes:
        max_steps: truncates an episode.
        simulators: the most environments that may be open; 0: one for each stream, in one batch.
        paired: a vectorized environment is reset for each round of episodes, as only then does it repeat their seeds.
        outputs: the folder of the files that a simulator writes.
    """

    episodes: int
    streams: int
    max_steps: int
    details: Details
    simulators: int = 0
    paired: bool = False
    outputs: Path | None = None


@dataclass
class PlayerSetup:
    """A player with the options of its environment.

    Attributes:
        description: of the environment; it is set once the player has played.
        is_shared: it is a controller that cannot be copied, so it plays one episode at a time.
        has_clipped: see `Player`.
    """

    name: str
    run: Run
    objects: UserObjects
    player: PolicyPlayer | MakePlayer
    description: Description | None = None
    is_shared: bool = False
    has_clipped: bool = False

    @property
    def policy(self) -> Policy | None:
        """The policy, if the player is one."""
        return self.player.policy if isinstance(self.player, PolicyPlayer) else None

    def open_environment(self, copies: int, first: int = 0, outputs: Path | None = None) -> Environment:
        """Open a batch whose first `env_index` is `first`."""
        env = make_environment(self.run, self.objects, copies, self._derive_seeds(first), first=first, outputs=outputs)
        if self.policy is not None:
            check_spaces(self.policy, env)
        self.description = describe(env)
        return env

    def make_player(self, env: Environment, stream: int = 0) -> Player:
        """Return the player for a batch that has not been reset yet."""
        if isinstance(self.player, PolicyPlayer):
            return make_policy_player(self.player.policy, self.player.deterministic, env)
        return self.player(env, np.random.default_rng(derive_seeds(self.run, Role.EVALUATION, 2, stream)))

    def play(self, schedule: Schedule) -> Generator[PlayedEpisode, None, None]:
        """Yield the schedule's episodes as they end. Several simulators get a process each, as in training."""
        count = min(schedule.simulators, schedule.streams)
        if count > 1:
            yield from self._play_in_workers(schedule, count)
            return
        if count:
            with closing(self.open_environment(1, outputs=schedule.outputs)) as env:
                if has_own_generators(env) or schedule.streams == 1:
                    yield from self._play_streams(env, schedule, range(schedule.streams))
                    return
        with closing(self.open_environment(schedule.streams, outputs=schedule.outputs)) as env:
            yield from self.play_batch(env, schedule)

    def play_batch(self, env: Environment, schedule: Schedule) -> Iterator[PlayedEpisode]:
        """Play each stream in its own copy of an open batch."""
        player = self.make_player(env)
        quota = divide_episodes(schedule.episodes, env.copies)
        details = schedule.details
        if not (schedule.paired and isinstance(env, Native)):
            yield from play_episodes(player, env, quota, schedule.max_steps, details.make_observers(env))
            return
        for number in range(quota.max()):
            set_episode_seeds(env, self._derive_seeds(number))
            for episode in play_episodes(player, env, quota > number, schedule.max_steps, details.make_observers(env)):
                key = (number, episode.key[1])
                yield replace(episode, key=key, origin=key)
            details = replace(details, trace_first=0)

    def _derive_seeds(self, number: int) -> np.random.SeedSequence:
        if number:
            return derive_seeds(self.run, Role.EVALUATION, 1, number)
        return derive_seeds(self.run, Role.EVALUATION, 1)

    def _play_in_workers(self, schedule: Schedule, count: int) -> Iterator[PlayedEpisode]:
        remote = replace(self)
        if isinstance(player := self.player, PolicyPlayer):
            remote.player = StoredPolicy(self.run, self.objects, player.policy.snapshot(), player.deterministic)
        threads = self.run.backend == "thread" or bool(find_unsendable(self.objects, player=remote.player))
        jobs = [partial(remote._play_in_worker, schedule, index, count, threads) for index in range(count)]
        return run_jobs(jobs, threads)

    def _play_in_worker(
        self, schedule: Schedule, index: int, count: int, threads: bool
    ) -> Generator[PlayedEpisode, None, None]:
        if not threads:
            seed_worker(self.run, self.objects, derive_seeds(self.run, Role.EVALUATION, 1, index))
        with closing(self.open_environment(1, first=index)) as env:
            yield from self._play_streams(env, schedule, range(index, schedule.streams, count))

    def _play_streams(self, env: Environment, schedule: Schedule, streams: range) -> Iterator[PlayedEpisode]:
        player = self.make_player(env, streams[0])
        quota = divide_episodes(schedule.episodes, schedule.streams)
        played = 0
        for stream in streams:
            if has_own_generators(env):  # as the batch would seed its copy of that number
                vars(env)["rngs"][0] = make_episode_generator(self.run, (0, stream))
            details = replace(schedule.details, trace_first=0) if stream else schedule.details
            observers = details.make_observers(env)
            for episode in play_episodes(player, env, quota[stream : stream + 1], schedule.max_steps, observers):
                yield replace(episode, key=(episode.key[0], stream), origin=(played, streams[0]))
                played += 1
