"""Keeps the best checkpoint in the budget's directory."""

from __future__ import annotations

from slipstream.config.values import Json
from slipstream.training.race.delivery import deliver
from slipstream.training.race.scheduling.ledger import TrialRecord
from slipstream.training.race.state import BudgetState
from slipstream.training.session.result import get_stop_cause
from slipstream.warning import show_on, warn


class Keeper:
    """Copies the checkpoints that have been chosen.

    Attributes:
        undelivered: the best checkpoint's files whose older versions another program holds open.
    """

    def __init__(self, state: BudgetState) -> None:
        self.state = state
        self.ledger = state.ledger
        self.undelivered: list[str] = []
        self.provisional = 0  # the trial whose checkpoints the directory holds before any validation

    def deliver_unvalidated(self, trial: TrialRecord) -> None:
        """Deliver a checkpoint at once, if there is nothing to compare it with."""
        with self.state.lock:
            self.provisional = self.provisional or trial.number
            if trial.number == self.provisional and not (self.ledger.is_race and self.ledger.best):
                self._copy_files(trial.number)

    def keep(self, trial: TrialRecord, summary: Json) -> None:
        """Deliver a trial's newest checkpoint. `resume` completes a delivery that a kill interrupts."""
        with self.state.lock:
            self.ledger.best = trial.number
            self.ledger.best_checkpoint.summary = self._sum_up(trial, summary)
            self.ledger.best_checkpoint.is_delivered = False
            self.state.save()
            self.complete_delivery()

    def complete_delivery(self) -> None:
        """Copy the best checkpoint's trial, which has not gone on unless a file was held open."""
        ledger = self.ledger
        if not ledger.best or ledger.best_checkpoint.is_delivered:
            return
        stored = self.state.read_summary(ledger.best)
        if stored["steps"] != ledger.best_checkpoint.summary.get("steps"):
            ledger.best_checkpoint.summary = self._sum_up(ledger.trials[ledger.best - 1], stored)
        self._copy_files(ledger.best)
        ledger.best_checkpoint.is_delivered = not self.undelivered
        self.state.save()

    def _sum_up(self, trial: TrialRecord, summary: Json) -> Json:
        """Return the summary of a trial's last time slice with the time and the speed of all its time slices."""
        seconds = trial.seconds or summary["seconds"]
        steps = summary["steps"] - self.state.plan.run.first_step
        whole = summary | {"seconds": seconds, "steps_per_second": steps / seconds}
        if get_stop_cause(whole) is not None:
            del whole["ended"], whole["stop_cause"]
        return whole

    def _copy_files(self, number: int) -> None:
        state = self.state
        place = state.locate(number)
        before = self.undelivered
        self.undelivered = deliver(place, state.directory)
        if self.undelivered and self.undelivered != before:
            names = ", ".join(self.undelivered)
            warn(
                "option",
                f"another program has {names} open in {state.directory}; {place} has the newer one",
                show_on(state.view.warn),
            )
