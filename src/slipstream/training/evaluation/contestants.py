"""One side of an evaluation, and the environments that it plays in.

An evaluation's episodes form streams, each with its own seeds. Where few environments may be open, each plays several
streams in turn, so the episodes do not depend on the number of simulators.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from contextlib import closing
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import numpy as np

from slipstream.config.run import Run, UserObjects
from slipstream.config.seeding import Role, derive_seeds
from slipstream.envs.core.native_vector import Native
from slipstream.envs.description import Description, describe
from slipstream.rollout import Environment
from slipstream.training.assembly.environment import make_environment, seed_worker
from slipstream.training.assembly.user_objects import find_unsendable
from slipstream.training.evaluation.episodes import PlayedEpisode, PlayOptions, divide_episodes, play_episodes
from slipstream.training.evaluation.jobs import run_jobs
from slipstream.training.evaluation.players import MakePlayer, PolicyPlayer, StoredPolicy
from slipstream.training.trained.policy import Policy, check_spaces


@dataclass(frozen=True)
class Schedule:
    """The episodes of an evaluation, which all of its contestants play.

    Attributes:
        simulators: the most environments that may be open; 0: one for each stream, in one batch.
        paired: a vectorized environment is reset for each round of episodes, as only then does it repeat their seeds.
    """

    episodes: int
    streams: int
    options: PlayOptions
    simulators: int = 0
    paired: bool = False
    outputs: Path | None = None


@dataclass
class Contestant:
    """A policy or another player, with the options of its environment. `description` is set once it has played."""

    name: str
    run: Run
    objects: UserObjects
    player: PolicyPlayer | MakePlayer
    description: Description | None = None

    @property
    def policy(self) -> Policy | None:
        """The policy, if it is one."""
        return self.player.policy if isinstance(self.player, PolicyPlayer) else None

    def open_environment(self, copies: int, first: int = 0, outputs: Path | None = None) -> Environment:
        """Open a batch whose first `env_index` is `first`."""
        sequence = derive_seeds(self.run, Role.EVALUATION, 1, *[first] * bool(first))
        env = make_environment(self.run, self.objects, copies, sequence, first=first, outputs=outputs)
        if self.policy is not None:
            check_spaces(self.policy, env)
        self.description = describe(env)
        return env

    def play(self, schedule: Schedule) -> Generator[PlayedEpisode, None, None]:
        """Yield the schedule's episodes as they end. Several simulators get a process each, as in training."""
        count = min(schedule.simulators, schedule.streams)
        if count > 1:
            remote = replace(self)
            if isinstance(player := self.player, PolicyPlayer):
                remote.player = StoredPolicy(self.run, self.objects, player.policy.snapshot(), player.deterministic)
            threads = self.run.backend == "thread" or bool(find_unsendable(self.objects, player=remote.player))
            jobs = [partial(remote._play_in_worker, schedule, index, count, threads) for index in range(count)]
            yield from run_jobs(jobs, threads)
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
        player = self.player if isinstance(self.player, PolicyPlayer) else self.player(env, self._make_generator(0))
        quota, options = divide_episodes(schedule.episodes, env.copies), schedule.options
        if not (schedule.paired and isinstance(env, Native)):
            yield from play_episodes(player, env, quota, options)
            return
        for number in range(quota.max()):
            reseed(env, derive_seeds(self.run, Role.EVALUATION, 1, *[number] * bool(number)))
            for episode in play_episodes(player, env, quota > number, options):
                yield replace(episode, key=(number, episode.key[1]))
            options = replace(options, trace_first=0)

    def _make_generator(self, stream: int) -> np.random.Generator:
        return np.random.default_rng(derive_seeds(self.run, Role.EVALUATION, 2, stream))

    def _play_in_worker(
        self, schedule: Schedule, index: int, count: int, threads: bool
    ) -> Generator[PlayedEpisode, None, None]:
        if not threads:
            seed_worker(self.run, self.objects, derive_seeds(self.run, Role.EVALUATION, 1, index))
        with closing(self.open_environment(1, first=index)) as env:
            yield from self._play_streams(env, schedule, range(index, schedule.streams, count))

    def _play_streams(self, env: Environment, schedule: Schedule, streams: range) -> Iterator[PlayedEpisode]:
        player, quota = self.player, divide_episodes(schedule.episodes, schedule.streams)
        playing = player if isinstance(player, PolicyPlayer) else player(env, self._make_generator(streams[0]))
        for stream in streams:
            if has_own_generators(env):  # as the batch would seed its copy of that number
                vars(env)["rngs"][0] = np.random.default_rng(derive_seeds(self.run, Role.EVALUATION, 1, stream))
            options = replace(schedule.options, trace_first=0) if stream else schedule.options
            for episode in play_episodes(playing, env, quota[stream : stream + 1], options):
                yield replace(episode, key=(episode.key[0], stream))


def has_own_generators(env: Environment) -> bool:
    """Tell whether each copy of a batch takes the seeds of its episodes from a generator of its own."""
    return "rngs" in vars(env)


def reseed(env: Environment, sequence: np.random.SeedSequence) -> None:
    """Set the seeds of a batch's next reset, where its family allows that."""
    if has_own_generators(env):
        vars(env)["rngs"][:] = map(np.random.default_rng, sequence.spawn(env.copies))
    elif isinstance(env, Native):
        env.rng = np.random.default_rng(sequence)
