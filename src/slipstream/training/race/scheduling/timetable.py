"""Divides a budget's time and cores among brackets, rounds and time slices.

A bracket is successive halving (Jamieson and Talwalkar 2016, arXiv 1502.07943) with runs that continue. A long budget
has several, each four times as long as the last, so that a finished policy exists early.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import fmean
from typing import TYPE_CHECKING, NamedTuple

from slipstream.training.race.scheduling.ledger import Bracket, Ledger, TrialRecord
from slipstream.training.race.scheduling.messages import Setting, TimeSlice

if TYPE_CHECKING:
    from slipstream.planning.race_profile import RaceProfile

BRACKET_GROWTH = 4
MIN_BRACKET_SECONDS = 90.0  # of the first of several
MIN_BRACKET_STEPS = 300_000  # the same, on one core
MIN_SLICE_SECONDS = 5.0  # less does not rank a trial
MIN_TRAINING_SECONDS = 2.0  # for which it pays to continue a trial
MAX_ROUND_SECONDS, MIN_ROUND_FRACTION = 30.0, 0.08  # of a bracket, if that is longer: a policy may collapse
MAX_USEFUL_CORES = 4  # of one trial; further cores gain more in further trials
REFINEMENT_FRACTION = 0.2  # of a bracket
MIN_REFINEMENT_EPISODES = 500  # which are about 20 generations with their tests
FEW_EPISODES, FEW_EPISODES_FRACTION = 4, 0.025  # of a bracket, for a validation whose steps are not negligible
SCALING_EXPONENT = 0.85  # speed ~ cores ** this, until it is measured
SAFETY = 0.97  # of the steps that the time allows, so that a schedule ends before the deadline


@dataclass(frozen=True)
class Strategy:
    """The constants that `python -m benchmarks.race.regret --tune` chooses. Fractions are of a bracket.

    Attributes:
        first_round: the fraction into which the first time slices of all trials must fit.
        first_slice: the least fraction of each.
        first_validations: each also lasts at least as long as so many validations.
        judged_steps: times `RaceProfile.judged_steps`, before which a trial is not validated.
        later_round: the fraction of a later round.
        narrowing: the fraction after which only the leader and its close rivals are left.
        pause: the largest part of a later time slice that its start and its validation may take.
        patience: a trial without schedules has stalled after so many times the training of its last gain.
        optimism: how often a trial that is behind is expected to repeat its last gain.
    """

    first_round: float = 0.4
    first_slice: float = 0.08
    first_validations: float = 4.0
    judged_steps: float = 1.0
    later_round: float = 0.25
    narrowing: float = 0.6
    pause: float = 0.1
    patience: float = 3.0
    optimism: float = 1.0


class Round(NamedTuple):
    """A period in which so many trials get a time slice."""

    end: float
    places: int


def round_steps(steps: float) -> int:
    """Round down to three significant digits."""
    unit = 10 ** max(0, int(math.log10(max(1, steps))) - 2)
    return max(1, int(steps // unit * unit))


def scale_speed(speed: float, measured_cores: int, cores: int, useful_cores: int) -> float:
    """Estimate the steps/s on another number of cores."""
    most = max(1, useful_cores)
    return float(speed * (min(cores, most) / min(measured_cores, most)) ** SCALING_EXPONENT)


def estimate_steps(ledger: Ledger, trial: TrialRecord, slices: Sequence[TimeSlice], profile: RaceProfile) -> int:
    """Estimate the steps that a trial makes in some time slices."""
    learning = trial.cores / trial.speed - ledger.step_seconds if profile.learns_on_one_core else 0.0
    fastest = max(trial.speed, 1 / learning) if learning > 0 else math.inf
    steps = 0.0
    for cores, seconds in slices:
        speed = min(fastest, scale_speed(trial.speed, trial.cores, cores, ledger.speed_cores))
        steps += speed * max(seconds / 2, seconds - ledger.overhead)
    return round_steps(SAFETY * steps)


class Timetable:
    """Plans from the costs in the ledger, and changes nothing in it.

    Attributes:
        end: of training.
        slot_cores: of a trial while all slots are in use.
        fewest_places: that can use all cores.
    """

    def __init__(self, ledger: Ledger, setting: Setting, strategy: Strategy) -> None:
        self.ledger = ledger
        self.setting = setting
        self.strategy = strategy
        self.end = setting.end
        self.slot_cores = self.share_cores(ledger.slots)
        self.fewest_places = min(ledger.slots, math.ceil(setting.cores / min(MAX_USEFUL_CORES, setting.node_cores)))

    def share_cores(self, places: int) -> int:
        """Count the cores of each of so many trials."""
        return max(1, min(self.setting.node_cores, self.setting.cores // min(places, self.ledger.slots)))

    def plan_bracket(self, now: float) -> Bracket:
        """Plan a bracket without trials, so that it and the following ones fill the time."""
        ledger = self.ledger
        speed = scale_speed(ledger.speed, ledger.speed_cores, self.slot_cores, ledger.speed_cores)
        least = max(MIN_BRACKET_SECONDS, MIN_BRACKET_STEPS / speed, 0.75 * BRACKET_GROWTH * ledger.last_bracket_seconds)
        left = self.end - now
        parts = 1
        while left / (BRACKET_GROWTH * parts + 1) >= least and not self.setting.fixed_steps:
            parts = BRACKET_GROWTH * parts + 1
        return Bracket(now, None if parts == 1 else now + left / parts, [], [])

    def get_end(self, bracket: Bracket) -> float:
        """Return the end of a bracket."""
        return min(self.end, bracket.end or math.inf)

    def get_length(self, bracket: Bracket) -> float:
        """Return the seconds of a bracket; one that begins too late still has some."""
        return max(self.get_end(bracket) - bracket.begin, MIN_TRAINING_SECONDS)

    def find_end_of_schedules(self, bracket: Bracket) -> float:
        """Find when the refinement begins, or the end of a bracket that is too short for one."""
        ledger = self.ledger
        seconds = REFINEMENT_FRACTION * self.get_length(bracket)
        needed = MIN_REFINEMENT_EPISODES * ledger.episode_steps * ledger.step_seconds
        if self.setting.refiner is not None and 0 < needed <= seconds:
            return self.get_end(bracket) - seconds
        return self.get_end(bracket)

    def estimate_missing_seconds(self, bracket: Bracket, trial: TrialRecord) -> float:
        """Estimate the training that a trial needs before a validation can rank it.

        A frugal learner makes do with the steps of its part of the first round, if that holds its updates and episodes.
        """
        ledger = self.ledger
        profile = self.setting.profiles[trial.learner]
        speed = scale_speed(trial.speed or ledger.speed, trial.cores, self.slot_cores, ledger.speed_cores)
        if self.setting.fixed_steps:
            return max(0.0, (self.setting.fixed_steps - trial.steps) / speed)
        steps = self.strategy.judged_steps * profile.judged_steps
        for_steps = (steps - trial.steps) / speed
        for_episodes = (
            self.strategy.judged_steps * profile.judged_episodes * ledger.episode_steps - trial.steps
        ) / speed
        if profile.is_frugal:
            part = self.size_first_round(bracket) * min(1.0, ledger.slots / 2)
            part -= ledger.overhead + self.estimate_validation_seconds(bracket)
            for_steps = min(for_steps, max(part, steps * profile.step_seconds) - trial.seconds)
        return max(0.0, for_steps, for_episodes)

    def size_first_slice(self, bracket: Bracket, trial: TrialRecord) -> float:
        """Return the seconds that a trial should train in the first round."""
        least = 0.0
        if not self.setting.fixed_steps:
            least = max(MIN_SLICE_SECONDS, self.strategy.first_slice * self.get_length(bracket))
            worth_a_validation = self.strategy.first_validations * self._guess_validation_seconds(bracket)
            least = max(least, min(worth_a_validation, self.size_first_round(bracket)))
        return max(least, self.estimate_missing_seconds(bracket, trial) + self.ledger.overhead)

    def size_first_round(self, bracket: Bracket) -> float:
        """Return the most seconds of the first round. With fixed steps it is the only one."""
        return self.get_length(bracket) * (1.0 if self.setting.fixed_steps else self.strategy.first_round)

    def size_longest_round(self, bracket: Bracket) -> float:
        """Return the time after which a trial is validated again, if that is cheap."""
        return max(MAX_ROUND_SECONDS, MIN_ROUND_FRACTION * self.get_length(bracket))

    def estimate_validation_seconds(self, bracket: Bracket) -> float:
        """Estimate the time of one validation."""
        ledger = self.ledger
        known = [each.validation_seconds for each in ledger.get_trials(bracket.numbers) if each.validation_seconds]
        return fmean(known) if known else self._guess_validation_seconds(bracket)

    def _guess_validation_seconds(self, bracket: Bracket) -> float:
        episode = self.ledger.episode_steps * self.ledger.step_seconds
        return max(episode, min(FEW_EPISODES * episode, FEW_EPISODES_FRACTION * self.get_length(bracket)))

    def size_shortest_slice(self, bracket: Bracket) -> float:
        """Return the least time for which it pays to start and validate a trial."""
        return MIN_TRAINING_SECONDS + self.ledger.overhead + self.estimate_validation_seconds(bracket)

    def plan_rounds(self, bracket: Bracket, begin: float, trials: int) -> list[Round]:
        """Plan the rounds from `begin` until the schedules end. Expensive validations make them fewer."""
        end = self.find_end_of_schedules(bracket)
        usual = min(self.strategy.later_round * self.get_length(bracket), self.size_longest_round(bracket))
        pause = self.ledger.overhead + self.estimate_validation_seconds(bracket)
        shortest = max(pause / self.strategy.pause, pause + MIN_TRAINING_SECONDS)
        rounds = []
        while begin < end:
            places = self._count_places(trials, (begin - bracket.begin) / (end - bracket.begin))
            # Trials take turns on a slot only if a further round can follow.
            places = min(places, self.ledger.slots * max(1, int((end - begin) / shortest / 2)))
            count = round((end - begin) / max(usual, math.ceil(places / self.ledger.slots) * shortest))
            begin = begin + (end - begin) / count if count > 1 else end
            rounds.append(Round(begin, places))
        return rounds

    def _count_places(self, trials: int, progress: float) -> int:
        """The places fall geometrically with the progress of the bracket."""
        slots = self.ledger.slots
        remaining = 1 - progress / self.strategy.narrowing
        if remaining <= 0:
            return self.fewest_places
        places = max(2.0, self.fewest_places * float((trials / self.fewest_places) ** remaining))
        if places > slots:  # whole waves leave no core idle
            return slots * round(places / slots)
        return round(places)

    def list_winning_slices(self, bracket: Bracket, begin: float, trials: int) -> list[TimeSlice]:
        """List the time slices from `begin` on of a trial that stays in the race."""
        validation = self.estimate_validation_seconds(bracket)
        slices = []
        for end, places in self.plan_rounds(bracket, begin, trials):
            seconds = (end - begin) / math.ceil(places / self.ledger.slots)
            slices.append(TimeSlice(self.share_cores(places), max(0.0, seconds - validation)))
            begin = end
        return slices
