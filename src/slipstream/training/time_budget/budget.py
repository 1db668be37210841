"""Spends a time budget: whole attempts from the portfolio, then a longer run of the best.

No attempt is pruned, as the early return of a good configuration says little about its final one.
"""

from __future__ import annotations

import json
import math
import queue
import threading
import time
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from slipstream.config.completion import complete_run
from slipstream.config.memory import USABLE_FRACTION, estimate_mib
from slipstream.config.plan import Plan
from slipstream.config.portfolio import list_candidates, load_portfolio
from slipstream.config.resolver import resolve_again
from slipstream.config.run import Run, UserObjects
from slipstream.config.time_limits import MIN_TOLERANCE_SECONDS, TIME_TOLERANCE, estimate_speed
from slipstream.config.values import Json
from slipstream.envs import registry
from slipstream.errors import ConfigError, Interrupted, RunFailed, quote_shell_word
from slipstream.store import checkpoint
from slipstream.store.run_lock import hold_directory
from slipstream.training.assembly.features import list_features
from slipstream.training.callbacks import Callbacks
from slipstream.training.evaluation.estimate import Rate, fails_more_often
from slipstream.training.evaluation.finished_run import FinishedRun
from slipstream.training.evaluation.fresh_episodes import MAX_EPISODE_STEPS, VerdictLimits
from slipstream.training.evaluation.judge import pass_verdict
from slipstream.training.session.conclusion import TIME_FRACTION, add_verdict
from slipstream.training.session.precision import decide_precision
from slipstream.training.session.result import Result, from_summary
from slipstream.training.time_budget.delivery import LOGS, deliver, write_command
from slipstream.training.time_budget.ledger import Attempt, Ledger
from slipstream.training.time_budget.pilot import Pilot, fly_pilot, round_steps
from slipstream.training.trained.policy import exists_once
from slipstream.training.trials import on_cluster
from slipstream.training.trials.runner import TrialRunner
from slipstream.training.trials.trial import Trial
from slipstream.watch import terminal
from slipstream.watch.digits import format_figure

PORTFOLIO_FRACTION, MAX_ATTEMPT_FRACTION = 0.55, 0.25  # of the time
MIN_VERDICT_FRACTION, MAX_VERDICT_FRACTION, VERDICT_EPISODES = 0.03, 0.08, 1_000
VERDICT_START_SECONDS = 2.0  # for its workers to start and to stop
ASSUMED_MARGIN = 0.25  # of a score from too few episodes for an interval
VALIDATION_FRACTION = 0.08  # of an attempt's time
MAX_OVERRUN = 1.4  # times an attempt's time, where it is slower than its pilot run
MIN_ATTEMPT_STEPS = 50_000  # fewer do not rank the candidates
MAX_SLOW_STEPS = 200_000  # of a budget in which no step is spent on a pilot run
PILOT_FRACTION, MIN_PILOT_SECONDS = 0.02, 0.7
MIN_CLUSTER_PILOT_SECONDS = 4 * on_cluster.REPORT_SECONDS
LEDGER_SECONDS, PROGRESS_SECONDS = 1.0, 15.0


