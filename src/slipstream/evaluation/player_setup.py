"""One side of `evaluate`: a policy or a controller with its environment, and how many of those it may open."""

from __future__ import annotations

from collections.abc import Generator, Iterator
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np

from slipstream.assembly.user_objects import find_unsendable
from slipstream.config.run import Run, UserObjects
from slipstream.envs.description import Description, describe
from slipstream.envs.seeding import has_own_generators
from slipstream.evaluation.episodes import ENDLESS, PlayedEpisode
from slipstream.evaluation.observers import Details
from slipstream.evaluation.players import MakePlayer, Player, PolicyPlayer, StoredPolicy, make_policy_player
from slipstream.evaluation.scheduler import Quota, Scheduler
from slipstream.policies.policy import Policy, check_spaces
from slipstream.rollout import Environment


@dataclass(frozen=True)
class Schedule:
    """The episodes of an evaluation, which all of its players play.

    Attributes:
        max_steps, paired: see `Scheduler`.
        simulators: the most environments that may be open; 0: one for each stream, in one batch.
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

    def open_environment(self, copies: int, outputs: Path | None = None) -> Environment:
        """Open a batch in the calling thread."""
        env = Scheduler(self.run, self.objects, 1, copies, ENDLESS).open_environment(outputs=outputs)
        if self.policy is not None:
            check_spaces(self.policy, env)
        self.description = describe(env)
        return env

    def make_player(self, env: Environment, rng: np.random.Generator) -> Player:
        """As `MakePlayer`, in the calling thread."""
        if isinstance(self.player, PolicyPlayer):
            return make_policy_player(self.player.policy, self.player.deterministic, env)
        return self.player(env, rng)

    def play(self, schedule: Schedule) -> Generator[PlayedEpisode, None, None]:
        """Yield the schedule's episodes as they end. Several simulators get a process each, as in training."""
        count = min(schedule.simulators, schedule.streams)
        if count > 1:
            yield from self._play_in_workers(schedule, count)
            return
        if count:
            with closing(self.open_environment(1, schedule.outputs)) as env:
                if has_own_generators(env) or schedule.streams == 1:
                    yield from self.play_here(env, schedule)
                    return
        with closing(self.open_environment(schedule.streams, schedule.outputs)) as env:
            # A function that makes a vectorized environment decides its size itself.
            yield from self.play_here(env, replace(schedule, streams=env.copies))

    def play_here(self, env: Environment, schedule: Schedule) -> Iterator[PlayedEpisode]:
        """Play in an open batch, whose copies take the streams in turn."""
        quota = Quota(self.make_player, schedule.episodes, schedule.details)
        return self._make_scheduler(schedule, 1, env.copies).play_here(env, quota)

    def _play_in_workers(self, schedule: Schedule, count: int) -> Iterator[PlayedEpisode]:
        make = self.player
        if isinstance(make, PolicyPlayer):
            make = StoredPolicy(self.run, self.objects, make.policy.snapshot(), make.deterministic)
        threads = self.run.backend == "thread" or bool(find_unsendable(self.objects, player=make))
        quota = Quota(make, schedule.episodes, schedule.details)
        return self._make_scheduler(schedule, count, 1).play_in_workers(quota, threads)

    def _make_scheduler(self, schedule: Schedule, processes: int, copies: int) -> Scheduler:
        scheduler = Scheduler(self.run, self.objects, processes, copies, schedule.max_steps)
        return replace(scheduler, streams=schedule.streams, paired=schedule.paired)
