"""Validates the checkpoints of trials, and keeps the best of them in the budget's directory."""

from __future__ import annotations

import json
import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from statistics import fmean

from slipstream.assembly.builder import make_policy_kind
from slipstream.assembly.environment import find_spare_index
from slipstream.config.files import load_config
from slipstream.config.step_cost import CostClass
from slipstream.config.values import Json
from slipstream.errors import SlipstreamError, format_one_line
from slipstream.evaluation.episodes import PlayedEpisode, list_returns
from slipstream.evaluation.finished_run import FinishedRun
from slipstream.evaluation.protocol.staging import Staging
from slipstream.evaluation.repeats import is_one_episode
from slipstream.evaluation.validation import Validation, ValidationSet
from slipstream.training.race import standings
from slipstream.training.race.delivery import deliver
from slipstream.training.race.ledger import BestCheckpoint, Returns, TrialRecord
from slipstream.training.race.sharing import add_step_log
from slipstream.training.race.state import BudgetState
from slipstream.training.session.result import Result, get_stop_cause
from slipstream.watch.digits import format_figure

LONGER_TRAINING = 1.25  # times the best checkpoint's, from which a challenger is preferred
MAX_INTERRUPTED_SECONDS = 4.0  # of a validation after a stop signal
MIN_LATE_SECONDS = 1.5  # of one that the end of the budget overtakes