class TimeBudget:
    """The attempts of one directory, which always holds the best policy so far as an ordinary run."""

    def __init__(
        self, plan: Plan, objects: UserObjects, directory: Path, ledger: Ledger, show: str, callbacks: Callbacks
    ) -> None:
        self.plan, self.objects, self.directory, self.ledger = plan, objects, directory, ledger
        self.show, self.callbacks = show, callbacks
        self.begun = time.monotonic() - ledger.used
        self.view = terminal.make_view("plain" if show == "auto" else show, "", 0)
        self.judged = bool(plan.run.verdict) and not exists_once(plan.run, objects)
        self.end_of_training = self.begun + (1 - self.judged * self._estimate_verdict_fraction()) * ledger.seconds
        self.pilots: dict[object, Pilot] = {}
        self.progress: dict[int, str] = {}
        self.lock, self.next_progress = threading.Lock(), time.monotonic() + PROGRESS_SECONDS
        self.undelivered: list[str] = []  # files of the best attempt whose older versions another program holds open
        self.satisfied = False  # the target is reached, or a callback has asked to stop

    def _estimate_verdict_fraction(self) -> float:
        facts = self.plan.facts
        if facts is None or self.plan.run.has_slow_steps:
            return MAX_VERDICT_FRACTION if self.plan.run.has_slow_steps else MIN_VERDICT_FRACTION
        seconds = VERDICT_EPISODES * max(facts.length, facts.lockstep) * facts.step_seconds
        return min(MAX_VERDICT_FRACTION, max(MIN_VERDICT_FRACTION, seconds / self.ledger.seconds))

    def run(self) -> Result:
        """Use the time, and return the best attempt with its verdict.

        Raises:
            Interrupted: a signal has come; the directory has the best policy so far.
            RunFailed: the default configuration has failed.
        """
        self.view.say(
            f"run {self.directory}: {self.ledger.seconds - self.ledger.used:,.0f} s of the time budget are left"
        )
        self.runner = TrialRunner(
            max(self.ledger.slots, self.plan.machine.cores), self._warn, self._request_checkpoints
        )
        with hold_directory(self.directory):
            try:
                with self.runner:
                    self._make_attempts()
            except Interrupted as error:
                kept = f"; {self.directory} has the best policy so far" * bool(
                    checkpoint.list_checkpoints(self.directory)
                )
                raise Interrupted.by(
                    error, f"{kept}; `slipstream resume {quote_shell_word(self.directory)}` continues"
                ) from None
            finally:
                self._write_ledger()
                if self.objects.keeper is not None:  # no attempt may have begun
                    self.objects.keeper.close()
            return self._conclude()

    def _make_attempts(self) -> None:
        ledger = self.ledger
        self._write_ledger()
        if ledger.best:  # a kill may have interrupted its delivery
            self._deliver(self._locate(ledger.best))
        if list_features(self.plan.run):
            self.runner.map(lambda _: self._prepare_features(), [None])
        if not ledger.attempts:
            self.runner.map(lambda _: self._schedule_attempts(), [None], self._poll)
        self._train_pending(ledger.slots)
        if ledger.best and not (self.satisfied or ledger.attempts[-1].last or self._has_fixed_steps):
            best, left = ledger.attempts[ledger.best - 1], self.end_of_training - time.monotonic()
            if left > best.allotted:
                options = {name: value for name, value in best.options.items() if name != "total_steps"}
                number, name = len(ledger.attempts) + 1, f"{best.name}, for longer"
                ledger.attempts.append(Attempt(number, name, options, self.plan.machine.cores, left, last=True))
                self._train_pending(1)

    def _deliver(self, attempt: Path) -> None:
        before = self.undelivered
        self.undelivered = deliver(attempt, self.directory)
        if self.undelivered and self.undelivered != before:
            names = ", ".join(self.undelivered)
            self.view.warn(
                f"warning: another program has {names} open in {self.directory}; {attempt} has the newer one"
            )

    @property
    def _has_fixed_steps(self) -> bool:
        return "total_steps" in self.plan.request.stated

    def _locate(self, number: int) -> Path:
        return self.directory / "attempts" / str(number)

    def _prepare_features(self) -> None:
        for feature in list_features(self._resolve({}, self.plan.machine.cores).run):
            feature.prepare_attempts(self.objects, self.directory, self.runner.stopping.is_set)

    def _schedule_attempts(self) -> None:
        """Decide the attempts, their cores and their time."""
        plan, ledger, cores = self.plan, self.ledger, self.plan.machine.cores
        slow = plan.run.has_slow_steps and plan.facts is not None and plan.run.total_steps <= MAX_SLOW_STEPS
        candidates: dict[str, Json] = {}
        # A run across nodes says little about the speed and the start of an attempt on one node.
        pilot_cores = self._count_cores(self._count_slots(len(load_portfolio()))) if plan.run.cluster else cores
        if not (slow or exists_once(plan.run, self.objects)):
            pilot = self._measure_speed({}, pilot_cores, ledger.seconds / 4)
            ledger.speed, ledger.overhead = pilot.speed, pilot.overhead
            if self.judged and pilot.env is not None and not (pilot.env.two_players or pilot.env.turns):
                candidates = list_candidates(plan, pilot.env.head.kind)
        left, count = self.end_of_training - time.monotonic(), 0
        if len(candidates) > 1:
            slots = self._count_slots(len(candidates))
            # One worker on one core is faster than its share of a run on all of them.
            speed = ledger.speed * min(1, 1.2 * (cores // slots) / min(pilot_cores, plan.run.worker_count + 1))
            shortest = (plan.run.total_steps if self._has_fixed_steps else MIN_ATTEMPT_STEPS) / speed + ledger.overhead
            share = left * (1 if self._has_fixed_steps else PORTFOLIO_FRACTION)
            rounds = min(int(share / shortest), math.ceil(len(candidates) / slots))
            count = (
                min(len(candidates), rounds * slots)
                if self._has_fixed_steps or shortest < MAX_ATTEMPT_FRACTION * left
                else 0
            )
        if count < 2:
            ledger.attempts = [Attempt(1, "default", {}, cores, left, last=True)]
            return
        seconds = shortest if self._has_fixed_steps else min(share / rounds, MAX_ATTEMPT_FRACTION * left)
        each = self._count_cores(slots)
        longest = max(VALIDATION_FRACTION * seconds * speed / 4, 2 * plan.facts.length if plan.facts else 0)
        ledger.slots, ledger.max_steps = slots, int(min(MAX_EPISODE_STEPS, longest))
        chosen = enumerate(list(candidates.items())[:count], 1)
        ledger.attempts = [Attempt(number, name, dict(options), each, seconds) for number, (name, options) in chosen]
        self.view.say(plan.describe()[0])
        self.view.say(f"{count} attempts of about {seconds:.0f} s each, {slots} at a time")

    def _count_slots(self, candidates: int) -> int:
        """Count the attempts that can run at the same time without opening more simulators than one would."""
        plan = self.plan
        scarce = plan.run.waits or registry.takes_index(self.objects.env or plan.run.env)
        if scarce or plan.run.backend == "thread" or plan.run.device != "cpu" or (plan.facts and plan.facts.conflict):
            return 1
        chosen = "workers" in plan.request.stated or plan.request.base is not None
        slots = min(candidates, plan.machine.cores // (plan.run.worker_count if chosen else 1))
        if plan.facts is not None and not plan.run.cluster:
            each = estimate_mib(resolve_again(plan, cores=1).run, plan.facts)
            slots = int(min(slots, USABLE_FRACTION * plan.machine.free_mib / each))
        return max(1, slots)

    def _count_cores(self, slots: int) -> int:
        """Count the cores of each of several attempts; none spans nodes."""
        cores, cluster = self.plan.machine.cores, self.plan.run.cluster
        return min(cores // slots, on_cluster.measure_capacity(cluster, "cpu")[1] if cluster else cores)

    def _resolve(self, options: Json, cores: int) -> Plan:
        """Make the plan of an attempt. One that shares the cluster with others runs on a single node."""
        machine = self.plan.machine
        if cores < machine.cores:
            machine = replace(machine, free_mib=machine.free_mib / self.ledger.slots)
        plan = replace(self.plan, machine=machine)
        plan = resolve_again(plan, options | ({"cluster": ""} if self._uses_node(cores) else {}), cores)
        plan = decide_precision(plan, self.objects, None)
        return replace(plan, run=complete_run(replace(plan.run, time_budget=0.0)))

    def _uses_node(self, cores: int) -> bool:
        return bool(self.plan.run.cluster) and cores < self.plan.machine.cores

    def _measure_speed(self, options: Json, cores: int, seconds: float) -> Pilot:
        """Fly a pilot for an attempt of these seconds, unless one with the same costs has flown."""
        steps, facts = Run.total_steps, self.plan.facts
        if facts and facts.step_seconds and not self.plan.run.has_slow_steps:  # a larger batch would prolong the pilot
            steps = min(steps, max(MIN_ATTEMPT_STEPS // 2, int(seconds / facts.step_seconds / 2)))
        run = replace(self._resolve(options | {"total_steps": steps}, cores).run, total_steps=Run.total_steps)
        if (key := (run.algorithm, run.net.core, run.explore, cores)) not in self.pilots:
            shortest = MIN_CLUSTER_PILOT_SECONDS if self.plan.run.cluster else MIN_PILOT_SECONDS
            duration = max(shortest, PILOT_FRACTION * seconds)
            train = partial(self.runner.train, cluster=self._uses_node(cores))
            deadline, step_seconds = time.monotonic() + seconds / 2 + duration, facts.step_seconds if facts else 0.0
            self.pilots[key] = fly_pilot(train, run, self.objects, duration, deadline, step_seconds)
        return self.pilots[key]

    def _train_pending(self, slots: int) -> None:
        pending = queue.SimpleQueue[Attempt]()
        for attempt in (attempt for attempt in self.ledger.attempts if not attempt.done):
            pending.put(attempt)

        def run_queued_attempts(_: int) -> None:
            with suppress(queue.Empty):
                while not (self.satisfied or self.runner.stopping.is_set()):
                    self._make_attempt(pending.get_nowait())

        self.runner.map(run_queued_attempts, range(slots), self._poll)

    def _make_attempt(self, attempt: Attempt) -> None:
        """Train and validate an attempt, and deliver it if it is the best so far."""
        ledger, left = self.ledger, self.end_of_training - time.monotonic()
        if ledger.best and not attempt.last and left < attempt.allotted:
            attempt.done, attempt.failure = True, "no time was left"
            return
        single = len(ledger.attempts) == 1
        validation = 0.0 if single else max(0.5, VALIDATION_FRACTION * ledger.attempts[0].allotted)
        try:
            result = self._train(attempt, (left if attempt.last else attempt.allotted) - validation)
        except (ConfigError, RunFailed) as error:
            if attempt.number == 1:
                raise
            attempt.done, attempt.failure = True, str(error).splitlines()[0]
            self.view.say(f"attempt {attempt.number}, {attempt.name}, has failed: {attempt.failure}")
            return
        finally:
            self.progress.pop(attempt.number, None)
        attempt.steps, attempt.seconds = result.steps, attempt.seconds + result.seconds
        if not (single or self.runner.stopping.is_set()):
            self._validate(attempt, result, validation)
        if self.runner.stopping.is_set():
            return
        with self.lock:
            attempt.done = True
            self.satisfied |= result.solved_at is not None or "ended" in result.summary
            if is_best := self._beats_the_best(attempt):
                ledger.best = attempt.number
                self._deliver(result.directory)
            self._write_ledger()
            if not single:
                score = "no episode" if attempt.score is None else format_figure(attempt.score)
                if attempt.failed_episodes:
                    score += f" ({attempt.failed_episodes} of {attempt.episodes} episodes failed)"
                outcome = f"{score} in validation after {attempt.steps:,} steps{', the best so far' * is_best}"
                self.view.say(f"attempt {attempt.number}, {attempt.name}: {outcome}")

    def _train(self, attempt: Attempt, seconds: float) -> Result:
        """Size an attempt by its speed, and train it for these seconds."""
        place, end = self._locate(attempt.number), time.monotonic() + seconds
        if "total_steps" not in attempt.options:
            steps = self._count_steps(attempt, seconds, end)
            attempt.options = attempt.options | {
                "total_steps": steps + self.plan.run.first_step * (not self._has_fixed_steps)
            }
        plan = self._resolve(attempt.options, attempt.cores)

        def record_progress(steps: int, mean_return: float) -> str:
            if not attempt.last:
                known = "" if math.isnan(mean_return) else f", return {format_figure(mean_return)}"
                self.progress[attempt.number] = f"{steps / max(1, plan.run.total_steps):.0%}{known}"
            return ""

        def deliver_first(*_: object) -> None:
            with self.lock:
                if attempt.number == 1 and not self.ledger.best:
                    self._deliver(place)

        overrun = math.inf if self._has_fixed_steps else (MAX_OVERRUN - 1) * seconds
        trial = Trial(
            f"attempt {attempt.number}",
            plan.run,
            place,
            self.objects,
            record_progress,
            (self.callbacks, Callbacks(on_checkpoint=deliver_first)),
            min(self.end_of_training, end + overrun),
            self.show if attempt.last else "none",
            plan,
        )
        if (
            checkpoint.list_checkpoints(place)
            and (steps := checkpoint.load_newest(place).state["steps"]) >= plan.run.total_steps
        ):
            trial = replace(trial, run=replace(plan.run, total_steps=steps + 1))  # it was killed before its validation
        self._write_ledger()
        result = self.runner.train(trial, self._uses_node(attempt.cores))
        return self._use_time_left(trial, result) if attempt.last and not self._has_fixed_steps else result

    def _count_steps(self, attempt: Attempt, seconds: float, end: float) -> int:
        run, facts = self.plan.run, self.plan.facts
        if self._has_fixed_steps:
            return run.total_steps
        if not self.ledger.speed:  # by the cost of random play
            known = facts is not None and facts.step_seconds
            return (
                round_steps(seconds * estimate_speed(run, facts.step_seconds, attempt.cores))
                if facts and known
                else run.total_steps
            )
        pilot = self._measure_speed(attempt.options, attempt.cores, seconds)
        return round_steps(pilot.speed * max(seconds / 2, end - time.monotonic() - pilot.overhead))

    def _use_time_left(self, trial: Trial, result: Result) -> Result:
        """Continue the last attempt if it was much faster than measured before."""
        left = trial.deadline - time.monotonic()
        if left < max(5.0, 0.15 * self.ledger.seconds) or result.steps < trial.run.total_steps:
            return result
        run = replace(trial.run, total_steps=round_steps(result.steps + left * result.steps_per_second))
        more = self.runner.train(replace(trial, run=run))
        seconds = result.seconds + more.seconds
        steps = sum(part.seconds * part.steps_per_second for part in (result, more))
        summary = more.summary | {"seconds": seconds, "steps_per_second": steps / seconds}
        with suppress(OSError):  # the attempts report a full disk
            checkpoint.write_file(more.directory / "summary.json", json.dumps(summary, indent=1).encode())
        return from_summary(summary, self.objects)

    def _validate(self, attempt: Attempt, result: Result, seconds: float) -> None:
        limits = VerdictLimits(
            seconds + self.ledger.overhead / 2,
            validation=True,
            max_steps=self.ledger.max_steps,
            cores=1,
            should_stop=self.runner.stopping.is_set,
        )
        verdict = pass_verdict(FinishedRun(result.directory, self.objects, result.summary), limits)
        if verdict.failures is not None:
            attempt.failed_episodes = verdict.failures.count
            attempt.episodes = verdict.failures.total
        elif verdict.first_error:  # every episode has failed
            return
        attempt.score, attempt.margin = (
            verdict.mean,
            ASSUMED_MARGIN * abs(verdict.mean or 0) if verdict.margin is None else verdict.margin,
        )

    def _beats_the_best(self, attempt: Attempt) -> bool:
        """The longer run wins within a standard error, as the best of several scores is flattered by its selection."""
        if not self.ledger.best:
            return True
        best = self.ledger.attempts[self.ledger.best - 1]
        if attempt.score is None or best.score is None:
            return attempt.score is not None
        if attempt.episodes and best.episodes:  # the scores are of the episodes that have not failed
            own, other = (Rate.from_count(each.failed_episodes, each.episodes) for each in (attempt, best))
            if fails_more_often(own, other) or fails_more_often(other, own):
                return own.fraction < other.fraction
        if attempt.last:
            return attempt.score >= best.score - math.hypot(attempt.margin, best.margin) / 2
        return (attempt.score, best.number) > (best.score, attempt.number)

    def _conclude(self) -> Result:
        """Judge the winner on other episodes than those that have chosen it."""
        ledger, best = self.ledger, self.ledger.attempts[self.ledger.best - 1]
        command = write_command(self.plan, best.options, self._locate(best.number), self.objects)
        summary = json.loads((self._locate(best.number) / "summary.json").read_bytes())
        if self.undelivered:
            self._deliver(self._locate(best.number))
        home = self.directory if set(self.undelivered) <= set(LOGS) else self._locate(best.number)
        summary |= {"run": str(home), "best_attempt": best.number, "command": command}
        summary["attempts"] = [vars(attempt) for attempt in ledger.attempts if attempt.done]
        self.view.say(f"\nattempt {best.number}, {best.name}, is delivered. This trains it again:\n  {command}")
        seconds = self._allot_verdict_seconds()
        random_returns = self.plan.facts.returns if self.plan.facts else ()
        result = add_verdict(
            from_summary(summary, self.objects),
            VerdictLimits(seconds, parallel_runs=ledger.slots, reserved=True),
            self.show,
            random_returns,
        )
        ledger.finished = home == self.directory  # else `resume` delivers it
        self._write_ledger()
        return result

    def _allot_verdict_seconds(self) -> float:
        """Training that has ended late takes its delay from the budget's tolerance, and not from the verdict."""
        budget = self.ledger.seconds
        end = self.begun + budget
        left = end - time.monotonic()
        tolerance = max(MIN_TOLERANCE_SECONDS, TIME_TOLERANCE * budget) - VERDICT_START_SECONDS
        reserved = min(end - self.end_of_training, left + tolerance)
        return min(TIME_FRACTION * budget, max(left + 1.0, reserved))

    def _poll(self) -> None:
        now = time.monotonic()
        if now - self.begun > self.ledger.used + LEDGER_SECONDS:
            self._write_ledger()
        if now > self.next_progress and (running := sorted(self.progress.copy().items())):
            self.next_progress = now + max(PROGRESS_SECONDS, self.ledger.seconds / 100)
            states = "; ".join(f"attempt {number} is at {state}" for number, state in running)
            self.view.say(f"  {terminal.format_duration(now - self.begun)}  {states}")

    def _write_ledger(self) -> None:
        self.ledger.used = time.monotonic() - self.begun
        with suppress(OSError):  # the attempts report a full disk
            self.ledger.write(self.directory)

    def _warn(self, trial: str, text: str) -> None:
        if text.startswith("warning"):  # alarms are to be expected of candidates that do not suit
            self.view.warn(text)

    def _request_checkpoints(self) -> None:
        for attempt in self.ledger.attempts:
            with suppress(OSError):
                checkpoint.ask(self._locate(attempt.number))
