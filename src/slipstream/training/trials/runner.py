"""The runner of trials, for `search`, `compare`, `tune-workers`, population-based training and time budgets."""

from __future__ import annotations

import operator
import threading
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, nullcontext
from dataclasses import replace
from typing import Self, TypeVar

from slipstream.config.values import Json
from slipstream.errors import Interrupted
from slipstream.system.process_state import make_thread_initializer
from slipstream.training.session.result import Result, StopCause
from slipstream.training.session.stop_signals import catch_stop_signals
from slipstream.training.trials import fresh_process, on_cluster
from slipstream.training.trials.cards import Cards
from slipstream.training.trials.trial import Trial
from slipstream.watch.warnings import LoggedWarning, Warnings

Item = TypeVar("Item")
Outcome = TypeVar("Outcome")
POLL_SECONDS = 0.1


class TrialRunner:
    """Runs up to `jobs` trials at a time. Within its `with` block, a signal stops them all with a checkpoint."""

    def __init__(
        self,
        jobs: int = 1,
        warn: Callable[[str, LoggedWarning], None] = lambda trial, warning: None,
        save: Callable[[], None] = lambda: None,
    ) -> None:
        """`warn` gets each distinct warning of the trials once, with the trial's name. `save` is called on SIGUSR1."""
        self.jobs, self.warn, self.save = jobs, warn, save
        self.stopping = threading.Event()
        self.warned: set[str] = set()
        self.cards = Cards()

    def __enter__(self) -> Self:
        self.stopping.clear()
        self.cleanup = ExitStack()
        self.signals = self.cleanup.enter_context(catch_stop_signals(save=self.save))
        # The threads last, as each keeps a launcher that has imported the workers' code.
        threads = ThreadPoolExecutor(self.jobs, initializer=make_thread_initializer())
        self.threads = self.cleanup.enter_context(threads)
        return self

    def __exit__(self, *_: object) -> None:
        self.stopping.set()
        self.cleanup.close()

    def map(
        self, work: Callable[[Item], Outcome], items: Iterable[Item], on_poll: Callable[[], None] = lambda: None
    ) -> list[Outcome]:
        """Call `work`, which trains by this runner's methods, on each item in the runner's threads.

        Raises:
            Interrupted: a signal has come, and the running trials have stopped.
            Exception: the first that `work` has raised, after the other trials have stopped.
        """

        def work_unless_stopping(item: Item) -> list[Outcome]:
            try:
                return [] if self.stopping.is_set() else [work(item)]
            except BaseException:
                self.stopping.set()
                raise

        futures = [self.threads.submit(work_unless_stopping, item) for item in items]
        while wait(futures, POLL_SECONDS).not_done:
            on_poll()
            if self.signals:
                self.stopping.set()
        if self.signals:
            raise Interrupted.by(self.signals[0], "")
        return [outcome for future in futures for outcome in future.result()]

    def call(self, work: Callable[[], None], on_poll: Callable[[], None] = lambda: None) -> None:
        """Call one function in a thread of the runner, while this thread attends to signals; raises as `map`."""
        self.map(operator.call, [work], on_poll)

    def train(self, trial: Trial, cluster: bool = False, gpus: float = 0.0) -> Result:
        """Train a trial here, or on a node of the Ray cluster with this fraction of a GPU.

        Raises:
            SlipstreamError: as `train`.
        """

        def should_stop(steps: int, mean_return: float) -> str:
            if reason := trial.should_stop(steps, mean_return):
                return reason
            return StopCause.ALL_TRIALS if self.stopping.is_set() else ""

        stoppable, logged = (
            replace(trial, should_stop=should_stop),
            Warnings(trial.directory / "log.jsonl", self.warned),
        )
        try:
            if cluster:
                return on_cluster.train_on_node(stoppable, gpus)
            with self.cards.lend_card(trial.run) if self.jobs > 1 else nullcontext():
                return stoppable.train_here()
        finally:
            if trial.show == "none":
                for warning in logged.poll():
                    self.warn(trial.name, warning)

    def train_one(self, trial: Trial) -> Result:
        """Train a single trial, from outside `map`; raises as `map`."""
        return self.map(self.train, [trial])[0]

    def train_in_fresh_process(self, arguments: list[str]) -> Json:
        """Carry out a `slipstream` command whose use of the machine is measured; see `fresh_process.execute`."""
        return fresh_process.execute(arguments, self.stopping.is_set)
