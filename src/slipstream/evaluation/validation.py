"""Plays the policies of several runs on the same whole episodes, so that their returns can be compared in pairs.

The episodes are of the training environment, on other seeds than those of a verdict.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from dataclasses import dataclass, replace

from slipstream.assembly.user_objects import find_unsendable
from slipstream.config.run import Run, UserObjects
from slipstream.evaluation import judge
from slipstream.evaluation.episodes import PlayedEpisode
from slipstream.evaluation.finished_run import FinishedRun
from slipstream.evaluation.fresh_episodes import DETERMINISTIC, SAMPLED, list_own_players
from slipstream.evaluation.players import MakePlayer
from slipstream.evaluation.scheduler import PlayedEpisodes, Quota, Scheduler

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
    """One validation in a run's environment."""

    def __init__(
        self, run: Run, objects: UserObjects, episodes: ValidationSet, should_stop: Callable[[], bool]
    ) -> None:
        self.episodes = episodes
        self.scheduler = Scheduler(
            replace(run, seed=episodes.seed),
            objects,
            episodes.processes,
            episodes.copies,
            episodes.max_steps,
            deadline=time.monotonic() + episodes.seconds,
            should_stop=should_stop,
            streams=episodes.processes * episodes.copies,
            is_validation=True,
        )

    def play(self, make: MakePlayer) -> list[PlayedEpisode]:
        """Play as many of the episodes as the time allows, in new environments.

        Raises:
            SlipstreamError: the environment or the player has failed.
        """
        scheduler = replace(self.scheduler, least_seconds=LEAST_FRACTION * self.episodes.seconds)
        if find_unsendable(scheduler.objects, player=make):
            scheduler = replace(scheduler, run=replace(scheduler.run, backend="thread"))
        played = scheduler.play({"": Quota(make, self.episodes.episodes)})
        return played.episodes.get("", [])[: self.episodes.episodes]

    def play_policy(self, finished: FinishedRun) -> list[PlayedEpisode]:
        """Play the policy that a verdict would deliver, and note that choice in the run; raises as `play`."""
        players = list_own_players(finished)
        # A search has no noise, and a single episode would not show that noise helps.
        if finished.run.is_search or self.episodes.episodes < MIN_CHOICE_EPISODES:
            players.pop(SAMPLED, None)
        episodes = self.play(players[DETERMINISTIC])
        if not episodes:
            return []
        few = math.ceil(CHOICE_FRACTION * self.episodes.episodes)
        others = {name: Quota(make, few) for name, make in players.items() if name != DETERMINISTIC}
        played = self.scheduler.play(others) if others else PlayedEpisodes()
        played.episodes[DETERMINISTIC] = episodes
        estimates = judge.estimate_players(finished, played)
        if not estimates.keys() - {SAMPLED}:  # every episode has failed
            return episodes
        chosen = judge.choose_policy(finished, played, estimates)
        if chosen not in estimates:
            return episodes
        if len(played.episodes[chosen]) < len(episodes):
            again = Validation(finished.run, self.scheduler.objects, self.episodes, self.scheduler.should_stop)
            played.episodes[chosen] = max(played.episodes[chosen], again.play(players[chosen]), key=len)
            estimates = judge.estimate_players(finished, played)
        verdict = judge.summarize_fresh_episodes(finished, played, estimates, chosen)
        judge.write_verdict(finished, replace(verdict, env_kwargs={}))
        return played.episodes[chosen][: self.episodes.episodes]
