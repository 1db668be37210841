"""Trains a trial for one time slice: it begins or continues, with schedules that end with its last one."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import replace

from slipstream.config import long_runs
from slipstream.config.files import load_config
from slipstream.config.portfolio import POLICY_GRADIENT, SEARCH
from slipstream.config.time_limits import estimate_speed
from slipstream.store import checkpoint
from slipstream.training.callbacks import Callbacks
from slipstream.training.race import refinement
from slipstream.training.race.ledger import TrialRecord
from slipstream.training.race.pilot import round_steps
from slipstream.training.race.schedule import TimeSlice
from slipstream.training.race.state import BudgetState, list_layout, resolve_trial, scale_speed, uses_node
from slipstream.training.session.result import Result
from slipstream.training.trials.runner import ALL_STOP
from slipstream.training.trials.trial import Trial
from slipstream.watch.digits import format_figure

LONG_RUN_SPEED_UP = 2  # of the options of a long run, which has fewer epochs
LONG_RUN_PREFERENCE = 2  # of a variant, beside a default that has a shorter run's options; and again with groups
SEARCH_ALLOWANCE = 3  # times the estimated steps; a search has no schedule, so the deadline may end it
SAFETY = 0.97  # of the steps that the time allows, so that a schedule ends before the deadline
INCOMPARABLE = (
    "cannot change within a time budget, whose trials must be validated in the same environment; give "
    "limits.max_seconds instead of time_budget, or let the environment raise its own level"
)


class Trainer:
    """Trains trials, from any thread of the runner."""

    def __init__(self, state: BudgetState, callbacks: Callbacks, on_checkpoint: Callable[[TrialRecord], None]) -> None:
        self.state = state
        self.callbacks = callbacks
        self.on_checkpoint = on_checkpoint

    def train(
        self, trial: TrialRecord, cores: int, end: float, slices: Sequence[TimeSlice], show: str = "none"
    ) -> Result:
        """Train until `end` at the latest. `slices` are all that the trial would still get, this one included.

        Raises:
            SlipstreamError: as `train`.
        """
        state = self.state
        begun = state.now
        training = self._prepare_training(trial, cores, end, slices, show)
        state.save()
        try:
            result = state.runner.train(training, uses_node(state, cores))
        finally:
            state.progress.pop(trial.number, None)
        with state.lock:
            trial.allotted += state.now - begun
            trial.steps = result.steps
            trial.seconds += result.seconds
            trial.core_seconds += cores * result.seconds
            trial.cores = cores
            trial.speed = result.steps_per_second or trial.speed
            state.ledger.busy_seconds += cores * result.seconds
            self._note_ending(trial, result, training)
        return result

    def estimate_steps(self, trial: TrialRecord, slices: Sequence[TimeSlice]) -> int:
        """Estimate the steps that a trial makes in some time slices."""
        state = self.state
        ledger = state.ledger
        if not trial.speed:  # by the cost of random play
            run = state.plan.run
            facts = state.plan.facts
            if facts is None or not facts.step_seconds:
                return run.total_steps
            return round_steps(
                sum(each.seconds * estimate_speed(run, facts.step_seconds, each.cores) for each in slices)
            )
        steps = 0.0
        for cores, seconds in slices:
            speed = scale_speed(trial.speed, trial.cores, cores, ledger.speed_cores)
            steps += speed * max(seconds / 2, seconds - ledger.overhead)
        return round_steps(SAFETY * steps)

    def _prepare_training(
        self, trial: TrialRecord, cores: int, end: float, slices: Sequence[TimeSlice], show: str
    ) -> Trial:
        state = self.state
        place = state.locate(trial.number)
        stored = checkpoint.list_checkpoints(place)
        steps = checkpoint.get_sort_key(stored[-1])[0] if stored else state.plan.run.first_step
        allowance = SEARCH_ALLOWANCE if state.ledger.is_race and trial.learner == SEARCH.name else 1
        total = steps + allowance * self.estimate_steps(trial, slices)
        if state.has_fixed_steps:  # one step more, if it was killed before its validation
            total = max(state.plan.run.total_steps, steps + bool(stored))
        if "total_steps" not in trial.options:
            trial.options = trial.options | {"total_steps": self._choose_derived_steps(trial, total)}
        run = load_config(place / "config.yaml") if stored else None
        plan = None
        changes = {}
        # A replay buffer would be lost with its number of environments.
        if run is None or (cores != trial.cores and not run.has_replay):
            common, options = refinement.add_start(state, trial)
            plan = resolve_trial(state, options, cores, common)
            if run is not None and list_layout(run) != list_layout(plan.run):
                changes = list_layout(plan.run)
            run = plan.run

        def record_progress(steps: int, mean_return: float) -> str:
            if state.ledger.is_race:
                known = f", return {format_figure(mean_return)}" if math.isfinite(mean_return) else ""
                state.progress[trial.number] = f"{steps:,} steps{known}"
            return ALL_STOP * state.ledger.is_satisfied

        own = Callbacks(on_checkpoint=lambda *_: self.on_checkpoint(trial))
        if state.ledger.is_race:
            own.refused_changes["env_kwargs"] = INCOMPARABLE
        return Trial(
            f"trial {trial.number}",
            replace(run, total_steps=total),
            place,
            state.objects,
            record_progress,
            (self.callbacks, own),
            state.begun + end,
            show,
            plan,
            changes,
        )

    def _choose_derived_steps(self, trial: TrialRecord, total: int) -> int:
        """Choose the steps for which the options are derived. Those of a long run may make the run a long one."""
        if self.state.has_fixed_steps or trial.learner != POLICY_GRADIENT.name:
            return total
        factor = LONG_RUN_SPEED_UP
        if trial.options:
            factor *= LONG_RUN_PREFERENCE
        group_size = trial.options.get("algo.group_size", self.state.plan.run.group_size)
        if group_size > 1:  # a shorter run's few environments would make only two groups
            factor *= LONG_RUN_PREFERENCE
        return max(total, long_runs.MIN_STEPS) if factor * total >= long_runs.MIN_STEPS else total

    def _note_ending(self, trial: TrialRecord, result: Result, training: Trial) -> None:
        """Patience and fixed steps end one trial; a target or a callback's request ends the budget."""
        state = self.state
        run = training.run
        best = result.summary.get("best_evaluation")
        idle_steps = result.steps - best["steps"] if best else 0
        is_impatient = (
            result.summary.get("out_of_patience") or 0 < run.evaluate_patience * run.evaluate_every <= idle_steps
        )
        if is_impatient or (state.has_fixed_steps and result.steps >= run.total_steps):
            trial.done = True
        is_asked = "ended" in result.summary and not (result.summary.get("out_of_patience") or state.is_stopping)
        if is_asked or result.solved_at is not None:
            state.ledger.is_satisfied = True
