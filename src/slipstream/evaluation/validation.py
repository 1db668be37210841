"""Plays the policies of several runs on the same scenarios, so that their returns can be compared in pairs.

The scenarios are the user's for validation, or else of training. They have other seeds than those of a verdict.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass, replace

from slipstream.assembly.user_objects import find_unsendable
from slipstream.config.run import Run, UserObjects
from slipstream.config.scenario_lists import select_split
from slipstream.evaluation.finished_run import FinishedRun
from slipstream.evaluation.fresh_episodes import DETERMINISTIC, SAMPLED, list_own_players
from slipstream.evaluation.players import MakePlayer
from slipstream.evaluation.protocol.control import Control, run_control
from slipstream.evaluation.protocol.scenarios import Scenarios
from slipstream.evaluation.recorder import record_plays
from slipstream.evaluation.scheduler import PlayedEpisodes, Quota, Scheduler
from slipstream.planning.learner_kind import find_learner
from slipstream.store import delivery
from slipstream.system.clock import read_clock
from slipstream.verdict.assessment import Assessment
from slipstream.verdict.choice import DELIVERIES, choose_policy
from slipstream.verdict.episode import PlayedEpisode
from slipstream.verdict.staging import Staging
from slipstream.verdict.statistics.claims import Checks

CHOICE_FRACTION = 0.25  # of the episodes, which decide among a run's own players
MIN_CHOICE_EPISODES = 5
LEAST_FRACTION = 0.5  # of the limit of time, for which a worker plays even if it has started late


@dataclass(frozen=True)
class ValidationSet:
    """The episodes that a seed and a layout of environments give.

    Attributes:
        max_steps: truncates an episode that does not end.
        seconds: the limit of one validation.
    """

    seed: int
    episodes: int
    processes: int
    copies: int
    max_steps: int
    seconds: float


class Validation:
    """One validation in a run's environment, in the staging of a control experiment."""

    def __init__(
        self,
        run: Run,
        objects: UserObjects,
        episodes: ValidationSet,
        should_stop: Callable[[], bool],
        staging: Staging | None = None,
    ) -> None:
        self.episodes = episodes
        self.staging = staging or Staging()
        self.scheduler = Scheduler(
            select_split(run, "validation"),
            objects,
            Scenarios(episodes.seed, episodes.processes * episodes.copies, validation_width=episodes.copies),
            episodes.processes,
            episodes.copies,
            episodes.max_steps,
            deadline=read_clock() + episodes.seconds,
            should_stop=should_stop,
            least_seconds=LEAST_FRACTION * episodes.seconds,
        )

    def run_control(self, finished: FinishedRun) -> Control:
        """Let a run's policy play the control experiment; raises as `play`."""
        make = list_own_players(finished)[DETERMINISTIC]
        scheduler = self._choose_backend(make)
        quota = Quota(make, self.episodes.episodes)
        return run_control(scheduler, DETERMINISTIC, quota, {}, LEAST_FRACTION * self.episodes.seconds)

    def _choose_backend(self, make: MakePlayer) -> Scheduler:
        if find_unsendable(self.scheduler.objects, player=make):
            return replace(self.scheduler, run=replace(self.scheduler.run, backend="thread"))
        return self.scheduler

    def play(self, make: MakePlayer, known: list[PlayedEpisode] | None = None) -> list[PlayedEpisode]:
        """Play as many of the episodes as the time allows, except for those that are `known`.

        Raises:
            SlipstreamError: the environment or the player has failed.
        """
        scheduler = self._choose_backend(make).follow(self.staging)
        played = scheduler.play({"": Quota(make, self.episodes.episodes)}, {"": known or []})
        return played.episodes.get("", [])

    def play_policy(self, finished: FinishedRun, known: list[PlayedEpisode] | None = None) -> list[PlayedEpisode]:
        """Play the policy that a verdict would deliver, and note that choice in the run; raises as `play`."""
        players = list_own_players(finished)
        # A single episode would not show that noise helps.
        if not find_learner(finished.run.algorithm).samples_actions or self.episodes.episodes < MIN_CHOICE_EPISODES:
            players.pop(SAMPLED, None)
        played = {DETERMINISTIC: self.play(players[DETERMINISTIC], known)}
        if not played[DETERMINISTIC]:
            return []
        few = math.ceil(CHOICE_FRACTION * self.episodes.episodes)
        if others := {name: Quota(make, few) for name, make in players.items() if name != DETERMINISTIC}:
            played |= replace(self.scheduler.follow(self.staging), least_seconds=0.0).play(others).episodes
        checks = Checks(self.staging, is_declared=self.episodes.max_steps == finished.run.evaluate_time_limit)
        chosen = choose_policy(Assessment(record_plays(finished, played, PlayedEpisodes(played), checks, "validation")))
        name = chosen.role.value
        if len(played[name]) < len(played[DETERMINISTIC]):
            self.scheduler = replace(self.scheduler, deadline=read_clock() + self.episodes.seconds)
            played[name] = max(played[name], self.play(players[name], played[name]), key=len)
        choice = delivery.Choice(delivery.identify_weights(finished.loaded), DELIVERIES[chosen], self.episodes.seed)
        delivery.write_choice(finished.directory, choice)
        return played[name]
