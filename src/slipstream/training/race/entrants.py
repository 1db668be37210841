"""Chooses the attempts of a heat: leaders that continue, candidates of the portfolio, and variants of both."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import combinations, islice

from slipstream.config.portfolio import classify_learner, widen_network
from slipstream.config.resolver import resolve_again
from slipstream.config.run import Run
from slipstream.config.values import Json
from slipstream.errors import ConfigError
from slipstream.training.race.ledger import Attempt
from slipstream.training.race.standings import rank_attempts
from slipstream.training.race.state import BudgetState

VETERAN_FRACTION = 0.25  # of a heat's places; their head start would keep new attempts out of its later rounds


class Entrants:
    """Adds attempts to the ledger."""

    def __init__(self, state: BudgetState, candidates: dict[str, Json]) -> None:
        self.state = state
        self.ledger = state.ledger
        self.candidates = candidates
        self.skipped: set[str] = set()
        self.runs: dict[str, Run] = {}

    def choose(self, places: int, estimate_steps: Callable[[Attempt], int]) -> list[Attempt]:
        """Fill the places of a heat. `estimate_steps` says how many steps its winner would get."""
        chosen = self._list_veterans(places)
        fresh = (attempt for attempt in self._make_attempts() if self._gets_enough_steps(attempt, estimate_steps))
        for attempt in islice(fresh, max(0, places - len(chosen))):
            self.ledger.attempts.append(attempt)
            chosen.append(attempt)
        return chosen

    def _resolve(self, options: Json) -> Run:
        """Resolve a candidate once for all its seeds, and on one core, as a large machine's layout is slow to find."""
        options = _drop_run_options(options)
        if (key := repr(options)) not in self.runs:
            self.runs[key] = resolve_again(self.state.plan, options, cores=1).run
        return self.runs[key]

    def _list_veterans(self, places: int) -> list[Attempt]:
        unfinished = [attempt for attempt in self.ledger.attempts if not (attempt.done or attempt.parent)]
        if self.state.has_fixed_steps:
            return unfinished
        finalists_first = sorted(rank_attempts(unfinished), key=lambda attempt: not attempt.last)
        return finalists_first[: max(1, int(VETERAN_FRACTION * places))]

    def _make_attempts(self) -> Iterator[Attempt]:
        for name, options in self._list_proposals():
            if any(attempt.name == name for attempt in self.ledger.attempts):
                continue
            with suppress(ConfigError):
                yield self._make_attempt(name, options)

    def _list_proposals(self) -> Iterator[tuple[str, Json]]:
        """List names and options, the most promising first. The seeds go on without end."""
        if self.state.has_fixed_steps:
            yield from self.candidates.items()
            return
        for leader in self._list_parents()[:1]:
            yield from self._propose_wider_network(leader)
            yield self._propose_other_seed(leader)
        yield from self._propose_combination()
        yield from self.candidates.items()
        parents = self._list_parents()
        for parent in parents:
            yield from self._propose_wider_network(parent)
        while parents:
            known = len(self.ledger.attempts)
            yield from map(self._propose_other_seed, parents)
            if len(self.ledger.attempts) == known:
                return

    def _list_parents(self) -> list[Attempt]:
        return rank_attempts([attempt for attempt in self.ledger.attempts if not (attempt.failure or attempt.parent)])

    def _propose_wider_network(self, parent: Attempt) -> Iterator[tuple[str, Json]]:
        options = _drop_run_options(parent.options)
        plan = self.state.plan
        if wider := widen_network(plan, self._resolve(options)):
            yield f"{_get_candidate_name(parent)}, {max(wider['net.hidden'])} units", options | wider

    def _propose_combination(self) -> Iterator[tuple[str, Json]]:
        """Join the options of the two best candidates that change different options of the default's algorithm."""
        ranked = [parent.name for parent in self._list_parents() if parent.score is not None]
        names = [name for name in ranked if self.candidates.get(name) and "algorithm" not in self.candidates[name]]
        for first, second in combinations(names, 2):
            if self.candidates[first].keys().isdisjoint(self.candidates[second]):
                yield " and ".join(sorted((first, second))), self.candidates[first] | self.candidates[second]
                return

    def _propose_other_seed(self, parent: Attempt) -> tuple[str, Json]:
        seed = self.state.derive_seed(len(self.ledger.attempts) + 1)
        name = parent.name.partition(", seed ")[0]
        return f"{name}, seed {seed}", _drop_run_options(parent.options) | {"seed": seed}

    def _make_attempt(self, name: str, options: Json) -> Attempt:
        ledger = self.ledger
        plan = self.state.plan
        learner = classify_learner(self._resolve(options))
        added_seconds = max(0.0, learner.step_seconds - classify_learner(plan.run).step_seconds) / ledger.speed_cores
        speed = 1 / (1 / ledger.speed + added_seconds)
        number = len(ledger.attempts) + 1
        return Attempt(number, name, dict(options), ledger.speed_cores, learner=learner.name, speed=speed)

    def _gets_enough_steps(self, attempt: Attempt, estimate_steps: Callable[[Attempt], int]) -> bool:
        plan = self.state.plan
        learner = classify_learner(self._resolve(attempt.options))
        if learner == classify_learner(plan.run):
            return True
        steps = plan.run.total_steps if self.state.has_fixed_steps else estimate_steps(attempt)
        if self.state.has_fixed_steps and learner.step_seconds:  # it is short of time, not of steps
            return True
        if steps < learner.least_steps and attempt.name not in self.skipped:
            self.skipped.add(attempt.name)
            self.state.view.say(f"  {attempt.name} is skipped: {steps:,} steps are too few for it")
        return steps >= learner.least_steps


def _drop_run_options(options: Json) -> Json:
    return {name: value for name, value in options.items() if name not in ("total_steps", "seed")}


def _get_candidate_name(attempt: Attempt) -> str:
    return attempt.name.partition(", ")[0]
