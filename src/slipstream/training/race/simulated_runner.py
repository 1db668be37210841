"""Carries out a scheduler's decisions on recorded learning curves, on a simulated clock."""

from __future__ import annotations

import heapq
from bisect import bisect_left
from collections.abc import Callable
from dataclasses import dataclass, field

import numpy as np

from slipstream.rollout import Array
from slipstream.training.race.scheduling.messages import (
    BEST_CHECKPOINT,
    Decision,
    Deliver,
    Event,
    Failed,
    Finish,
    Train,
    Trained,
    Validate,
    Validated,
)
from slipstream.training.race.scheduling.scheduler import ASKING_SECONDS, Scheduler
from slipstream.training.race.scheduling.timetable import MAX_USEFUL_CORES


@dataclass(frozen=True)
class Curve:
    """The run of a candidate on one core. Its returns are linear between its points, and level beyond them.

    Attributes:
        seconds, steps: of training at each point; empty if the candidate fails.
        returns: [point, episode], on episodes that are the same for all candidates.
        episode_seconds: of one validation episode.
        scaling: its speed is cores ** this.
    """

    seconds: list[float]
    steps: list[int]
    returns: Array
    episode_seconds: float
    scaling: float = 1.0
    burdens: list[str] = field(default_factory=list)

    def interpolate_returns(self, seconds: float) -> Array:
        """Return each episode's return after so much training."""
        after = bisect_left(self.seconds, seconds)
        if after in (0, len(self.seconds)):
            return np.asarray(self.returns[max(0, after - 1)])
        weight = (seconds - self.seconds[after - 1]) / (self.seconds[after] - self.seconds[after - 1])
        return np.asarray((1 - weight) * self.returns[after - 1] + weight * self.returns[after])

    def interpolate_steps(self, seconds: float) -> float:
        """Return the steps after so much training; beyond the curve they keep its mean speed."""
        if seconds > self.seconds[-1]:
            return self.steps[-1] * seconds / self.seconds[-1]
        return float(np.interp(seconds, [0.0, *self.seconds], [0, *self.steps]))

    def compute_speed_up(self, cores: int) -> float:
        """Return the speed on so many cores, relative to one."""
        return float(min(cores, MAX_USEFUL_CORES) ** self.scaling)


class SimulatedRunner:
    """A variant of a candidate follows the candidate's curve, and a refinement continues its parent's.

    Attributes:
        trained: the position of each trial on its curve.
        delivered: the returns of the delivered checkpoint in all recorded episodes.
        decisions: each with its time.
    """

    def __init__(
        self, scheduler: Scheduler, curves: dict[str, Curve], choose_episodes: Callable[[float], Array]
    ) -> None:
        """`choose_episodes` gets the seconds of a bracket, and returns the indices of its validation episodes."""
        self.scheduler = scheduler
        self.ledger = scheduler.ledger
        self.curves = curves
        self.choose_episodes = choose_episodes
        self.now = self.ledger.used
        self.trained = {trial.number: trial.core_seconds for trial in self.ledger.trials}
        self.delivered: Array = np.zeros(0)
        self.decisions: list[tuple[float, Decision]] = []
        self.jobs: list[tuple[float, int, int, Event]] = []  # a heap of ends, trials, cores and events
        self.idle_cores = scheduler.setting.cores
        self.episodes: Array = np.zeros(0, int)

    def run(self) -> None:
        """Race until the scheduler finishes."""
        while self.advance():
            pass

    def advance(self) -> bool:
        """Carry out one decision, or wait for an event; tell whether the race goes on."""
        bracket = self.ledger.bracket
        decision = self.scheduler.ask(self.now, self.idle_cores)
        if self.ledger.bracket is not None and (self.ledger.bracket is not bracket or not len(self.episodes)):
            self.episodes = self.choose_episodes(self.scheduler.timetable.get_length(self.ledger.bracket))
        if decision is None:
            self._await_event()
            return True
        self.decisions.append((self.now, decision))
        match decision:
            case Train(number, cores):
                self._add_job(number, cores, *self.train(decision))
            case Validate(number):
                self._add_job(number, 1, *self.validate(decision))
            case Deliver(number):
                self.delivered = self._find_curve(number).interpolate_returns(self.trained[number])
        return not isinstance(decision, Finish)

    def train(self, order: Train) -> tuple[float, Event]:
        """Return the duration of a time slice, and its event."""
        curve = self._find_curve(order.trial)
        overhead = self.ledger.overhead
        if not curve.seconds:
            return overhead, Failed(order.trial, "it has failed in the recording")
        trial = self.ledger.trials[order.trial - 1]
        seconds = max(0.0, order.end - self.now - overhead)
        speed_up = curve.compute_speed_up(order.cores)
        before = self.trained.get(trial.number, self.trained.get(trial.parent, 0.0))
        self.trained[trial.number] = before + speed_up * seconds
        added = curve.interpolate_steps(self.trained[trial.number]) - curve.interpolate_steps(before)
        speed = added / seconds if seconds else 0.0
        steps = trial.steps + int(added)
        return seconds + overhead, Trained(trial.number, order.cores, steps, seconds, seconds + overhead, speed)

    def validate(self, order: Validate) -> tuple[float, Event]:
        """Return the duration of a validation, and its event."""
        curve = self._find_curve(order.trial or self.ledger.best)
        returns = self.delivered
        if order.trial != BEST_CHECKPOINT:
            returns = curve.interpolate_returns(self.trained[order.trial])
        seconds = len(self.episodes) * curve.episode_seconds
        return seconds, Validated(order.trial, returns[self.episodes].tolist(), seconds, curve.burdens)

    def _find_curve(self, number: int) -> Curve:
        name = self.ledger.trials[number - 1].name
        return self.curves.get(name) or self.curves[max(filter(name.startswith, self.curves), key=len)]

    def _add_job(self, number: int, cores: int, seconds: float, event: Event) -> None:
        self.idle_cores -= cores
        heapq.heappush(self.jobs, (self.now + seconds, number, cores, event))

    def _await_event(self) -> None:
        has_room = self.idle_cores > 0 and len(self.jobs) < self.ledger.slots
        if has_room and self.jobs[0][0] > self.now + ASKING_SECONDS:
            self.now += ASKING_SECONDS
            return
        self.now, _, cores, event = heapq.heappop(self.jobs)
        self.idle_cores += cores
        self.scheduler.tell(self.now, event)
