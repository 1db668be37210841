"""Tells the user how a race goes."""

from __future__ import annotations

from slipstream.digits import format_figure
from slipstream.training.race.scheduling.ledger import Bracket, TrialRecord
from slipstream.training.race.scheduling.messages import BEST_CHECKPOINT, Decision, Event, Failed, Finish, Validated
from slipstream.training.race.scheduling.scheduler import Scheduler
from slipstream.training.race.state import BudgetState
from slipstream.training.race.tables import format_standings
from slipstream.warning import show_on, warn
from slipstream.watch.terminal import format_duration

OVERDUE_SECONDS = 5.0


class Announcer:
    """Follows the scheduler's decisions and events."""

    def __init__(self, state: BudgetState, scheduler: Scheduler) -> None:
        self.state = state
        self.ledger = state.ledger
        self.scheduler = scheduler
        self.bracket = self.ledger.bracket
        self.overdue: set[int] = set()
        self.admitted: set[int] = set()

    def report_decision(self, decision: Decision | None) -> None:
        """Report the end and the beginning of a bracket, and an early end of the race."""
        state = self.state
        if self.bracket is not None:
            for trial in self.ledger.get_trials(sorted(self.admitted - set(self.bracket.numbers))):
                state.say(f"{trial}, is left out, as the first round is slower than planned")
        self.admitted = set(self.ledger.bracket.numbers if self.ledger.bracket else ())
        if self.ledger.bracket is not self.bracket:
            if self.bracket is not None:
                state.view.close()
                state.view.say(f"\n{format_standings(self.ledger, self.bracket)}\n")
            self.bracket = self.ledger.bracket
            if self.bracket is not None:
                self._report_bracket(self.bracket)
        if isinstance(decision, Finish) and decision.is_early:
            count = self.ledger.futile_brackets
            state.say(f"the budget ends early, as {count} brackets in a row have found no better policy")

    def report_event(self, event: Event, is_best: bool) -> None:
        """Report a score or a failure, after the scheduler has taken it."""
        if isinstance(event, Failed):
            self.state.say(f"{self.ledger.trials[event.trial - 1]}, has failed: {event.reason}")
        elif isinstance(event, Validated) and event.trial != BEST_CHECKPOINT:
            trial = self.ledger.trials[event.trial - 1]
            line = _describe_validation(trial, bool(event.returns), is_best)
            self.state.tell_standing(f"{line}; it has stopped improving" if self.scheduler.has_stalled(trial) else line)

    def report_delay(self, number: int, end: float) -> None:
        """Name a trial whose training goes on long after its `end`, once."""
        facts = self.state.plan.facts
        delay = self.state.now - end
        if number not in self.overdue and delay > OVERDUE_SECONDS + (2 * facts.open_seconds if facts else 0.0):
            self.overdue.add(number)
            warn(
                "speed",
                f"{self.ledger.trials[number - 1]}, was to pause {delay:.0f} s ago; "
                "a step or a reset of its environment may hang, or the machine is busy",
                show_on(self.state.view.warn),
            )

    def _report_bracket(self, bracket: Bracket) -> None:
        assert self.ledger.validation is not None
        if skipped := self.scheduler.proposer.skipped:
            self.state.view.say(f"  the time is too short for: {'; '.join(skipped)}")
        count = len(bracket.numbers)
        seconds = format_duration(self.scheduler.timetable.get_length(bracket))
        if count == 1:
            self.state.say(f"one trial trains for {seconds}")
            return
        self.state.say(
            f"{count} trials race for {seconds}, {min(self.ledger.slots, count)} at a time; "
            f"each is validated on the same {self.ledger.validation.episodes} episodes"
        )


def _describe_validation(trial: TrialRecord, has_played: bool, is_best: bool) -> str:
    score = "no validation episode"
    if has_played and trial.score is not None:
        score = f"validation return {format_figure(trial.score)}"
        score += "".join(f", {name} {format_figure(mean)}" for name, mean in trial.metrics.items())
        score += " (not safely within the limits)" if trial.violation else ""
    if has_played and trial.failed_episodes:
        score += f" ({trial.failed_episodes} of {trial.episodes} episodes failed)"
    line = f"{trial}: {score} after {trial.steps:,} steps"
    return f"{line}; the best so far" if is_best and has_played else line
