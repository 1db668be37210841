"""Decides what a race does next, from the events that a runner tells it.

As in ASHA (Li et al. 2020, arXiv 1810.05934), rounds have no barrier: an idle core takes the best trial by the scores
that are known at that moment.
"""

from __future__ import annotations

import math
from dataclasses import replace

from slipstream.training.race.scheduling import standings
from slipstream.training.race.scheduling.ledger import BestCheckpoint, Bracket, Ledger, TrialRecord
from slipstream.training.race.scheduling.messages import (
    BEST_CHECKPOINT,
    Decision,
    Deliver,
    Event,
    Failed,
    Finish,
    Resized,
    Setting,
    Stopped,
    TimeSlice,
    Train,
    Trained,
    Validate,
    Validated,
)
from slipstream.training.race.scheduling.proposals import Proposer
from slipstream.training.race.scheduling.timetable import (
    MIN_SLICE_SECONDS,
    MIN_TRAINING_SECONDS,
    Round,
    Strategy,
    Timetable,
)

MAX_FUTILE_BRACKETS = 2
ASKING_SECONDS = 0.5  # between two questions while a slot is idle
GRACE_SECONDS = 1.5  # for which a core waits for a score that is due


class Scheduler:
    """The policy of a race. The same calls on the same ledger give the same decisions.

    Attributes:
        due: when each busy trial is expected to have its next score.
    """

    def __init__(self, ledger: Ledger, setting: Setting, strategy: Strategy | None = None) -> None:
        self.ledger = ledger
        self.setting = setting
        self.strategy = strategy or Strategy()
        self.timetable = Timetable(ledger, setting, self.strategy)
        self.proposer = Proposer(self.timetable)
        self.due: dict[int, float] = {}
        self.is_stopped = False
        self.must_deliver = False
        self.has_played_rules = False
        self.ending: Finish | None = None
        if ledger.bracket is not None:  # a resumed race plans its round again
            ledger.bracket.round_end = 0.0

    def ask(self, now: float, idle_cores: int) -> Decision | None:
        """Return what to do now. After None, ask again with the next event, or after `ASKING_SECONDS`."""
        if self.must_deliver:
            self.must_deliver = False
            return Deliver(self.ledger.best)
        if idle_cores < 1 or len(self.due) >= self.ledger.slots:
            return None
        if validation := self._choose_validation(now):
            return validation
        bracket = self.ledger.bracket
        if self._is_stopping or self.ending:
            if self.due:
                return None
            if bracket is not None and not self.is_stopped:
                self._end_bracket(bracket, now)
            return self.ending or Finish()
        if bracket is None:
            return self._begin_bracket(now) or self.ask(now, idle_cores)
        training = self._choose_training(bracket, now, idle_cores)
        if training or not self._is_over(bracket, now):
            return training
        self._end_bracket(bracket, now)
        return self.ask(now, idle_cores)

    def tell(self, now: float, event: Event) -> None:
        """Take the outcome of a decision, or a signal."""
        ledger = self.ledger
        if isinstance(event, Stopped):
            self.is_stopped = True
            return
        if isinstance(event, Resized):
            self.setting = replace(self.setting, cores=event.cores, node_cores=event.cores, end=self.timetable.end)
            self.timetable = Timetable(ledger, self.setting, self.strategy)
            self.proposer = Proposer(self.timetable)
            return
        del self.due[event.trial]
        if isinstance(event, Trained):
            ledger.record_training(event)
            ledger.trials[event.trial - 1].awaits_validation = True
            return
        if isinstance(event, Failed):
            trial = ledger.trials[event.trial - 1]
            trial.done = True
            trial.failure = event.reason
        else:
            self._record_validation(now, event)
        if ledger.bracket is not None and event.trial in ledger.bracket.waiting and not self.is_stopped:
            ledger.bracket.waiting.remove(event.trial)

    def has_stalled(self, trial: TrialRecord) -> bool:
        """Tell whether a trial has stopped improving. One with schedules often gains only as they end."""
        if not trial.awaits_validation and standings.has_changed_nothing(trial, self.ledger.base_returns):
            return True
        if self.setting.profiles[trial.learner].has_schedules or trial.gain is None or trial.awaits_validation:
            return False
        return trial.core_seconds > self.strategy.patience * trial.improved_at

    @property
    def _is_stopping(self) -> bool:
        return self.is_stopped or self.ledger.is_satisfied

    def _record_validation(self, now: float, event: Validated) -> None:
        ledger = self.ledger
        ledger.busy_seconds += event.seconds + event.rule_seconds
        ledger.add_work("validation", event.seconds + event.rule_seconds)
        ledger.rules |= event.rules
        ledger.base_returns = event.base_returns or ledger.base_returns
        ledger.is_base_feasible |= event.is_base_feasible
        ledger.is_one_episode |= event.is_one_episode
        if event.trial == BEST_CHECKPOINT:
            if len(event.returns) >= len(ledger.best_checkpoint.returns):
                ledger.best_checkpoint.violation = event.violation
                ledger.best_checkpoint.is_worse_unchanged = event.is_worse_unchanged
                ledger.best_checkpoint.is_near_limit = event.is_near_limit
            ledger.best_checkpoint.returns = max(event.returns, ledger.best_checkpoint.returns, key=len)
            if ledger.bracket is not None and not ledger.best_checkpoint.violation:  # else no bracket is futile
                ledger.bracket.first_returns = ledger.best_checkpoint.returns
            return
        trial = ledger.trials[event.trial - 1]
        trial.awaits_validation = False
        trial.validation_seconds = event.seconds
        trial.burdens = event.burdens
        if event.returns and not event.is_partial:  # else the trial keeps its rank
            standings.record_score(ledger, trial, event.returns, now)
            standings.record_metrics(trial, event)
        if standings.is_new_best_checkpoint(ledger, event):
            ledger.best = trial.number
            ledger.best_checkpoint = BestCheckpoint(
                event.returns,
                trial.core_seconds,
                is_delivered=False,
                violation=event.violation,
                is_worse_unchanged=event.is_worse_unchanged,
                is_near_limit=event.is_near_limit,
            )
            self.must_deliver = True
            self.timetable.end = min(self.timetable.end, ledger.seconds - event.verdict_seconds)

    def _choose_validation(self, now: float) -> Validate | None:
        if BEST_CHECKPOINT in self.due:  # a challenger needs its returns, and would replace its files
            return None
        for trial in self.ledger.trials:
            if trial.awaits_validation and trial.number not in self.due and not self._is_too_young(trial, now):
                self.due[trial.number] = now + trial.validation_seconds
                with_rules = not (self.has_played_rules or self._is_stopping)
                self.has_played_rules = True
                return Validate(trial.number, with_rules)
        return None

    def _is_too_young(self, trial: TrialRecord, now: float) -> bool:
        """Tell whether a first time slice was slower than planned, and can be extended before it is judged."""
        bracket = self.ledger.bracket
        if bracket is None or trial.number not in bracket.waiting:
            return False
        if trial.done or self._is_stopping or self.setting.fixed_steps:
            return False
        return self._size_extension(bracket, trial, now) > MIN_TRAINING_SECONDS

    def _size_extension(self, bracket: Bracket, trial: TrialRecord, now: float) -> float:
        timetable = self.timetable
        left = timetable.get_end(bracket) - now - timetable.size_shortest_slice(bracket)
        allowed = timetable.size_first_round(bracket) - trial.allotted
        missing = timetable.estimate_missing_seconds(bracket, trial)
        if missing > timetable.size_first_round(bracket):  # it is far too slow for this bracket
            return 0.0
        return min(missing, allowed, left)

    def _begin_bracket(self, now: float) -> Validate | None:
        """Admit trials, and have the best checkpoint play the episodes of the new bracket."""
        ledger = self.ledger
        bracket = self.timetable.plan_bracket(now)
        if not ledger.best or self.timetable.end - now >= MIN_SLICE_SECONDS:
            self.proposer.fill_bracket(bracket)
        if not bracket.numbers:
            self.ending = Finish()
            return None
        ledger.bracket = bracket
        bracket.places = len(bracket.numbers)
        for trial in ledger.trials:
            trial.last = False
        self.has_played_rules = False
        if not ledger.best:
            return None
        self.due[BEST_CHECKPOINT] = now
        return Validate(BEST_CHECKPOINT)

    def _is_over(self, bracket: Bracket, now: float) -> bool:
        """Tell whether a bracket with nothing to start can end. The next one does not wait for overdue training."""
        if not self.due:
            return True
        if bracket.end is None or not self.ledger.best or now < bracket.end + GRACE_SECONDS:
            return False
        return BEST_CHECKPOINT not in self.due and not any(each.awaits_validation for each in self.ledger.trials)

    def _end_bracket(self, bracket: Bracket, now: float) -> None:
        ledger = self.ledger
        bracket.round_ends.append(round(now, 1))
        has_improved = standings.is_clearly_better(ledger.best_checkpoint.returns, bracket.first_returns)
        ledger.futile_brackets = 0 if has_improved or not bracket.first_returns else ledger.futile_brackets + 1
        ledger.last_bracket_seconds = now - bracket.begin
        ledger.bracket = None
        if bracket.end is None or not ledger.best:
            self.ending = Finish()
        elif ledger.futile_brackets >= MAX_FUTILE_BRACKETS:
            self.ending = Finish(is_early=True)

    def _choose_training(self, bracket: Bracket, now: float, idle_cores: int) -> Train | None:
        timetable = self.timetable
        shortest = timetable.size_shortest_slice(bracket)
        has_time = timetable.get_end(bracket) - now >= shortest
        if not has_time and (self.ledger.best or self.due):
            return None
        if self.setting.fixed_steps:
            return self._continue_whole_run(bracket, now)
        self._withdraw_late_trials(bracket, now)
        for trial in self.ledger.get_trials(bracket.waiting):
            if self._is_free(trial) or (trial.number not in self.due and self._is_too_young(trial, now)):
                return self._give_first_slice(bracket, trial, now, idle_cores)
        if not (has_time and self.ledger.best):
            return None
        if not bracket.round and (variant := self.proposer.add_variant(bracket, now)):
            return self._give_first_slice(bracket, variant, now, idle_cores)
        if not bracket.round or bracket.round_end - now < shortest:
            following = self._plan_next_round(bracket, now)
            is_score_due = bool(self.due) and abs(now - bracket.round_end) < GRACE_SECONDS
            if is_score_due and following.places != bracket.places:
                return None
            bracket.round_ends.append(round(now, 1))
            bracket.round_end, bracket.places = following
            bracket.survivors = []
        return self._give_later_slice(bracket, now, idle_cores)

    def _withdraw_late_trials(self, bracket: Bracket, now: float) -> None:
        """Keep a first round that is slower than planned from taking the leaders' time."""
        ledger = self.ledger
        end = bracket.begin + self.timetable.size_first_round(bracket)
        for trial in ledger.get_trials(bracket.waiting) if ledger.best else []:
            is_late = now + self.timetable.size_first_slice(bracket, trial) / 2 > end
            if is_late and self._is_free(trial) and not (trial.allotted or self.proposer.is_default(trial)):
                bracket.waiting.remove(trial.number)
                bracket.numbers.remove(trial.number)

    def _is_free(self, trial: TrialRecord) -> bool:
        return not (trial.done or trial.awaits_validation or trial.number in self.due)

    def _continue_whole_run(self, bracket: Bracket, now: float) -> Train | None:
        """Whole runs are compared, so each has the same cores, and one ends before the next begins."""
        timetable = self.timetable
        trial = next(filter(self._is_free, self.ledger.get_trials(bracket.numbers)), None)
        if trial is None:
            return None
        end = min(timetable.get_end(bracket), now + timetable.size_longest_round(bracket))
        return self._start(bracket, trial, timetable.slot_cores, now, end, math.inf)

    def _give_first_slice(self, bracket: Bracket, trial: TrialRecord, now: float, idle_cores: int) -> Train:
        timetable = self.timetable
        window = timetable.size_first_round(bracket)
        seconds = min(window, timetable.size_first_slice(bracket, trial))
        if trial.awaits_validation:
            seconds = self._size_extension(bracket, trial, now) + self.ledger.overhead
        end = min(timetable.get_end(bracket), now + seconds + timetable.estimate_validation_seconds(bracket))
        if not bracket.round:
            bracket.round_end = max(bracket.round_end, end)
        cores = min(idle_cores, timetable.share_cores(len(bracket.numbers)))
        return self._start(bracket, trial, cores, now, end, max(end, bracket.begin + window))

    def _rank(self, bracket: Bracket) -> list[TrialRecord]:
        """Rank the trials that have had their first validation, and can go on."""
        trials = self.ledger.get_trials(bracket.numbers)
        ranked = standings.rank_trials([each for each in trials if not (each.done or each.number in bracket.waiting)])
        of_base = self.ledger.base_returns
        return standings.rank_beside_base(ranked, of_base, self.proposer.find_place, self.strategy.optimism)

    def _list_improving(self, bracket: Bracket) -> list[TrialRecord]:
        ranked = standings.drop_far_behind(self._rank(bracket), self.ledger.base_returns)
        return [each for each in ranked if each.number in self.due or not self.has_stalled(each)]

    def _plan_next_round(self, bracket: Bracket, now: float) -> Round:
        timetable = self.timetable
        slots = self.ledger.slots
        if timetable.find_end_of_schedules(bracket) - now < timetable.size_shortest_slice(bracket):
            # A small search gains little from a second core.
            return Round(timetable.get_end(bracket), max(timetable.fewest_places, min(2, slots)))
        end, places = timetable.plan_rounds(bracket, now, len(bracket.numbers))[0]
        ranked = self._list_improving(bracket)
        rivals = standings.choose_contenders(ranked, 2, self.strategy.optimism)
        if places == 1 < slots and len(rivals) == 2:
            places += not standings.is_outclassed(rivals[1], rivals[0], self.strategy.optimism)
        return Round(end, max(timetable.fewest_places, min(places, len(ranked) + len(bracket.waiting))))

    def _give_later_slice(self, bracket: Bracket, now: float, idle_cores: int) -> Train | None:
        """Give a place of the round to the best trial without one. A core that is still idle takes any trial."""
        timetable = self.timetable
        end = min(bracket.round_end, timetable.get_end(bracket))
        shortest = timetable.size_shortest_slice(bracket)
        places = bracket.places - len(bracket.survivors)
        is_refining = timetable.find_end_of_schedules(bracket) - now < shortest
        contenders = self._list_finalists(bracket) if is_refining else self._list_contenders(bracket)
        contenders = contenders[: max(0, places)]
        if trial := next(filter(self._is_free, contenders), None):
            if is_refining and self._can_be_refined(trial):
                trial = self.proposer.add_refinement(bracket, trial)
            waves = max(1, min(math.ceil(places / self.ledger.slots), int((end - now) / shortest)))
            cores = min(idle_cores, math.ceil(self.setting.cores / min(bracket.places, self.ledger.slots)))
            cores = min(cores, max(timetable.share_cores(bracket.places), math.ceil(idle_cores / places)))
            return self._start(bracket, trial, cores, now, now + (end - now) / waves, end)
        returning = [self.due[each.number] for each in contenders if self.due.get(each.number, 0) > now - GRACE_SECONDS]
        until = min([end, *returning])
        if until - now < shortest:
            return None
        return self._fill_idle_cores(bracket, now, until, idle_cores)

    def _list_contenders(self, bracket: Bracket) -> list[TrialRecord]:
        chosen = standings.choose_contenders(self._list_improving(bracket), bracket.places, self.strategy.optimism)
        return [trial for trial in chosen if trial.number not in bracket.survivors]

    def _list_finalists(self, bracket: Bracket) -> list[TrialRecord]:
        """List the leader and its close rivals, or their refinements. Spare places refine the best again."""
        ranked = self._rank(bracket)
        refinements = [each for each in ranked if each.parent]
        parents = [each for each in ranked if not each.parent]
        parents.sort(key=lambda each: each.number != self.ledger.best)
        rivals = [each for each in parents[1:] if each.last]
        rivals = [each for each in rivals if not standings.is_outclassed(each, parents[0], self.strategy.optimism)]
        served = {*bracket.survivors, *(each.parent for each in refinements)}
        finalists = [each for each in refinements + parents[:1] + rivals if each.number not in served]
        return finalists + list(filter(self._can_be_refined, parents))[:1]

    def _can_be_refined(self, trial: TrialRecord) -> bool:
        return self.setting.profiles[trial.learner].can_be_refined and trial.score is not None

    def _fill_idle_cores(self, bracket: Bracket, now: float, end: float, idle_cores: int) -> Train | None:
        """Prefer a trial that improves, then a new one, and then one that has stalled."""
        timetable = self.timetable
        trial = next(filter(self._is_free, self._list_improving(bracket)), None)
        affordable = self.strategy.first_round * (timetable.find_end_of_schedules(bracket) - now)
        if trial is None and (substitute := self.proposer.add_substitute(bracket, affordable)):
            return self._give_first_slice(bracket, substitute, now, idle_cores)
        trial = trial or next(filter(self._is_free, self._rank(bracket)), None)
        if trial is None:
            return None
        cores = min(idle_cores, timetable.share_cores(bracket.places))
        return self._start(bracket, trial, cores, now, end, bracket.round_end, takes_place=False)

    def _start(
        self,
        bracket: Bracket,
        trial: TrialRecord,
        cores: int,
        now: float,
        end: float,
        next_round: float,
        takes_place: bool = True,
    ) -> Train:
        """Make a time slice whose validation is over at `end`."""
        timetable = self.timetable
        validation = trial.validation_seconds or timetable.estimate_validation_seconds(bracket)
        seconds = max(end - now - validation, (end - now) / 2, self.ledger.overhead)
        later = timetable.list_winning_slices(bracket, next_round, len(bracket.numbers))
        cores = min(cores, self.setting.node_cores)
        if not self.setting.profiles[trial.learner].takes_further_cores:
            cores = min(cores, trial.cores) if trial.steps else cores
            later = [each._replace(cores=cores) for each in later]
        if takes_place and trial.number not in bracket.survivors:
            bracket.survivors.append(trial.number)
            trial.last |= not later
        trial.awaits_validation = False
        self.due[trial.number] = end
        return Train(trial.number, cores, now + seconds, [TimeSlice(cores, seconds), *later])
