"""Spends a time budget: a pilot run, then a race of trials or else a single one, and then the verdict."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from slipstream.assembly.features import list_features
from slipstream.config.files import load_config
from slipstream.config.plan import Plan
from slipstream.config.portfolio import classify_learner, list_candidates
from slipstream.config.run import Run, UserObjects
from slipstream.config.time_limits import MIN_TOLERANCE_SECONDS, TIME_TOLERANCE, estimate_speed
from slipstream.config.values import Json
from slipstream.envs.description import read_description
from slipstream.errors import ConfigError, Interrupted, RunFailed, quote_shell_word
from slipstream.evaluation.fresh_episodes import VerdictLimits
from slipstream.policies.kind import describe_policy
from slipstream.policies.policy import exists_once
from slipstream.store import checkpoint
from slipstream.store.run_lock import hold_directory
from slipstream.training.callbacks import Callbacks
from slipstream.training.race import race, refinement, schedule
from slipstream.training.race.delivery import LOGS, format_command
from slipstream.training.race.ledger import Ledger, TrialRecord
from slipstream.training.race.pilot import Pilot, fly_pilot, measure_episode_steps, round_steps
from slipstream.training.race.referee import Referee
from slipstream.training.race.state import BudgetState, count_node_cores, count_slots, resolve_trial, uses_node
from slipstream.training.race.trainer import Trainer
from slipstream.training.session.conclusion import TIME_FRACTION, add_verdict
from slipstream.training.session.result import Result, from_summary
from slipstream.training.trials import on_cluster

MIN_VERDICT_FRACTION, MAX_VERDICT_FRACTION, VERDICT_EPISODES = 0.03, 0.08, 1_000
AMPLE_VERDICT_SECONDS, AMPLE_VERDICT_FACTOR = 30.0, 5  # times the cost of its episodes
MAX_VERDICT_FRACTION_OF_REST = 0.3  # where a budget is resumed near its end
VERDICT_START_SECONDS = 2.0  # for its workers to start and to stop
MIN_VERDICT_SECONDS = 1.0  # however late the training has ended
MAX_SLOW_STEPS = 200_000  # of a budget in which no step is spent on a pilot run
PILOT_FRACTION, MIN_PILOT_SECONDS, MAX_PILOT_SECONDS = 0.005, 0.7, 10.0
MIN_CLUSTER_PILOT_SECONDS = 4 * on_cluster.REPORT_SECONDS
MIN_REST_SECONDS, MIN_REST_FRACTION = 5.0, 0.15  # of a budget, for which a single trial is continued


class TimeBudget:
    """The trials of one directory, which always holds the best policy so far as an ordinary run."""

    def __init__(
        self, plan: Plan, objects: UserObjects, directory: Path, ledger: Ledger, show: str, callbacks: Callbacks
    ) -> None:
        self.plan = plan
        self.objects = objects
        self.directory = directory
        self.ledger = ledger
        self.show = show
        self.state = BudgetState(plan, objects, directory, ledger, show)
        self.judged = bool(plan.run.verdict) and not exists_once(plan.run, objects)
        self.state.end_of_training = ledger.seconds - self.judged * self._reserve_verdict_seconds()
        self.referee = Referee(self.state)
        self.trainer = Trainer(self.state, callbacks, self.referee.deliver_unvalidated)
        self.actions = plan.facts.actions if plan.facts else ""

    def run(self) -> Result:
        """Use the time, and return the best checkpoint with its verdict.

        Raises:
            Interrupted: a signal has come; the directory has the best policy so far.
            SlipstreamError: the pilot run or every trial has failed.
        """
        state = self.state
        state.view.say(
            f"run {self.directory}: {self.ledger.seconds - self.ledger.used:,.0f} s of the time budget are left"
        )
        if line := describe_reach(self.plan, state.end_of_training - state.now):
            state.view.say(line)
        with hold_directory(self.directory):
            try:
                with state.runner:
                    self._make_trials()
            except Interrupted as error:
                text = f"; `slipstream resume {quote_shell_word(self.directory)}` continues"
                if checkpoint.list_checkpoints(self.directory):
                    text = f"; {self.directory} has the best policy so far{text}"
                raise Interrupted.by(error, text) from None
            finally:
                state.save()
                if self.objects.keeper is not None:  # no trial may have begun
                    self.objects.keeper.close()
            return self._conclude()

    def _reserve_verdict_seconds(self) -> float:
        budget = self.ledger.seconds
        facts = self.plan.facts
        seconds = MIN_VERDICT_FRACTION * budget
        if self.plan.run.has_slow_steps:
            seconds = MAX_VERDICT_FRACTION * budget
        elif facts is not None and facts.length:
            needed = VERDICT_EPISODES * max(facts.length, facts.lockstep) * facts.step_seconds
            ample = AMPLE_VERDICT_SECONDS + AMPLE_VERDICT_FACTOR * needed
            seconds = min(MAX_VERDICT_FRACTION * budget, max(needed, min(seconds, ample)))
        elif facts is not None:
            needed = VERDICT_EPISODES * facts.lockstep * facts.step_seconds
            seconds = min(MAX_VERDICT_FRACTION * budget, max(needed, seconds))
        return min(seconds, MAX_VERDICT_FRACTION_OF_REST * max(0.0, budget - self.ledger.used))

    def _make_trials(self) -> None:
        state = self.state
        ledger = self.ledger
        state.save()
        self.referee.complete_delivery()
        if list_features(self.plan.run):
            state.runner.call(self._prepare_features, state.poll)
        if not ledger.trials or (ledger.is_race and not (ledger.step_seconds and self.actions)):
            state.runner.call(self._measure_costs, state.poll)
        candidates = self._list_candidates()
        if not ledger.trials:
            ledger.is_race = self._is_worth_a_race(len(candidates))
        if not ledger.is_race:
            state.runner.call(self._train_single_trial, state.poll)
            return
        contest = race.Race(state, self.trainer, self.referee, candidates)
        contest.run()
        if not ledger.best:
            raise contest.first_error or RunFailed("time_budget: no trial has had the time to begin")

    def _prepare_features(self) -> None:
        state = self.state
        run = resolve_trial(state, {}, self.plan.machine.cores).run
        for feature in list_features(replace(run, time_budget=self.ledger.seconds)):
            feature.prepare_trials(self.objects, self.directory, state.runner.stopping.is_set)

    def _measure_costs(self) -> None:
        """Fly a pilot run of the default configuration, unless its steps are too precious."""
        plan = self.plan
        ledger = self.ledger
        is_slow = plan.run.has_slow_steps and plan.facts is not None and plan.run.total_steps <= MAX_SLOW_STEPS
        if is_slow or exists_once(plan.run, self.objects):
            return
        ledger.slots = count_slots(self.state)
        cores = plan.machine.cores
        if plan.run.cluster:  # a run across nodes says little about a trial on one node
            cores = min(cores // ledger.slots, count_node_cores(plan))
        pilot = self._fly_pilot(cores)
        ledger.speed = pilot.speed
        ledger.overhead = pilot.overhead
        ledger.speed_cores = min(cores, pilot.run.worker_count + len(pilot.run.processes.hubs))
        ledger.step_seconds = pilot.step_seconds
        ledger.busy_seconds += cores * pilot.seconds
        if self.judged and pilot.env is not None and not (pilot.env.two_players or pilot.env.turns):
            self.actions = pilot.env.head.kind
            if not ledger.episode_steps and (ledger.is_race or self._is_worth_a_race(schedule.USUAL_TRIALS)):
                ledger.episode_steps = measure_episode_steps(self.state, pilot)
        else:
            self.actions = ""

    def _fly_pilot(self, cores: int) -> Pilot:
        state = self.state
        seconds = self.ledger.seconds
        step_seconds = self.plan.facts.step_seconds if self.plan.facts else 0.0
        steps = Run.total_steps
        if step_seconds and not self.plan.run.has_slow_steps:  # a larger batch would prolong the pilot
            steps = min(steps, max(schedule.MIN_SLICE_STEPS // 2, int(seconds / step_seconds / 2)))
        run = replace(resolve_trial(state, {"total_steps": steps}, cores).run, total_steps=Run.total_steps)
        shortest = MIN_CLUSTER_PILOT_SECONDS if self.plan.run.cluster else MIN_PILOT_SECONDS
        duration = max(shortest, min(MAX_PILOT_SECONDS, PILOT_FRACTION * seconds))
        opening = (1 + run.copies) * self.plan.facts.copy_seconds if self.plan.facts else 0.0
        deadline = state.begun + state.now + seconds / 8 + duration + opening
        on_node = uses_node(state, cores)
        train = partial(state.runner.train, cluster=on_node)
        return fly_pilot(train, run, self.objects, duration, deadline, step_seconds)

    def _list_candidates(self) -> dict[str, Json]:
        ledger = self.ledger
        if not (self.actions and ledger.speed):
            return {}
        skipped: list[str] = []
        candidates = list_candidates(
            self.plan, self.actions, lambda name, why: skipped.append(f"{name} is skipped: {why}")
        )
        if not ledger.trials and self._is_worth_a_race(len(candidates)):
            self.state.view.say(
                "\n  ".join([self.plan.describe()[0], *(note.strip() for note in self.plan.notes), *skipped])
            )
        return candidates

    def _is_worth_a_race(self, candidates: int) -> bool:
        """Tell whether two trials would get enough time. One candidate races its variants in a large budget."""
        state = self.state
        if not candidates:
            return False
        left = state.end_of_training - state.now
        seconds = left
        if not state.has_fixed_steps:
            seconds = schedule.choose_bracket_seconds(left, race.estimate_slice_seconds(state), 0.0)
            if seconds < left or self.plan.machine.cores > schedule.MAX_USEFUL_CORES:
                candidates = schedule.USUAL_TRIALS
        return candidates > 1 and race.count_places(state, seconds, candidates)[0] > 1

    def _train_single_trial(self) -> None:
        """Train the default configuration on all cores, and continue it if it was much faster than measured."""
        state = self.state
        ledger = self.ledger
        cores = self.plan.machine.cores
        if not ledger.trials:
            learner = classify_learner(self.plan.run).name
            first = TrialRecord(
                1, "default", {}, ledger.speed_cores or cores, last=True, learner=learner, speed=ledger.speed
            )
            ledger.trials.append(first)
        trial = ledger.trials[0]
        least = 0.0
        while not (trial.done or state.is_stopping):
            left = state.end_of_training - state.now
            if ledger.best and left <= least:
                return
            slices = [schedule.TimeSlice(cores, max(left, ledger.overhead))]
            result = self.trainer.train(trial, cores, state.end_of_training, slices, self.show)
            self.referee.crown(trial, result.summary, [])
            least = max(MIN_REST_SECONDS, MIN_REST_FRACTION * ledger.seconds)

    def _conclude(self) -> Result:
        """Judge the best checkpoint on other episodes than those that have chosen it."""
        state = self.state
        ledger = self.ledger
        self.referee.complete_delivery()
        best = ledger.trials[ledger.best - 1]
        home = self.directory if set(self.referee.undelivered) <= set(LOGS) else state.locate(best.number)
        command = self._format_command(best, home, ledger.best_checkpoint.summary["steps"])
        summary = ledger.best_checkpoint.summary | {"run": str(home), "best_attempt": best.number, "command": command}
        summary["attempts"] = [_summarize_trial(each) for each in ledger.trials if each.steps or each.failure]
        summary["busy_fraction"] = ledger.busy_seconds / (state.now * self.plan.machine.cores)
        if ledger.is_race and home == self.directory and ledger.can_use_more_time():
            summary["race_seconds"] = round(ledger.seconds)
        summary |= self._sum_up_trials()
        parent = ledger.trials[best.parent - 1] if best.parent else None
        summary["policy"] = self._describe_policy(best, parent)
        state.view.say(f"{best}, is delivered after {summary['policy_steps']:,} steps: {summary['policy']}")
        state.view.say(f"This trains it again:\n  {command}")
        if parent is not None:
            summary["start_command"] = self._format_command(parent, state.locate(parent.number), parent.steps)
            state.view.say(f"This trains its start again:\n  {summary['start_command']}")
        seconds = self._allot_verdict_seconds()
        limits = VerdictLimits(seconds, parallel_runs=ledger.slots, reserved=True, has_own_start=bool(best.parent))
        random_returns = self.plan.facts.returns if self.plan.facts else ()
        result = add_verdict(from_summary(summary, self.objects), limits, self.show, random_returns)
        ledger.finished = home == self.directory  # else `resume` delivers it
        state.save()
        return result

    def _sum_up_trials(self) -> Json:
        """Return the steps and the time of the whole budget. All trials share the steps of cloning."""
        ledger = self.ledger
        first = self.plan.run.first_step
        steps = sum(max(0, each.steps - first) for each in ledger.trials)
        own = ledger.best_checkpoint.summary
        return {
            "steps": max(first + steps, own["steps"]),
            "seconds": self.state.now,
            "steps_per_second": steps / self.state.now,
            "policy_steps": own["steps"],
            "policy_seconds": own["seconds"],
        }

    def _describe_policy(self, trial: TrialRecord, parent: TrialRecord | None) -> str:
        place = self.state.locate(trial.number)
        env = read_description(checkpoint.load_newest(place).state["parts"])
        start = load_config(self.state.locate(parent.number) / "config.yaml") if parent else None
        return describe_policy(load_config(place / "config.yaml"), env, self.objects.torso is not None, start)

    def _format_command(self, trial: TrialRecord, place: Path, steps: int) -> str:
        plan, options = self.plan, trial.options
        with suppress(ConfigError):  # a start that is gone is still named in the configuration
            plan, options = refinement.add_start(self.state, trial)
        return format_command(plan, options, place, self.objects, steps)

    def _allot_verdict_seconds(self) -> float:
        """Training that has ended late takes its delay from the budget's tolerance, and not from the verdict."""
        budget = self.ledger.seconds
        left = budget - self.state.now
        tolerance = max(MIN_TOLERANCE_SECONDS, TIME_TOLERANCE * budget) - VERDICT_START_SECONDS
        reserved = min(budget - self.state.end_of_training, left + tolerance)
        return min(TIME_FRACTION * budget, max(max(0.0, left) + MIN_VERDICT_SECONDS, reserved))


def describe_reach(plan: Plan, seconds: float) -> str:
    """Say how many steps and episodes the cost of random play allows at most; empty if they are plenty."""
    facts = plan.facts
    if facts is None or not facts.step_seconds:
        return ""
    steps = round_steps(max(1.0, seconds * estimate_speed(plan.run, facts.step_seconds, plan.machine.cores)))
    if steps > MAX_SLOW_STEPS:
        return ""
    text = f"a step takes {1e3 * facts.step_seconds:.3g} ms, so this budget allows at most about {steps:,} steps"
    return f"{text}, or {steps / facts.length:,.0f} episodes as long as those of random play" if facts.length else text


def _summarize_trial(trial: TrialRecord) -> Json:
    return {name: value for name, value in vars(trial).items() if name != "returns"}
