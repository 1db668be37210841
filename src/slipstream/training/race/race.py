"""Races attempts in heats of several rounds. The leaders of a round continue, with more time and cores."""

from __future__ import annotations

import math
from functools import partial

from slipstream.config.portfolio import OFF_POLICY
from slipstream.config.values import Json
from slipstream.errors import ConfigError, RunFailed, SlipstreamError
from slipstream.training.callbacks import ChangeRefused
from slipstream.training.race import placement, refinement, schedule, standings
from slipstream.training.race.champion import Referee
from slipstream.training.race.display import format_standings
from slipstream.training.race.entrants import Entrants
from slipstream.training.race.ledger import Attempt, Heat
from slipstream.training.race.schedule import Turn
from slipstream.training.race.state import BudgetState
from slipstream.training.race.turns import Trainer
from slipstream.training.race.validation_set import SLOWNESS, START_SECONDS, size_validation_set
from slipstream.watch.terminal import format_duration

MAX_FUTILE_HEATS = 2
VALIDATION_INTERVAL_SECONDS, VALIDATION_INTERVAL_FRACTION = 30.0, 0.08  # of a heat, if that is longer
MIN_TRAINING_SECONDS = 2.0  # for which it pays to continue an attempt


def estimate_turn_seconds(state: BudgetState) -> float:
    """Estimate the shortest turn that ranks the default configuration; with fixed steps, its whole run.

    Half of the usual steps must do where the first round would otherwise have room for only one wave of attempts.
    """
    ledger = state.ledger
    cores = max(1, state.plan.machine.cores // ledger.slots)
    speed = placement.scale_speed(ledger.speed, ledger.speed_cores, cores, ledger.speed_cores)
    if state.has_fixed_steps:
        return state.plan.run.total_steps / speed + ledger.overhead
    usual = schedule.MIN_TURN_STEPS / speed + ledger.overhead
    least = schedule.MIN_TURN_STEPS / 2 / speed + ledger.overhead
    left = state.end_of_training - state.now
    first_round = schedule.ROUND_FRACTIONS[0] * left
    if 2 * least <= first_round < 2 * usual:
        usual = first_round / 2.5
    return max(schedule.MIN_TURN_SECONDS, usual)


def count_places(state: BudgetState, seconds: float, candidates: int) -> list[int]:
    """Count the places in each round of a heat. With fixed steps it has one round of whole runs."""
    slots = state.ledger.slots
    turn_seconds = estimate_turn_seconds(state)
    if state.has_fixed_steps:
        return [max(1, min(candidates, int(seconds / turn_seconds) * slots))]
    return schedule.count_places(seconds, turn_seconds, candidates, slots, state.plan.machine.cores)


class Race:
    """The race of a budget.

    Attributes:
        first_error: of an attempt that has failed.
    """

    def __init__(self, state: BudgetState, trainer: Trainer, referee: Referee, candidates: dict[str, Json]) -> None:
        self.state = state
        self.ledger = state.ledger
        self.trainer = trainer
        self.referee = referee
        self.entrants = Entrants(state, candidates)
        self.cores = state.plan.machine.cores
        self.node_cores = placement.count_node_cores(state.plan)
        self.first_error: SlipstreamError | None = None

    def run(self) -> None:
        """Race until the end of training, or until nothing improves any more.

        Raises:
            Interrupted: a signal has come.
        """
        state = self.state
        ledger = self.ledger
        waiting = ledger.heat.waiting if ledger.heat else []
        for attempt in ledger.get_attempts(waiting):
            attempt.done = bool(attempt.failure)  # a kill may have come between its end and its validation
        while not ledger.is_satisfied and (ledger.heat is not None or self._begin_heat()):
            heat = ledger.heat
            assert heat is not None
            self._play_round(heat)
            heat.round_ends.append(round(state.now, 1) + 0.1)
            if not self._begin_round(heat) and not self._end_heat(heat):
                return

    def _begin_heat(self) -> bool:
        state = self.state
        ledger = self.ledger
        left = state.end_of_training - state.now
        if ledger.best and left < schedule.MIN_TURN_SECONDS:
            return False
        seconds = left
        candidates = len(self.entrants.candidates)
        if not state.has_fixed_steps:
            seconds = schedule.choose_heat_seconds(left, estimate_turn_seconds(state), ledger.last_heat_seconds)
            if ledger.attempts or candidates == 1:  # there are always variants
                candidates = schedule.USUAL_ENTRANTS
        sizes = count_places(state, seconds, candidates)
        if len(sizes) > 1 and refinement.is_worth_a_round(state, self.entrants.candidates, seconds):
            sizes.append(max(sizes[-1], min(2, ledger.slots)))  # a small search gains little from a second core
        turns = schedule.list_later_turns(seconds, sizes, -1, ledger.slots, self.cores)
        members = [each.number for each in self.entrants.choose(sizes[0], partial(self._estimate_steps, turns))]
        if not members:
            return False
        ledger.validation = size_validation_set(state, seconds)
        end = None if seconds == left else state.now + seconds
        state.runner.map(lambda _: self.referee.validate_champion_again(), [None], state.poll)
        ledger.heat = Heat(state.now, end, sizes, members, list(members), list(members))
        ledger.heat.first_returns = ledger.champion.returns
        lanes = min(ledger.slots, len(members))
        state.say(
            f"{len(members)} attempts race for {format_duration(seconds)}, {lanes} at a time; "
            f"each is validated on the same {ledger.validation.episodes} episodes"
        )
        return True

    def _estimate_steps(self, turns: list[Turn], attempt: Attempt) -> int:
        return self.trainer.estimate_steps(attempt, turns)

    def _begin_round(self, heat: Heat) -> bool:
        """Choose the entrants of the next round, if there is one."""
        if heat.round == len(heat.sizes) or self.ledger.is_satisfied:
            return False
        chosen = self._choose_entrants(heat)
        heat.entrants = [attempt.number for attempt in chosen]
        heat.waiting = list(heat.entrants)
        if chosen:
            self.state.say(
                f"round {heat.round + 1} of {len(heat.sizes)}: attempts {', '.join(map(str, heat.entrants))}"
            )
        return bool(chosen)

    def _choose_entrants(self, heat: Heat) -> list[Attempt]:
        if heat.round == schedule.REFINEMENT_ROUND:
            return refinement.choose_entrants(self.state, heat)
        members = self.ledger.get_attempts(heat.members)
        places = heat.sizes[heat.round]
        chosen = standings.choose_entrants(members, places, is_early=heat.round == 1)
        if heat.round == schedule.FINAL_ROUND and chosen:
            if chosen[0].learner == OFF_POLICY.name:  # it cannot take further cores
                places = min(len(heat.entrants), self.ledger.slots)
            chosen = standings.choose_finalists(self.ledger.get_attempts(heat.entrants), places) or chosen
            for attempt in members:
                attempt.last = attempt in chosen
        return chosen

    def _end_heat(self, heat: Heat) -> bool:
        """Show the standings, and tell whether another heat is to follow."""
        state = self.state
        ledger = self.ledger
        state.view.say(f"\n{format_standings(ledger, heat)}\n")
        has_improved = not heat.first_returns or standings.is_clearly_better(
            ledger.champion.returns, heat.first_returns
        )
        ledger.futile_heats = 0 if has_improved else ledger.futile_heats + 1
        ledger.last_heat_seconds = state.now - heat.begin
        ledger.heat = None
        if heat.end is None or not ledger.best:
            return False
        if ledger.futile_heats >= MAX_FUTILE_HEATS:
            state.say(f"the budget ends early, as {ledger.futile_heats} heats in a row have not improved the champion")
            return False
        return True

    def _play_round(self, heat: Heat) -> None:
        state = self.state
        waiting = [attempt for attempt in self.ledger.get_attempts(heat.waiting) if not attempt.done]
        if not waiting:
            return
        heat_end = min(state.end_of_training, heat.end or math.inf)
        fraction = len(waiting) / len(heat.entrants)
        end = state.now + schedule.allot_round_seconds(heat_end - state.now, len(heat.sizes), heat.round, fraction)
        later = schedule.list_later_turns(heat_end - end, heat.sizes, heat.round, self.ledger.slots, self.cores)
        lanes = min(self.ledger.slots, len(waiting))
        cores = schedule.divide_cores(self.cores, lanes, self.node_cores)
        if state.has_fixed_steps:  # whole runs are compared, so the last gets no more cores than the first
            cores = [min(self.node_cores, max(1, self.cores // self.ledger.slots))] * lanes

        def play_lane(lane: int) -> None:
            self._play_lane(heat, waiting[lane::lanes], cores[lane], end, later)

        state.runner.map(play_lane, range(lanes), state.poll)

    def _play_lane(self, heat: Heat, queue: list[Attempt], cores: int, end: float, later: list[Turn]) -> None:
        """Give attempts their turns one after another. The best that was left out takes the time of one that ends."""
        state = self.state
        while queue and not state.is_stopping:
            attempt = queue.pop(0)
            sharing = 1 if state.has_fixed_steps else len(queue) + 1
            self._play_turn(heat, attempt, cores, state.now + (end - state.now) / sharing, later)
            with state.lock:
                if not state.runner.stopping.is_set():
                    heat.waiting.remove(attempt.number)
                if not queue and end - state.now > schedule.MIN_TURN_SECONDS:
                    queue += self._take_substitute(heat)
                state.save()

    def _take_substitute(self, heat: Heat) -> list[Attempt]:
        others = self.ledger.get_attempts([number for number in heat.members if number not in heat.entrants])
        chosen = standings.choose_entrants(others, 1)
        heat.entrants += [attempt.number for attempt in chosen]
        heat.waiting += [attempt.number for attempt in chosen]
        return chosen

    def _play_turn(self, heat: Heat, attempt: Attempt, cores: int, end: float, later: list[Turn]) -> None:
        """Train an attempt until `end`, and validate it at intervals and then. A failure ends only this attempt."""
        state = self.state
        heat_seconds = (heat.end or state.end_of_training) - heat.begin
        interval = max(VALIDATION_INTERVAL_SECONDS, VALIDATION_INTERVAL_FRACTION * heat_seconds)
        is_first = True
        while not (attempt.done or state.is_stopping):
            validation = attempt.validation_seconds or self._estimate_validation_seconds()
            left = end - state.now
            least = 0.0 if is_first else MIN_TRAINING_SECONDS + self.ledger.overhead
            if left - validation < least and (self.ledger.best or not is_first):
                return
            is_first = False
            parts = max(1, math.ceil(left / interval))
            seconds = max(left / parts - validation, left / parts / 2, self.ledger.overhead)
            turns = [Turn(cores, seconds)] * parts
            turns += [Turn(each.cores, max(0.0, each.seconds - validation)) for each in later]
            try:
                result = self.trainer.train(attempt, cores, state.now + seconds, turns)
            except ChangeRefused:
                raise
            except (ConfigError, RunFailed) as error:
                self._note_failure(attempt, error)
                return
            self.referee.validate(attempt, result)

    def _estimate_validation_seconds(self) -> float:
        assert self.ledger.validation is not None
        return (self.ledger.validation.seconds - START_SECONDS) / SLOWNESS

    def _note_failure(self, attempt: Attempt, error: SlipstreamError) -> None:
        with self.state.lock:
            self.first_error = self.first_error or error
            attempt.done = True
            attempt.failure = str(error).splitlines()[0]
            self.state.say(f"{attempt}, has failed: {attempt.failure}")
