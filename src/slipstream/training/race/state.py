"""What all parts of a running time budget share: its inputs, its ledger, its clock and its runner of trials."""

from __future__ import annotations

import threading
import time
from contextlib import suppress
from pathlib import Path

from slipstream.config.plan import Plan
from slipstream.config.run import UserObjects
from slipstream.store import checkpoint
from slipstream.training.race.ledger import Ledger
from slipstream.training.trials.runner import TrialRunner
from slipstream.watch import terminal

LEDGER_SECONDS, LEDGER_FRACTION = 1.0, 0.001  # of the budget; so much of its time a kill may leave uncounted
PROGRESS_SECONDS, PROGRESS_FRACTION = 15.0, 0.01
MAX_SHOWN_ATTEMPTS = 4
SEED_STRIDE = 1_000  # so that budgets with neighbouring seeds share none
EXPECTED_WARNINGS = ("open episodes restart", "derived for a budget of")  # of a run that is continued in turns


class BudgetState:
    """All times are seconds of the budget.

    Attributes:
        end_of_training: the rest of the budget is the verdict's.
        lock: guards the champion and the standings.
        progress: a few words on each running attempt, by its number.
    """

    def __init__(self, plan: Plan, objects: UserObjects, directory: Path, ledger: Ledger, show: str) -> None:
        self.plan = plan
        self.objects = objects
        self.directory = directory
        self.ledger = ledger
        self.view = terminal.make_view("plain" if show == "auto" else show, "", 0)
        self.begun = time.monotonic() - ledger.used
        self.end_of_training = ledger.seconds
        self.runner = TrialRunner(max(ledger.slots, plan.machine.cores), self._warn, self._request_checkpoints)
        self.lock = threading.RLock()
        self.progress: dict[int, str] = {}
        self.next_progress = self.now + PROGRESS_SECONDS

    @property
    def now(self) -> float:
        """The time that is spent."""
        return time.monotonic() - self.begun

    @property
    def has_fixed_steps(self) -> bool:
        """Whether the user has given the steps of each attempt."""
        return "total_steps" in self.plan.request.stated

    @property
    def is_stopping(self) -> bool:
        """Whether no further training is to begin."""
        return self.ledger.is_satisfied or self.runner.stopping.is_set()

    def locate(self, number: int) -> Path:
        """Return the directory of an attempt."""
        return self.directory / "attempts" / str(number)

    def locate_start(self, number: int) -> Path:
        """Return the policy file from which a refinement starts."""
        return self.directory / "attempts" / f"start-of-{number}.safetensors"

    def derive_seed(self, number: int) -> int:
        """Derive the seed of an attempt that is not to repeat another."""
        return self.plan.run.seed + SEED_STRIDE * number

    def save(self) -> None:
        """Write the ledger."""
        self.ledger.used = self.now
        with self.lock, suppress(OSError):  # the attempts report a full disk
            self.ledger.write(self.directory)

    def poll(self) -> None:
        """Keep the stored time current, and show the running attempts now and then."""
        budget = self.ledger.seconds
        if self.now > self.ledger.used + max(LEDGER_SECONDS, LEDGER_FRACTION * budget):
            self.save()
        if self.now > self.next_progress and (running := sorted(self.progress.copy().items())):
            self.next_progress = self.now + max(PROGRESS_SECONDS, PROGRESS_FRACTION * budget)
            states = "; ".join(f"attempt {number} has {text}" for number, text in running[:MAX_SHOWN_ATTEMPTS])
            if len(running) > MAX_SHOWN_ATTEMPTS:
                states += f"; {len(running) - MAX_SHOWN_ATTEMPTS} more are running"
            self.say(states)

    def say(self, text: str) -> None:
        """Show a line with the time."""
        with self.lock:
            self.view.say(f"{terminal.format_duration(self.now):>7}  {text}")

    def _warn(self, trial: str, text: str) -> None:
        # Alarms are to be expected of candidates that do not suit.
        if text.startswith("warning") and not any(expected in text for expected in EXPECTED_WARNINGS):
            self.view.warn(text)

    def _request_checkpoints(self) -> None:
        for attempt in self.ledger.attempts:
            with suppress(OSError):
                checkpoint.ask(self.locate(attempt.number))
