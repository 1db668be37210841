"""The peer of the scheduler: synchronous successive halving, with the rules and constants of commit 9f22c60e.

A bracket has four rounds, each of which ends when its slowest trial does. The first round gives all trials equal time.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from itertools import islice

from slipstream.config.step_cost import NEGLIGIBLE_SECONDS
from slipstream.training.race.scheduling import standings
from slipstream.training.race.scheduling.ledger import Bracket, Ledger, TrialRecord
from slipstream.training.race.scheduling.messages import Setting, TimeSlice, Train
from slipstream.training.race.scheduling.proposals import Proposer
from slipstream.training.race.scheduling.scheduler import Scheduler
from slipstream.training.race.scheduling.timetable import Timetable, estimate_steps, scale_speed

ROUND_FRACTIONS = (0.30, 0.22, 0.24, 0.24)
MIN_SLICE_SECONDS, MIN_SLICE_STEPS = 5.0, 50_000
FRUGAL_STEPS, FRUGAL_EPISODES, FRUGAL_TRIALS, FRUGAL_STEP_SECONDS = 4_000, 3, 6, 3e-4
FRUGAL_LEAST_STEPS = 20_000
USUAL_TRIALS = 8


def has_scarce_steps(ledger: Ledger) -> bool:
    return ledger.step_seconds >= NEGLIGIBLE_SECONDS


class EqualTimetable(Timetable):
    """Its first time slices are all as long."""

    def estimate_slice_seconds(self, now: float) -> float:
        ledger = self.ledger
        speed = scale_speed(ledger.speed, ledger.speed_cores, self.slot_cores, ledger.speed_cores)
        usual = MIN_SLICE_STEPS / speed + ledger.overhead
        least = MIN_SLICE_STEPS / 2 / speed + ledger.overhead
        first_round = ROUND_FRACTIONS[0] * (self.end - now)
        if has_scarce_steps(ledger):
            steps = max(FRUGAL_STEPS, FRUGAL_EPISODES * ledger.episode_steps)
            frugal = (steps + ledger.episode_steps) / speed + steps * FRUGAL_STEP_SECONDS + ledger.overhead
            usual = max(frugal, min(usual, first_round / (math.ceil(FRUGAL_TRIALS / ledger.slots) + 0.3)))
        elif 2 * least <= first_round < 2 * usual:
            usual = first_round / 2.5
        return max(MIN_SLICE_SECONDS, usual)

    def plan_bracket(self, now: float) -> Bracket:
        left = self.end - now
        two_waves = 2 * self.estimate_slice_seconds(now) / ROUND_FRACTIONS[0]
        least = max(90.0, two_waves, 3 * self.ledger.last_bracket_seconds)
        parts = 1
        while left / (4 * parts + 1) >= least:
            parts = 4 * parts + 1
        return Bracket(now, None if parts == 1 else now + left / parts, [], [])

    def count_places(self, bracket: Bracket) -> list[int]:
        slots = self.ledger.slots
        candidates = USUAL_TRIALS if self.ledger.last_bracket_seconds else len(self.setting.candidates)
        waves = int(ROUND_FRACTIONS[0] * self.get_length(bracket) / self.estimate_slice_seconds(bracket.begin))
        sizes = [max(1, slots * min(waves, math.ceil(min(candidates, USUAL_TRIALS) / slots)))]
        for least in (2, 2, 1):
            size = max(math.ceil(sizes[-1] / 2), least, self.fewest_places)
            if size > slots:
                size = slots * round(size / slots)
            sizes.append(min(size, sizes[-1]))
        return sizes


class EqualProposer(Proposer):
    """Fills all places of the first round."""

    def fill_bracket(self, bracket: Bracket) -> None:
        self.sizes = self.timetable.count_places(bracket)
        continued = self._list_continued_trials(self.sizes[0])
        fresh = (trial for trial in self._make_trials(bracket) if self._gets_enough_steps(bracket, trial))
        for trials in (continued, islice(fresh, self.sizes[0] - len(continued))):
            for trial in trials:
                self.add_trial(bracket, trial)

    def _gets_enough_steps(self, bracket: Bracket, trial: TrialRecord) -> bool:
        profile = self.setting.profiles[trial.learner]
        if profile == self.default or (has_scarce_steps(self.ledger) and profile.is_frugal):
            return True
        slices = []
        for fraction, size in zip(ROUND_FRACTIONS, [*self.sizes[:3], self.sizes[2]], strict=True):
            seconds = fraction * self.timetable.get_length(bracket) / math.ceil(size / self.ledger.slots)
            slices.append(TimeSlice(self.timetable.share_cores(size), seconds))
        return estimate_steps(self.ledger, trial, slices, profile) >= max(
            profile.least_steps, FRUGAL_LEAST_STEPS * profile.is_frugal
        )


@dataclass
class Lane:
    """The trials that take turns on one slot."""

    queue: list[TrialRecord]
    cores: int
    trial: TrialRecord | None = None
    end: float = 0.0


class SynchronousHalving(Scheduler):
    """It shares the brackets, the variants and the choice of the best checkpoint with the scheduler."""

    def __init__(self, ledger: Ledger, setting: Setting) -> None:
        super().__init__(ledger, setting)
        self.timetable = EqualTimetable(ledger, setting, self.strategy)
        self.proposer = EqualProposer(self.timetable)
        self.lanes: list[Lane] = []

    def _choose_training(self, bracket: Bracket, now: float, idle_cores: int) -> Train | None:
        for lane in self.lanes:
            is_idle = lane.trial is None or lane.trial.number not in self.due
            if is_idle and (order := self._continue_lane(bracket, lane, now)):
                return order
        if self.due or not self._begin_round(bracket, now):
            return None
        return self._choose_training(bracket, now, idle_cores)

    def _continue_lane(self, bracket: Bracket, lane: Lane, now: float) -> Train | None:
        validation = self.timetable.estimate_validation_seconds(bracket)
        if lane.trial is None or lane.trial.done or lane.end - now < self.timetable.size_shortest_slice(bracket):
            lane.trial = None
            if not lane.queue:
                return None
            lane.end = now + (bracket.round_end - now) / len(lane.queue)
            lane.trial = lane.queue.pop(0)
        part = (lane.end - now) / max(1, math.ceil((lane.end - now) / self.timetable.size_longest_round(bracket)))
        cores = lane.cores
        if lane.trial.steps and not self.setting.profiles[lane.trial.learner].takes_further_cores:
            cores = min(cores, lane.trial.cores)
        self.due[lane.trial.number] = now + part
        return Train(lane.trial.number, cores, now + max(part - validation, part / 2), [])

    def _begin_round(self, bracket: Bracket, now: float) -> bool:
        self.lanes = []
        if bracket.survivors:
            bracket.round_ends.append(now)
        fractions = ROUND_FRACTIONS[bracket.round :]
        if not fractions or not (trials := self._choose_survivors(bracket)):
            return False
        bracket.survivors = [trial.number for trial in trials]
        bracket.round_end = now + (self.timetable.get_end(bracket) - now) * fractions[0] / sum(fractions)
        slots = min(self.ledger.slots, len(trials))
        cores, spare = divmod(self.setting.cores, slots)
        self.lanes = [Lane(trials[slot::slots], cores + (slot < spare)) for slot in range(slots)]
        return True

    def _choose_survivors(self, bracket: Bracket) -> list[TrialRecord]:
        if not bracket.round:
            return self.ledger.get_trials(bracket.numbers)
        places = self.proposer.sizes[bracket.round]
        ranked = self._rank(bracket)
        chosen = ranked[:places]
        if bracket.round == len(ROUND_FRACTIONS) - 1 and chosen:
            if not self.setting.profiles[chosen[0].learner].takes_further_cores:
                places = min(len(bracket.survivors), self.ledger.slots)
            ranked = [trial for trial in ranked if trial.number in bracket.survivors]
            rivals = [each for each in ranked[places:] if not standings.is_outclassed(each, ranked[0], 1.0)]
            chosen = ranked[:places] + rivals
            for trial in chosen:
                trial.last = True
        elif len(chosen) > 1 and len({trial.learner for trial in chosen}) == 1:
            other = next((trial for trial in ranked if trial.learner != chosen[0].learner), None)
            if other and (bracket.round == 1 or not standings.is_clearly_better(chosen[-1].returns, other.returns)):
                chosen[-1] = other
        return chosen
