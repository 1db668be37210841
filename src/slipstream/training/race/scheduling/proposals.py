"""Chooses the trials of a bracket: leaders that continue, candidates of the portfolio, and variants of both."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from itertools import combinations
from typing import TYPE_CHECKING

from slipstream.training.race.scheduling.ledger import Bracket, TrialRecord
from slipstream.training.race.scheduling.messages import Candidate, TimeSlice
from slipstream.training.race.scheduling.standings import is_from_scratch, rank_trials
from slipstream.training.race.scheduling.timetable import MAX_USEFUL_CORES, Timetable, estimate_steps

if TYPE_CHECKING:
    from slipstream.config.values import Json

USUAL_TRIALS = 8  # of a bracket, unless more can run at the same time
CONTINUED_FRACTION = 0.25  # of those; their head start would keep new trials out of the later rounds
MIN_OWN_STEPS = 0.5  # of the judged steps of a learner that starts slowly; other trials give it the rest
SEED_STRIDE = 1_000  # so that budgets with neighbouring seeds share none


class Proposer:
    """Adds trials to the ledger.

    Attributes:
        skipped: the candidates for which the time is too short.
    """

    def __init__(self, timetable: Timetable) -> None:
        self.timetable = timetable
        self.ledger = timetable.ledger
        self.setting = timetable.setting
        self.default = next(iter(self.setting.profiles.values()))
        self.skipped: list[str] = []

    def fill_bracket(self, bracket: Bracket) -> None:
        """Admit the trials whose first time slices fit into the first round. The first one always has a place."""
        ledger = self.ledger
        window = self.timetable.size_first_round(bracket)
        most = self._count_most_trials()
        loads = [0.0] * ledger.slots
        validation = self.timetable.estimate_validation_seconds(bracket)
        self.skipped = []

        def admit(trial: TrialRecord) -> None:
            loads[0] += self.timetable.size_first_slice(bracket, trial) + validation
            loads.sort()
            self.add_trial(bracket, trial)
            bracket.waiting.append(trial.number)

        for trial in self._list_continued_trials(most):
            admit(trial)
        for trial in self._make_trials(bracket):
            if len(bracket.numbers) >= most:
                return
            is_candidate = any(each.name == trial.name for each in self.setting.candidates)
            if not (is_candidate or ledger.last_bracket_seconds or len(bracket.numbers) < max(2, ledger.slots)):
                return
            seconds = window - loads[0]
            is_favoured = self.setting.has_scarce_steps and self.setting.profiles[trial.learner].starts_slowly
            if is_candidate and is_favoured and len(bracket.numbers) < ledger.slots and not self.setting.fixed_steps:
                seconds = self.timetable.get_length(bracket) / MIN_OWN_STEPS
            elif is_candidate and len(bracket.numbers) < ledger.slots // 2:
                seconds = self.timetable.get_length(bracket)  # on spare cores it may be ranked only at the end
            elif loads[-1] > window + validation and not self.setting.fixed_steps:
                seconds = 0.0  # a trial that is short of time needs the other cores
            if not bracket.numbers or self._fits(bracket, trial, seconds):
                admit(trial)
            elif is_candidate:
                self.skipped.append(trial.name)

    def is_worth_a_race(self, now: float) -> bool:
        """Fill a first bracket, and tell whether it has two candidates, or variants in a large budget."""
        bracket = self.timetable.plan_bracket(now)
        self.fill_bracket(bracket)
        if bracket.end is not None or self.setting.cores > MAX_USEFUL_CORES:
            return len(bracket.numbers) > 1
        names = {candidate.name for candidate in self.setting.candidates}
        return any(trial.name in names for trial in self.ledger.get_trials(bracket.numbers[1:]))

    def add_substitute(self, bracket: Bracket, seconds: float) -> TrialRecord | None:
        """Add a trial for an idle slot, if one can show its worth in this time."""
        trial = next((each for each in self._make_trials(bracket) if self._fits(bracket, each, seconds)), None)
        if trial is not None:
            self.add_trial(bracket, trial)
            bracket.waiting.append(trial.number)
        return trial

    def add_refinement(self, bracket: Bracket, parent: TrialRecord) -> TrialRecord:
        """Add a search that starts from a trial's policy."""
        refiner = self.setting.refiner
        assert refiner is not None
        count = 1 + sum(each.parent == parent.number for each in self.ledger.trials)
        trial = TrialRecord(
            len(self.ledger.trials) + 1,
            f"{parent.name}, refinement {count}",
            refiner.options | {"seed": self._derive_seed()},
            cores=1,
            learner=refiner.learner,
            speed=1 / self.ledger.step_seconds,
            core_seconds=parent.core_seconds,
            improved_at=parent.core_seconds,
            parent=parent.number,
        )
        self.add_trial(bracket, trial)
        return trial

    def add_trial(self, bracket: Bracket, trial: TrialRecord) -> None:
        """Add a trial to a bracket, and to the ledger if it is new."""
        if trial.number > len(self.ledger.trials):
            self.ledger.trials.append(trial)
        bracket.numbers.append(trial.number)

    def list_slices_of_winner(self, bracket: Bracket, trial: TrialRecord) -> list[TimeSlice]:
        """List the time slices of a trial that wins a full bracket."""
        timetable = self.timetable
        window = timetable.size_first_round(bracket)
        first = TimeSlice(timetable.slot_cores, min(window, timetable.size_first_slice(bracket, trial)))
        return [first, *timetable.list_winning_slices(bracket, bracket.begin + window, self._count_most_trials())]

    def make_trial(self, candidate: Candidate) -> TrialRecord:
        """Make the record of the next trial, with a speed that is estimated from the default's."""
        ledger = self.ledger
        learning = max(0.0, self.setting.profiles[candidate.learner].step_seconds - self.default.step_seconds)
        speed = 1 / (1 / ledger.speed + learning / ledger.speed_cores)
        number = len(ledger.trials) + 1
        options = dict(candidate.options)
        return TrialRecord(number, candidate.name, options, ledger.speed_cores, learner=candidate.learner, speed=speed)

    def _count_most_trials(self) -> int:
        return len(self.setting.candidates) if self.setting.fixed_steps else max(USUAL_TRIALS, self.ledger.slots)

    def _fits(self, bracket: Bracket, trial: TrialRecord, seconds: float) -> bool:
        """Tell whether a trial can be ranked after so many seconds, and would get enough steps as the winner."""
        setting = self.setting
        profile = setting.profiles[trial.learner]
        if self.timetable.size_first_slice(bracket, trial) > seconds:
            return False
        if profile == self.default or (setting.has_scarce_steps and profile.is_frugal):
            return True
        if setting.fixed_steps:  # a slow learner is short of time, not of steps
            return bool(profile.step_seconds) or setting.fixed_steps >= profile.least_steps
        return estimate_steps(self.ledger, trial, self.list_slices_of_winner(bracket, trial)) >= profile.least_steps

    def _list_continued_trials(self, places: int) -> list[TrialRecord]:
        unfinished = [trial for trial in self.ledger.trials if not (trial.done or trial.parent)]
        if self.setting.fixed_steps:
            return unfinished
        last_survivors_first = sorted(rank_trials(unfinished), key=lambda trial: not trial.last)
        return last_survivors_first[: max(1, int(CONTINUED_FRACTION * places))]

    def _make_trials(self, bracket: Bracket) -> Iterator[TrialRecord]:
        for candidate in self._list_proposals():
            known = [trial for trial in self.ledger.trials if _drop(trial.options, "total_steps") == candidate.options]
            if not known:
                yield self.make_trial(candidate)
            elif not (known[0].allotted or known[0].done or known[0].number in bracket.numbers):  # it was withdrawn
                yield known[0]

    def _list_proposals(self) -> Iterator[Candidate]:
        """List the most promising first. The seeds go on as long as they are taken."""
        if self.setting.fixed_steps:
            yield from self.setting.candidates
            return
        for leader in [trial for trial in self._list_parents() if trial.history][:1]:
            yield from self._propose_wider_network(leader)
            yield self._propose_other_seed(leader)
        yield from self._propose_combination()
        yield from self._order_candidates()
        parents = self._list_parents()
        for parent in parents:
            yield from self._propose_wider_network(parent)
        while parents:
            known = len(self.ledger.trials)
            yield from map(self._propose_other_seed, parents)
            if len(self.ledger.trials) == known:
                return

    def _order_candidates(self) -> list[Candidate]:
        """A trial from scratch follows the default, so that a poor controller cannot hold back the whole race."""
        candidates = self.setting.candidates
        first = next((each for each in candidates[1:] if is_from_scratch(each.options)), None)
        return candidates[:1] + sorted(candidates[1:], key=lambda each: each is not first)

    def _list_parents(self) -> list[TrialRecord]:
        return rank_trials([trial for trial in self.ledger.trials if not (trial.failure or trial.parent)])

    def _find_candidate(self, trial: TrialRecord) -> Candidate | None:
        """Find the candidate of which a trial is a run or a variant."""
        options = _drop(trial.options, "total_steps", "seed", "net.hidden")
        return next((each for each in self.setting.candidates if _drop(each.options, "net.hidden") == options), None)

    def _propose_wider_network(self, parent: TrialRecord) -> Iterator[Candidate]:
        if (candidate := self._find_candidate(parent)) is None:
            return
        width = max(parent.options.get("net.hidden", ()), default=0)
        for hidden in [layers for layers in candidate.wider if max(layers) > width][:1]:
            name = f"{candidate.name}, {max(hidden)} units"
            yield replace(candidate, name=name, options=candidate.options | {"net.hidden": hidden})

    def _propose_combination(self) -> Iterator[Candidate]:
        """Join the two best candidates that change different hyperparameters of the default."""
        found = [self._find_candidate(parent) for parent in self._list_parents() if parent.score is not None]
        variants = [each for each in found if each and each.options and each.learner == self.default.name]
        variants = [each for each in variants if each.options.keys().isdisjoint(("algorithm", "residual.form"))]
        for first, second in combinations(variants, 2):
            if first.options.keys().isdisjoint(second.options):
                name = f"{first.name} and {second.name.rpartition(', ')[2]}"
                yield Candidate(name, first.options | second.options, first.learner)
                return

    def _propose_other_seed(self, parent: TrialRecord) -> Candidate:
        seed = self._derive_seed()
        name = parent.name.partition(", seed ")[0]
        return Candidate(f"{name}, seed {seed}", _drop(parent.options, "total_steps") | {"seed": seed}, parent.learner)

    def _derive_seed(self) -> int:
        return self.setting.seed + SEED_STRIDE * (len(self.ledger.trials) + 1)


def _drop(options: Json, *names: str) -> Json:
    return {name: value for name, value in options.items() if name not in names}
