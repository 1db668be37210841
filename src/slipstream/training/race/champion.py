"""Validates the checkpoints of attempts, and keeps the best of them in the budget's directory."""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from statistics import fmean

from slipstream.assembly.environment import find_spare_index
from slipstream.config.files import load_config
from slipstream.config.portfolio import list_burdens
from slipstream.config.values import Json
from slipstream.errors import SlipstreamError, format_one_line
from slipstream.evaluation.episodes import PlayedEpisode, list_returns
from slipstream.evaluation.finished_run import FinishedRun
from slipstream.evaluation.validation import Validation, ValidationSet
from slipstream.training.race import standings
from slipstream.training.race.delivery import deliver
from slipstream.training.race.ledger import Attempt, Champion, Returns
from slipstream.training.race.state import BudgetState
from slipstream.training.session.result import Result
from slipstream.training.trials.runner import ALL_STOP
from slipstream.watch.digits import format_figure

LONGER_TRAINING = 1.25  # times the champion's, from which a challenger is preferred
MAX_INTERRUPTED_SECONDS = 4.0  # of a validation after a stop signal
MIN_LATE_SECONDS = 1.5  # of one that the end of the budget overtakes


class Referee:
    """Keeps the champion.

    Attributes:
        undelivered: the champion's files whose older versions another program holds open.
    """

    def __init__(self, state: BudgetState) -> None:
        self.state = state
        self.ledger = state.ledger
        self.undelivered: list[str] = []
        self.provisional = 0  # the attempt whose checkpoints the directory holds before any validation
        self.has_played_rules = False
        self.has_told_of_cut = False

    def deliver_unvalidated(self, attempt: Attempt) -> None:
        """Deliver a checkpoint at once, if there is nothing to compare it with."""
        with self.state.lock:
            self.provisional = self.provisional or attempt.number
            if attempt.number == self.provisional and not (self.ledger.is_race and self.ledger.best):
                self._copy_files(attempt.number)

    def crown(self, attempt: Attempt, summary: Json, returns: Returns) -> None:
        """Make an attempt's newest checkpoint the champion. `resume` completes a delivery that a kill interrupts."""
        with self.state.lock:
            self.ledger.best = attempt.number
            self.ledger.champion = Champion(returns, attempt.core_seconds, self._sum_up(attempt, summary), False)
            self.state.save()
            self.complete_delivery()

    def complete_delivery(self) -> None:
        """Copy the champion's attempt, which has not gone on unless a file was held open."""
        ledger = self.ledger
        if not ledger.best or ledger.champion.is_delivered:
            return
        stored = json.loads((self.state.locate(ledger.best) / "summary.json").read_bytes())
        if stored["steps"] != ledger.champion.summary.get("steps"):
            ledger.champion.summary = self._sum_up(ledger.attempts[ledger.best - 1], stored)
        self._copy_files(ledger.best)
        ledger.champion.is_delivered = not self.undelivered
        self.state.save()

    def validate(self, attempt: Attempt, result: Result) -> None:
        """Score the checkpoint that a turn has ended with, and test it against the champion."""
        state = self.state
        begun = state.now
        is_interrupted = state.runner.stopping.is_set()
        finished = FinishedRun(result.directory, state.objects, result.summary)
        returns = self._play_policy(finished, str(attempt))
        is_interrupted |= state.runner.stopping.is_set()
        with state.lock:
            attempt.validation_seconds = state.now - begun
            self.ledger.busy_seconds += attempt.validation_seconds
            if not is_interrupted or len(returns) >= self._get_episodes().episodes:
                self._record_score(attempt, returns)
            champion = self.ledger.champion
            is_preferred = attempt.number == self.ledger.best or result.solved_at is not None
            is_preferred |= attempt.core_seconds > LONGER_TRAINING * champion.core_seconds
            burden = 0
            if self.ledger.best and result.solved_at is None:
                burden = standings.compare_burdens(
                    self._list_burdens(attempt.number), self._list_burdens(self.ledger.best)
                )
            is_best = not self.ledger.best or standings.beats_champion(returns, champion.returns, is_preferred, burden)
            if is_best:
                self.crown(attempt, result.summary, returns)
            state.say(_describe_validation(attempt, is_best))
            must_play_rules = not (self.has_played_rules or state.is_stopping)
            self.has_played_rules = True
        if must_play_rules:
            self._play_rules(finished)

    def validate_champion_again(self) -> None:
        """Play the champion on the episodes of a new heat."""
        self.has_played_rules = False
        if self.ledger.best and not self.undelivered:
            finished = FinishedRun(self.state.directory, self.state.objects, self.ledger.champion.summary)
            returns = self._play_policy(finished, "the champion")
            self.ledger.champion.returns = max(returns, self.ledger.champion.returns, key=len)

    def _list_burdens(self, number: int) -> list[str]:
        return list_burdens(load_config(self.state.locate(number) / "config.yaml"), self.state.plan.run)

    def _get_episodes(self) -> ValidationSet:
        assert self.ledger.validation is not None
        return self.ledger.validation

    def _open_validation(self, finished: FinishedRun) -> Validation:
        state = self.state
        objects = replace(state.objects, spare_index=find_spare_index(finished.run, finished.directory))
        return Validation(finished.run, objects, self._get_episodes(), self._make_stop_rule())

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
            episodes = self._open_validation(finished).play_policy(finished)
        except SlipstreamError as error:
            self.state.say(f"the validation of {name} has failed: {format_one_line(error)}")
            return []
        self._tell_of_cut(episodes)
        return [None if episode.error else episode.total for episode in episodes]

    def _play_rules(self, finished: FinishedRun) -> None:
        """Score the user's rules, for the display alone. The verdict reports one that cannot play."""
        for name, rule in finished.rules.items():
            begun = self.state.now
            with suppress(SlipstreamError):
                episodes = self._open_validation(finished).play(rule.make)
                if returns := list_returns(episodes):
                    with self.state.lock:
                        self.ledger.rules[name] = fmean(returns)
                    self.state.say(f"{name}: {format_figure(fmean(returns))} in {len(returns)} of the same episodes")
            self.ledger.busy_seconds += self.state.now - begun

    def _tell_of_cut(self, episodes: list[PlayedEpisode]) -> None:
        if not self.has_told_of_cut and any(episode.cut for episode in episodes):
            self.has_told_of_cut = True
            steps = self._get_episodes().max_steps
            self.state.view.warn(
                f"warning: validation cuts episodes after {steps:,} steps, so later rewards do not rank the attempts; "
                "a larger time_budget plays longer ones"
            )

    def _record_score(self, attempt: Attempt, returns: Returns) -> None:
        """Where the time has allowed fewer episodes, all scores are of so many from now on."""
        episodes = self._get_episodes()
        attempt.returns = returns
        if 0 < len(returns) < episodes.episodes:
            self.ledger.validation = episodes = replace(episodes, episodes=len(returns))
        for each in self.ledger.attempts:
            if each is attempt or len(each.returns) >= episodes.episodes:
                standings.score_attempt(each, episodes.episodes)
        if attempt.score is not None:
            attempt.history.append([round(self.state.now, 1), attempt.score])

    def _sum_up(self, attempt: Attempt, summary: Json) -> Json:
        """Return the summary of an attempt's last turn with the time and the speed of all its turns."""
        seconds = attempt.seconds or summary["seconds"]
        steps = summary["steps"] - self.state.plan.run.first_step
        whole = summary | {"seconds": seconds, "steps_per_second": steps / seconds}
        if whole.get("ended") == ALL_STOP:
            del whole["ended"]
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


def _describe_validation(attempt: Attempt, is_best: bool) -> str:
    score = "no episode" if attempt.score is None else format_figure(attempt.score)
    if attempt.failed_episodes:
        score += f" ({attempt.failed_episodes} of {attempt.episodes} episodes failed)"
    return f"{attempt}: {score} after {attempt.steps:,} steps{'; the champion' * is_best}"
