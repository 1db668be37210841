"""Chooses the trials of a bracket: leaders that continue, candidates of the portfolio, and variants of both."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import combinations, islice

from slipstream.config.run import Run
from slipstream.config.step_cost import CostClass
from slipstream.config.values import Json
from slipstream.errors import ConfigError
from slipstream.planning.learner_kind import get_race_profile
from slipstream.planning.portfolio import widen_network
from slipstream.planning.resolver import resolve_again
from slipstream.training.race.ledger import TrialRecord
from slipstream.training.race.standings import rank_trials
from slipstream.training.race.state import BudgetState

CONTINUED_FRACTION = 0.25  # of a bracket's places; their head start would keep new trials out of its later rounds


class Proposer:
    """Adds trials to the ledger."""

    def __init__(self, state: BudgetState, candidates: dict[str, Json]) -> None:
        self.state = state
        self.ledger = state.ledger
        self.candidates = candidates
        self.skipped: set[str] = set()
        self.runs: dict[str, Run] = {}

    def choose(self, places: int, estimate_steps: Callable[[TrialRecord], int]) -> list[TrialRecord]:
        """Fill the places of a bracket. `estimate_steps` says how many steps its winner would get."""
        chosen = self._list_continued_trials(places)
        fresh = (trial for trial in self._make_trials() if self._gets_enough_steps(trial, estimate_steps))
        for trial in islice(fresh, max(0, places - len(chosen))):
            self.ledger.trials.append(trial)
            chosen.append(trial)
        return chosen

    def _resolve(self, options: Json) -> Run:
        """Resolve a candidate once for all its seeds, and on one core, as a large machine's layout is slow to find."""
        options = _drop_run_options(options)
        if (key := repr(options)) not in self.runs:
            self.runs[key] = resolve_again(self.state.plan, options, cores=1).run
        return self.runs[key]

    def _list_continued_trials(self, places: int) -> list[TrialRecord]:
        unfinished = [trial for trial in self.ledger.trials if not (trial.done or trial.parent)]
        if self.state.has_fixed_steps:
            return unfinished
        last_survivors_first = sorted(rank_trials(unfinished), key=lambda trial: not trial.last)
        return last_survivors_first[: max(1, int(CONTINUED_FRACTION * places))]

    def _make_trials(self) -> Iterator[TrialRecord]:
        for name, options in self._list_proposals():
            if any(trial.name == name for trial in self.ledger.trials):
                continue
            with suppress(ConfigError):
                yield self._make_trial(name, options)

    def _list_proposals(self) -> Iterator[tuple[str, Json]]:
        """List names and options, the most promising first. The seeds go on without end."""
        if self.state.has_fixed_steps:
            yield from self.candidates.items()
            return
        for leader in [trial for trial in self._list_parents() if trial.history][:1]:
            yield from self._propose_wider_network(leader)
            yield self._propose_other_seed(leader)
        yield from self._propose_combination()
        yield from self.candidates.items()
        parents = self._list_parents()
        for parent in parents:
            yield from self._propose_wider_network(parent)
        while parents:
            known = len(self.ledger.trials)
            yield from map(self._propose_other_seed, parents)
            if len(self.ledger.trials) == known:
                return

    def _list_parents(self) -> list[TrialRecord]:
        return rank_trials([trial for trial in self.ledger.trials if not (trial.failure or trial.parent)])

    def _propose_wider_network(self, parent: TrialRecord) -> Iterator[tuple[str, Json]]:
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

    def _propose_other_seed(self, parent: TrialRecord) -> tuple[str, Json]:
        seed = self.state.derive_seed(len(self.ledger.trials) + 1)
        name = parent.name.partition(", seed ")[0]
        return f"{name}, seed {seed}", _drop_run_options(parent.options) | {"seed": seed}

    def _make_trial(self, name: str, options: Json) -> TrialRecord:
        ledger = self.ledger
        plan = self.state.plan
        learner = get_race_profile(self._resolve(options))
        added_seconds = max(0.0, learner.step_seconds - get_race_profile(plan.run).step_seconds) / ledger.speed_cores
        speed = 1 / (1 / ledger.speed + added_seconds)
        number = len(ledger.trials) + 1
        return TrialRecord(number, name, dict(options), ledger.speed_cores, learner=learner.name, speed=speed)

    def _gets_enough_steps(self, trial: TrialRecord, estimate_steps: Callable[[TrialRecord], int]) -> bool:
        plan = self.state.plan
        learner = get_race_profile(self._resolve(trial.options))
        if learner == get_race_profile(plan.run):
            return True
        steps = plan.run.total_steps if self.state.has_fixed_steps else estimate_steps(trial)
        if self.state.has_fixed_steps and learner.step_seconds:  # it is short of time, not of steps
            return True
        if self.state.cost_class > CostClass.NEGLIGIBLE and learner.is_frugal:
            return True
        if steps < learner.least_steps and trial.name not in self.skipped:
            self.skipped.add(trial.name)
            self.state.view.say(f"  {trial.name} is skipped: {steps:,} steps are too few for it")
        return steps >= learner.least_steps


def _drop_run_options(options: Json) -> Json:
    return {name: value for name, value in options.items() if name not in ("total_steps", "seed")}


def _get_candidate_name(trial: TrialRecord) -> str:
    return trial.name.partition(", ")[0]
