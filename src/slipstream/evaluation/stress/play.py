"""Lets the players of a staged test play its scenarios under stresses."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from slipstream.evaluation.finished.fresh_episodes import FreshEpisodes
from slipstream.evaluation.finished.layout import BASELINE_LENGTH_FACTOR, MIN_BASELINE_STEPS
from slipstream.evaluation.finished.recorder import record_episodes
from slipstream.evaluation.play.scheduler import Quota
from slipstream.evaluation.seen_data import number_listed_units
from slipstream.evaluation.stress.scales import measure_plant
from slipstream.planning.costs import Phase
from slipstream.verdict.perturbations import Ranges, Stress, draws_arguments
from slipstream.verdict.record import Play

Plays = dict[str, dict[Stress, Play]]  # by the names of the players in the scheduler


class StressedTest:
    """The scenarios, the staging and the players are those of the verdict.

    Attributes:
        plays: all episodes so far.
    """

    def __init__(
        self, test: FreshEpisodes, names: Sequence[str], bounds: Ranges, affordable_steps: float = math.inf
    ) -> None:
        """The first of the `names` measures the plant, and the stresses lie within `bounds`; raises as the former."""
        self.bounds = bounds
        finished = test.finished
        scheduler = test.scheduler
        scales = scheduler.run.measured.plant_scales
        if scales is None:
            scales, _, _ = measure_plant(scheduler, test.makers[names[0]], affordable_steps)
        # Each stress replaces these ranges. An argument among them asks for single environments.
        arguments = {name: tuple(ends) for name, ends in bounds.items() if draws_arguments([name])}
        run = replace(scheduler.run, robust=arguments).with_measured(plant_scales=scales)
        self.scheduler = replace(scheduler, run=run, reference=None, least_seconds=0.0)
        self.makers = {name: test.makers[name] for name in names}
        self.units = number_listed_units(finished.run, finished.objects, "test")
        # A perturbed player may never reach the goal that ends an episode.
        self.max_steps = max(MIN_BASELINE_STEPS, BASELINE_LENGTH_FACTOR * test.longest)
        self.note_count = partial(test.limits.progress.note_episodes, Phase.STRESS.title)
        self.plays: Plays = {name: {} for name in names}

    def play(self, stresses: Sequence[Stress], episodes: int, in_a_round: int, deadline: float) -> bool:
        """Play up to so many scenarios under each stress, in the order of the stresses within each round.

        Returns whether the deadline has come first.

        Raises:
            SlipstreamError: the environment cannot be made.
        """
        keys = {f"{index} {name}": (name, stress) for index, stress in enumerate(stresses) for name in self.makers}
        quotas = {
            key: Quota(self.makers[name], episodes, max_steps=self.max_steps, stress=stress, stress_bounds=self.bounds)
            for key, (name, stress) in keys.items()
        }
        known = {key: self.plays[name].get(stress, Play()).episodes for key, (name, stress) in keys.items()}
        copies = self.scheduler.copies
        if self.scheduler.run.measured.vector_size <= 1:  # a batched simulator steps all of its copies anyway
            copies = min(copies, math.ceil(in_a_round / self.scheduler.processes))
        played = replace(self.scheduler, copies=copies, deadline=deadline).play(quotas, known, self.note_count)
        for key, (name, stress) in keys.items():
            recorded = record_episodes(played.episodes.get(key, []), self.units)
            self.plays[name][stress] = Play(recorded, played.errors.get(key, ""))
        return played.is_stopped