class Referee:
    """Keeps the best checkpoint.

    Attributes:
        undelivered: the best checkpoint's files whose older versions another program holds open.
    """

    def __init__(self, state: BudgetState) -> None:
        self.state = state
        self.ledger = state.ledger
        self.undelivered: list[str] = []
        self.provisional = 0  # the trial whose checkpoints the directory holds before any validation
        self.has_played_rules = False
        self.has_told_of_cut = False
        self.is_one_episode = False  # whatever its seed
        self.episode_seconds: dict[Path, float] = {}  # of the whole episodes in each trial's last validation
        self.staging: Staging | None = None
        self.staging_lock = threading.Lock()

    def deliver_unvalidated(self, trial: TrialRecord) -> None:
        """Deliver a checkpoint at once, if there is nothing to compare it with."""
        with self.state.lock:
            self.provisional = self.provisional or trial.number
            if trial.number == self.provisional and not (self.ledger.is_race and self.ledger.best):
                self._copy_files(trial.number)

    def crown(self, trial: TrialRecord, summary: Json, returns: Returns) -> None:
        """Make a trial's newest checkpoint the best one. `resume` completes a delivery that a kill interrupts."""
        with self.state.lock:
            self.ledger.best = trial.number
            self.ledger.best_checkpoint = BestCheckpoint(
                returns, trial.core_seconds, self._sum_up(trial, summary), False
            )
            self.state.save()
            self.complete_delivery()

    def complete_delivery(self) -> None:
        """Copy the best checkpoint's trial, which has not gone on unless a file was held open."""
        ledger = self.ledger
        if not ledger.best or ledger.best_checkpoint.is_delivered:
            return
        stored = json.loads((self.state.locate(ledger.best) / "summary.json").read_bytes())
        if stored["steps"] != ledger.best_checkpoint.summary.get("steps"):
            ledger.best_checkpoint.summary = self._sum_up(ledger.trials[ledger.best - 1], stored)
        self._copy_files(ledger.best)
        ledger.best_checkpoint.is_delivered = not self.undelivered
        self.state.save()

    def validate(self, trial: TrialRecord, result: Result) -> None:
        """Score the checkpoint that a time slice has ended with, and test it against the best checkpoint."""
        state = self.state
        begun = state.now
        is_interrupted = state.runner.stopping.is_set()
        finished = FinishedRun(result.directory, state.objects, result.summary)
        returns = self._play_policy(finished, str(trial))
        is_interrupted |= state.runner.stopping.is_set()
        with state.lock:
            trial.validation_seconds = state.now - begun
            self.ledger.busy_seconds += trial.validation_seconds
            self.ledger.add_work("validation", trial.validation_seconds)
            # A validation without an episode says nothing about the trial, which keeps its rank.
            if len(returns) >= (self._get_episodes().episodes if is_interrupted else 1):
                self._record_score(trial, returns)
            best_checkpoint = self.ledger.best_checkpoint
            is_preferred = trial.number == self.ledger.best or result.solved_at is not None
            is_preferred |= trial.core_seconds > LONGER_TRAINING * best_checkpoint.core_seconds
            burden = 0
            if self.ledger.best and result.solved_at is None:
                burden = standings.compare_burdens(
                    self._list_burdens(trial.number), self._list_burdens(self.ledger.best)
                )
            is_best = not self.ledger.best or standings.beats_best_checkpoint(
                returns, best_checkpoint.returns, is_preferred, burden
            )
            if not is_best and is_preferred and burden <= 0 and not self.is_one_episode:
                is_best = standings.is_undecided(returns, best_checkpoint.returns)
            if is_best:
                self.crown(trial, result.summary, returns)
                state.policy_seconds = self.episode_seconds.get(finished.directory, 0.0)
            state.tell_standing(_describe_validation(trial, bool(returns), is_best))
            must_play_rules = not (self.has_played_rules or state.is_stopping)
            self.has_played_rules = True
        if must_play_rules:
            self._play_rules(finished)

    def validate_best_checkpoint_again(self) -> None:
        """Play the best checkpoint on the episodes of a new bracket."""
        self.has_played_rules = False
        if self.ledger.best and not self.undelivered:
            finished = FinishedRun(self.state.directory, self.state.objects, self.ledger.best_checkpoint.summary)
            returns = self._play_policy(finished, "the best checkpoint")
            self.ledger.best_checkpoint.returns = max(returns, self.ledger.best_checkpoint.returns, key=len)

    def _list_burdens(self, number: int) -> list[str]:
        kind = make_policy_kind(load_config(self.state.locate(number) / "config.yaml"))
        return kind.list_burdens(self.state.plan.run.net)

    def _get_episodes(self) -> ValidationSet:
        assert self.ledger.validation is not None
        return self.ledger.validation

    def _open_validation(self, finished: FinishedRun) -> Validation:
        state = self.state
        objects = replace(add_step_log(state), spare_index=find_spare_index(finished.run, finished.directory))
        episodes = self._get_episodes()
        self.ledger.validated_episodes = max(self.ledger.validated_episodes, episodes.episodes)
        return Validation(finished.run, objects, episodes, self._make_stop_rule(), self.staging)

    def _find_staging(self, finished: FinishedRun) -> list[PlayedEpisode]:
        """Take the controller's staging if it is of the training data, or else let the first policy find one.

        Returns that policy's episodes; raises SlipstreamError if it fails.
        """
        with self.staging_lock:
            control = self.state.control
            if self.staging is None and control is not None and control.holds_for(finished.run):
                self.staging = control.staging
            if self.staging is not None:
                return []
            own = self._open_validation(finished).run_control(finished)
            if not own.holds_for(finished.run):  # the time has ended, and the next validation tries again
                return []
            self.staging = own.staging
            if own.staging.remedy:
                self.state.say(own.staging.remedy)
            if control is not None and control.staging.has_new_processes:
                self.staging = replace(own.staging, has_new_processes=True)
                return []
            return own.episodes.get(own.player, [])

    def _make_stop_rule(self) -> Callable[[], bool]:
        """A stop signal leaves a validation some seconds, and a second one none. It also ends with the budget."""
        state = self.state
        running_at = state.now
        end = max(self.ledger.seconds, state.now + MIN_LATE_SECONDS)

        def should_stop() -> bool:
            nonlocal running_at
            if not state.runner.stopping.is_set():
                running_at = state.now
            return len(state.runner.signals) > 1 or state.now > min(end, running_at + MAX_INTERRUPTED_SECONDS)

        return should_stop

    def _play_policy(self, finished: FinishedRun, name: str) -> Returns:
        try:
            known = self._find_staging(finished)
            episodes = self._open_validation(finished).play_policy(finished, known)
        except SlipstreamError as error:
            self.state.say(f"the validation of {name} has failed: {format_one_line(error)}")
            return []
        self._tell_of_cut(episodes)
        if episodes and not any(episode.cut for episode in episodes):
            self.episode_seconds[finished.directory] = fmean(episode.seconds for episode in episodes)
        if len(episodes) > 1 and is_one_episode(episodes) and self.state.cost_class > CostClass.NEGLIGIBLE:
            self.is_one_episode = True
            self.ledger.validation = replace(self._get_episodes(), episodes=1)
        return [None if episode.error else episode.total for episode in episodes]

    def _play_rules(self, finished: FinishedRun) -> None:
        """Score the user's rules, for the display alone. The verdict reports one that cannot play."""
        for name, rule in finished.rules.items():
            begun = self.state.now
            with suppress(SlipstreamError):
                episodes = self._open_validation(finished).play(rule.make)
                self._tell_of_cut(episodes)
                if returns := list_returns(episodes):
                    with self.state.lock:
                        self.ledger.rules[name] = fmean(returns)
                    self.state.tell_standing(
                        f"{name}: {format_figure(fmean(returns))} in {len(returns)} of the same episodes"
                    )
            with self.state.lock:
                self.ledger.busy_seconds += self.state.now - begun
                self.ledger.add_work("validation", self.state.now - begun)

    def _tell_of_cut(self, episodes: list[PlayedEpisode]) -> None:
        if not self.has_told_of_cut and any(episode.cut for episode in episodes):
            self.has_told_of_cut = True
            steps = self._get_episodes().max_steps
            self.state.view.warn(
                f"warning: validation cuts episodes after {steps:,} steps, so later rewards do not rank the trials; "
                "a larger time_budget plays longer ones"
            )

    def _record_score(self, trial: TrialRecord, returns: Returns) -> None:
        """Where the time has allowed fewer episodes, all scores are of so many from now on."""
        episodes = self._get_episodes()
        trial.returns = returns
        if 0 < len(returns) < episodes.episodes:
            self.ledger.validation = episodes = replace(episodes, episodes=len(returns))
        for each in self.ledger.trials:
            if each is trial or len(each.returns) >= episodes.episodes:
                standings.score_trial(each, episodes.episodes)
        if trial.score is not None:
            trial.history.append([round(self.state.now, 1), trial.score])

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
            state.view.warn(
                f"warning: another program has {names} open in {state.directory}; {place} has the newer one"
            )


def _describe_validation(trial: TrialRecord, has_played: bool, is_best: bool) -> str:
    score = "no episode"
    if has_played and trial.score is not None:
        score = f"validation return {format_figure(trial.score)}"
    if has_played and trial.failed_episodes:
        score += f" ({trial.failed_episodes} of {trial.episodes} episodes failed)"
    line = f"{trial}: {score} after {trial.steps:,} steps"
    return f"{line}; the best so far" if is_best else line
