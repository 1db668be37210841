"""Races trials in brackets of several rounds. The leaders of a round continue, with more time and cores."""

from __future__ import annotations

import math
from functools import partial

from slipstream.config.step_cost import CostClass
from slipstream.config.values import Json
from slipstream.errors import ConfigError, RunFailed, SlipstreamError, TooManyCopies
from slipstream.planning.learner_kind import FRUGAL_STEP_SECONDS
from slipstream.training.callbacks import ChangeRefused
from slipstream.training.race import refinement, schedule, standings
from slipstream.training.race.ledger import Bracket, TrialRecord
from slipstream.training.race.proposals import Proposer
from slipstream.training.race.referee import Referee
from slipstream.training.race.reserve import reserve_verdict_seconds
from slipstream.training.race.schedule import TimeSlice
from slipstream.training.race.standings import format_standings
from slipstream.training.race.state import BudgetState, count_node_cores, scale_speed
from slipstream.training.race.trainer import Trainer
from slipstream.training.race.validation_set import SLOWNESS, START_SECONDS, size_validation_set
from slipstream.watch.terminal import format_duration

MAX_FUTILE_BRACKETS = 2
ROUNDING_ROOM = 0.3  # of a wave, as the time that is left shrinks between two estimates
VALIDATION_INTERVAL_SECONDS, VALIDATION_INTERVAL_FRACTION = 30.0, 0.08  # of a bracket, if that is longer
MIN_TRAINING_SECONDS = 2.0  # for which it pays to continue a trial


