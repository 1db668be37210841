"""Lets the players of a staged test play its scenarios under stresses."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import replace

from slipstream.config.scenario_lists import list_scenarios, number_units
from slipstream.evaluation.fresh_episodes import FreshEpisodes
from slipstream.evaluation.layout import BASELINE_LENGTH_FACTOR, MIN_BASELINE_STEPS
from slipstream.evaluation.recorder import record_episodes
from slipstream.evaluation.scheduler import Quota
from slipstream.evaluation.stress.scales import measure_plant
from slipstream.verdict.perturbations import Stress
from slipstream.verdict.record import Play

Plays = dict[str, dict[Stress, Play]]  # by the names of the players in the scheduler


class StressedTest:
    """The scenarios, the staging and the players are those of the verdict.

    Attributes:
        plays: all episodes so far.
    """

    def __init__(self, test: FreshEpisodes, names: Sequence[str], affordable_steps: float = math.inf) -> None:
        """The first of the `names` is the user's player. Raises as `measure_plant`."""
        finished = test.finished
        scheduler = test.scheduler
        scales = scheduler.run.plant_scales
        if scales is None:
            scales, _, _ = measure_plant(scheduler, test.quotas[names[0]].make, affordable_steps)
        run = replace(scheduler.run, robust={}, plant_scales=scales)
        self.scheduler = replace(scheduler, run=run, reference=None, least_seconds=0.0)
        self.makers = {name: test.quotas[name].make for name in names}
        self.units = number_units(list_scenarios(finished.run, finished.objects, "test"))
        # A perturbed player may never reach the goal that ends an episode.
        self.max_steps = max(MIN_BASELINE_STEPS, BASELINE_LENGTH_FACTOR * test.longest)
        self.plays: Plays = {name: {} for name in names}

    def play(self, stresses: Sequence[Stress], episodes: int, in_a_round: int, deadline: float) -> None:
        """Play up to so many scenarios under each stress, in the order of the stresses within each round.

        Raises:
            SlipstreamError: the environment cannot be made.
        """
        keys = {f"{index} {name}": (name, stress) for index, stress in enumerate(stresses) for name in self.makers}
        quotas = {
            key: Quota(self.makers[name], episodes, max_steps=self.max_steps, stress=stress)
            for key, (name, stress) in keys.items()
        }
        known = {key: self.plays[name].get(stress, Play()).episodes for key, (name, stress) in keys.items()}
        copies = min(self.scheduler.copies, math.ceil(in_a_round / self.scheduler.processes))
        played = replace(self.scheduler, copies=copies, deadline=deadline).play(quotas, known)
        for key, (name, stress) in keys.items():
            recorded = record_episodes(played.episodes.get(key, []), self.units)
            self.plays[name][stress] = Play(recorded, played.errors.get(key, ""))

    def has_played(self, stress: Stress, episodes: int) -> bool:
        """Tell whether each player has so many episodes under a stress, or has failed."""
        return all(_is_complete(own, stress, episodes) for own in self.plays.values())


def _is_complete(plays: Mapping[Stress, Play], stress: Stress, episodes: int) -> bool:
    return stress in plays and (len(plays[stress].episodes) >= episodes or bool(plays[stress].error))