def estimate_slice_seconds(state: BudgetState) -> float:
    """Estimate the shortest time slice that ranks the default configuration; with fixed steps, its whole run.

    Half of the usual steps must do where the first round would otherwise have room for only one wave of trials. Where
    steps are not negligible, it may be as short as the first candidates need.
    """
    ledger = state.ledger
    cores = max(1, state.plan.machine.cores // ledger.slots)
    speed = scale_speed(ledger.speed, ledger.speed_cores, cores, ledger.speed_cores)
    if state.has_fixed_steps:
        return state.plan.run.total_steps / speed + ledger.overhead
    usual = schedule.MIN_SLICE_STEPS / speed + ledger.overhead
    least = schedule.MIN_SLICE_STEPS / 2 / speed + ledger.overhead
    left = state.end_of_training - state.now
    first_round = schedule.ROUND_FRACTIONS[0] * left
    if state.cost_class > CostClass.NEGLIGIBLE:
        steps = max(schedule.MIN_FRUGAL_STEPS, schedule.MIN_FRUGAL_EPISODES * ledger.episode_steps)
        frugal = (steps + ledger.episode_steps) / speed + steps * FRUGAL_STEP_SECONDS + ledger.overhead
        waves = math.ceil(schedule.FRUGAL_TRIALS / ledger.slots) + ROUNDING_ROOM
        usual = max(frugal, min(usual, first_round / waves))
    elif 2 * least <= first_round < 2 * usual:
        usual = first_round / 2.5
    return max(schedule.MIN_SLICE_SECONDS, usual)


def count_places(state: BudgetState, seconds: float, candidates: int) -> list[int]:
    """Count the places in each round of a bracket. With fixed steps it has one round of whole runs."""
    slots = state.ledger.slots
    slice_seconds = estimate_slice_seconds(state)
    if state.has_fixed_steps:
        return [max(1, min(candidates, int(seconds / slice_seconds) * slots))]
    return schedule.count_places(seconds, slice_seconds, candidates, slots, state.plan.machine.cores)


def _count_all_places(state: BudgetState, seconds: float, count: int, candidates: dict[str, Json]) -> list[int]:
    sizes = count_places(state, seconds, count)
    if len(sizes) > 1 and refinement.is_worth_a_round(state, candidates, seconds):
        sizes.append(max(sizes[-1], min(2, state.ledger.slots)))  # a small search gains little from a second core
    return sizes


def list_slices_of_winner(state: BudgetState, candidates: dict[str, Json]) -> list[TimeSlice]:
    """List the time slices of a trial that wins the first bracket."""
    left = state.end_of_training - state.now
    seconds = schedule.choose_bracket_seconds(left, estimate_slice_seconds(state), 0.0)
    sizes = _count_all_places(state, seconds, max(len(candidates), 2), candidates)
    return schedule.list_later_slices(seconds, sizes, -1, state.ledger.slots, state.plan.machine.cores)


class Race:
    """The race of a budget.

    Attributes:
        first_error: of a trial that has failed.
    """

    def __init__(self, state: BudgetState, trainer: Trainer, referee: Referee, candidates: dict[str, Json]) -> None:
        self.state = state
        self.ledger = state.ledger
        self.trainer = trainer
        self.referee = referee
        self.proposer = Proposer(state, candidates)
        self.cores = state.plan.machine.cores
        self.node_cores = count_node_cores(state.plan)
        self.first_error: SlipstreamError | None = None
        self.lacks_copies = False

    def run(self) -> None:
        """Race until the end of training, or until nothing improves any more.

        Raises:
            Interrupted: a signal has come.
        """
        state = self.state
        ledger = self.ledger
        waiting = ledger.bracket.waiting if ledger.bracket else []
        for trial in ledger.get_trials(waiting):
            trial.done = bool(trial.failure)  # a kill may have come between its end and its validation
        while not ledger.is_satisfied and (ledger.bracket is not None or self._begin_bracket()):
            bracket = ledger.bracket
            assert bracket is not None
            self._play_round(bracket)
            bracket.round_ends.append(round(state.now, 1) + 0.1)
            if not self._begin_round(bracket) and not self._end_bracket(bracket):
                return

    def _begin_bracket(self) -> bool:
        state = self.state
        ledger = self.ledger
        left = state.end_of_training - state.now
        if ledger.best and left < schedule.MIN_SLICE_SECONDS:
            return False
        seconds = left
        candidates = len(self.proposer.candidates)
        if not state.has_fixed_steps:
            seconds = schedule.choose_bracket_seconds(left, estimate_slice_seconds(state), ledger.last_bracket_seconds)
            if ledger.last_bracket_seconds or candidates == 1:  # there are always variants
                candidates = schedule.USUAL_TRIALS
        sizes = _count_all_places(state, seconds, candidates, self.proposer.candidates)
        slices = schedule.list_later_slices(seconds, sizes, -1, ledger.slots, self.cores)
        trials = [
            each.number for each in self.proposer.choose(sizes[0], partial(self.trainer.estimate_steps, slices=slices))
        ]
        if not trials:
            return False
        ledger.validation = size_validation_set(state, seconds)
        end = None if seconds == left else state.now + seconds
        state.runner.call(self.referee.validate_best_checkpoint_again, state.poll)
        ledger.bracket = Bracket(state.now, end, sizes, trials, list(trials), list(trials))
        ledger.bracket.first_returns = ledger.best_checkpoint.returns
        slots = min(ledger.slots, len(trials))
        state.say(
            f"{len(trials)} trials race for {format_duration(seconds)}, {slots} at a time; "
            f"each is validated on the same {ledger.validation.episodes} episodes"
        )
        return True

    def _begin_round(self, bracket: Bracket) -> bool:
        """Choose the survivors of the next round, if there is one."""
        if bracket.round == len(bracket.sizes) or self.ledger.is_satisfied:
            return False
        chosen = self._choose_survivors(bracket)
        bracket.survivors = [trial.number for trial in chosen]
        bracket.waiting = list(bracket.survivors)
        if chosen:
            self.state.tell_standing(
                f"round {bracket.round + 1} of {len(bracket.sizes)}: trials {', '.join(map(str, bracket.survivors))}"
            )
        return bool(chosen)

    def _choose_survivors(self, bracket: Bracket) -> list[TrialRecord]:
        if bracket.round == schedule.REFINEMENT_ROUND:
            return refinement.choose_survivors(self.state, bracket)
        trials = self.ledger.get_trials(bracket.numbers)
        places = bracket.sizes[bracket.round]
        chosen = standings.choose_survivors(trials, places, is_early=bracket.round == 1)
        if bracket.round == schedule.FINAL_ROUND and chosen:
            if not self.state.find_profile(chosen[0]).takes_further_cores:
                places = min(len(bracket.survivors), self.ledger.slots)
            chosen = standings.choose_last_survivors(self.ledger.get_trials(bracket.survivors), places) or chosen
            for trial in trials:
                trial.last = trial in chosen
        return chosen

    def _end_bracket(self, bracket: Bracket) -> bool:
        """Show the standings, and tell whether another bracket is to follow."""
        state = self.state
        ledger = self.ledger
        state.view.close()
        state.view.say(f"\n{format_standings(ledger, bracket)}\n")
        has_improved = not bracket.first_returns or standings.is_clearly_better(
            ledger.best_checkpoint.returns, bracket.first_returns
        )
        ledger.futile_brackets = 0 if has_improved else ledger.futile_brackets + 1
        ledger.last_bracket_seconds = state.now - bracket.begin
        ledger.bracket = None
        if bracket.end is None or not ledger.best:
            return False
        if ledger.futile_brackets >= MAX_FUTILE_BRACKETS:
            state.say(
                f"the budget ends early, as {ledger.futile_brackets} brackets in a row have found no better policy"
            )
            return False
        return True

    def _play_round(self, bracket: Bracket) -> None:
        state = self.state
        waiting = [trial for trial in self.ledger.get_trials(bracket.waiting) if not trial.done]
        if not waiting:
            return
        bracket_end = min(state.end_of_training, bracket.end or math.inf)
        fraction = len(waiting) / len(bracket.survivors)
        end = state.now + schedule.allot_round_seconds(
            bracket_end - state.now, len(bracket.sizes), bracket.round, fraction
        )
        later = schedule.list_later_slices(
            bracket_end - end, bracket.sizes, bracket.round, self.ledger.slots, self.cores
        )
        slots = min(self.ledger.slots, len(waiting))
        cores = schedule.divide_cores(self.cores, slots, self.node_cores)
        if state.has_fixed_steps:  # whole runs are compared, so the last gets no more cores than the first
            cores = [min(self.node_cores, max(1, self.cores // self.ledger.slots))] * slots

        def play_slot(slot: int) -> None:
            self._play_slot(bracket, waiting[slot::slots], cores[slot], end, later)

        state.runner.map(play_slot, range(slots), state.poll)

    def _play_slot(
        self, bracket: Bracket, queue: list[TrialRecord], cores: int, end: float, later: list[TimeSlice]
    ) -> None:
        """Train trials one after another. The best that was left out takes the time of one that ends."""
        state = self.state
        while queue and not state.is_stopping:
            trial = queue.pop(0)
            sharing = 1 if state.has_fixed_steps else len(queue) + 1
            self._play_slice(bracket, trial, cores, state.now + (end - state.now) / sharing, later)
            with state.lock:
                if not state.runner.stopping.is_set():
                    bracket.waiting.remove(trial.number)
                if trial.done and not queue and end - state.now > schedule.MIN_SLICE_SECONDS:
                    queue += self._take_substitute(bracket)
                state.save()

    def _take_substitute(self, bracket: Bracket) -> list[TrialRecord]:
        others = self.ledger.get_trials([number for number in bracket.numbers if number not in bracket.survivors])
        chosen = standings.choose_survivors(others, 1)
        bracket.survivors += [trial.number for trial in chosen]
        bracket.waiting += [trial.number for trial in chosen]
        return chosen

    def _play_slice(self, bracket: Bracket, trial: TrialRecord, cores: int, end: float, later: list[TimeSlice]) -> None:
        """Train a trial until `end`, and validate it at intervals and then. A failure ends only this trial."""
        state = self.state
        bracket_seconds = (bracket.end or state.end_of_training) - bracket.begin
        interval = max(VALIDATION_INTERVAL_SECONDS, VALIDATION_INTERVAL_FRACTION * bracket_seconds)
        is_first = True
        while not (trial.done or state.is_stopping):
            validation = trial.validation_seconds or self._estimate_validation_seconds()
            left = end - state.now
            least = 0.0 if is_first else MIN_TRAINING_SECONDS + self.ledger.overhead
            if left - validation < least and (self.ledger.best or not is_first):
                return
            is_first = False
            parts = max(1, math.ceil(left / interval))
            seconds = max(left / parts - validation, left / parts / 2, self.ledger.overhead)
            slices = [TimeSlice(cores, seconds)] * parts
            slices += [TimeSlice(each.cores, max(0.0, each.seconds - validation)) for each in later]
            try:
                result = self.trainer.train(trial, cores, state.now + seconds, slices)
            except ChangeRefused:
                raise
            except (ConfigError, RunFailed) as error:
                if isinstance(error, TooManyCopies) and not self.ledger.best:  # the call goes on with fewer
                    self.lacks_copies = True
                    raise
                self._note_failure(trial, error)
                return
            if self.lacks_copies:  # the error has stopped this trial, which is not to become the best one
                return
            self.referee.validate(trial, result)
            state.end_of_training = min(state.end_of_training, self.ledger.seconds - reserve_verdict_seconds(state))
            end = min(end, state.end_of_training)

    def _estimate_validation_seconds(self) -> float:
        assert self.ledger.validation is not None
        return (self.ledger.validation.seconds - START_SECONDS) / SLOWNESS

    def _note_failure(self, trial: TrialRecord, error: SlipstreamError) -> None:
        with self.state.lock:
            self.first_error = self.first_error or error
            trial.done = True
            trial.failure = str(error).splitlines()[0]
            self.state.say(f"{trial}, has failed: {trial.failure}")
