"""Plays checkpoints and the user's own players on the validation episodes."""

from __future__ import annotations

import math
import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from statistics import fmean

from slipstream.assembly.builder import make_policy_kind
from slipstream.assembly.environment import find_spare_index
from slipstream.config.files import load_config
from slipstream.config.metrics import list_constraints, list_metrics, read_yardstick
from slipstream.config.scenarios.lists import select_split
from slipstream.config.step_cost import CostClass
from slipstream.config.values import Json
from slipstream.digits import format_figure
from slipstream.envs.wrappers.perturbed import includes_unchanged_plant, is_unchanged_seed
from slipstream.errors import SlipstreamError, format_one_line
from slipstream.evaluation.finished.finished_run import FinishedRun
from slipstream.evaluation.matches.games import is_competitive
from slipstream.evaluation.matches.strength import RANKING_PAIRS, play_leads
from slipstream.evaluation.validation import Validation, ValidationSet
from slipstream.training.race.scheduling.messages import BEST_CHECKPOINT, Returns, Validate, Validated
from slipstream.training.race.sharing import add_step_log
from slipstream.training.race.state import BudgetState
from slipstream.training.session.stop_signals import is_kill_near
from slipstream.verdict.episode import PlayedEpisode, list_returns
from slipstream.verdict.staging import Staging
from slipstream.verdict.statistics.feasibility import is_near_limit, measure_violation
from slipstream.verdict.statistics.metric_results import list_values
from slipstream.verdict.statistics.repeats import is_one_episode
from slipstream.verdict.tuning import TUNED_NAME
from slipstream.warning import show_on, warn

MAX_INTERRUPTED_SECONDS = 4.0  # of a validation after a stop signal
MIN_LATE_SECONDS = 1.5  # of one that the end of the budget overtakes


class Validator:
    """Carries out `Validate`, from any thread. It changes nothing in the ledger."""

    def __init__(self, state: BudgetState) -> None:
        self.state = state
        self.ledger = state.ledger
        self.has_told_of_cut = False
        self.staging: Staging | None = None
        self.of_controller: list[PlayedEpisode] = []
        self.staging_lock = threading.Lock()

    def validate(self, order: Validate, summary: Json) -> Validated:
        """Play the checkpoint that has this summary."""
        state = self.state
        begun = state.now
        is_best = order.trial == BEST_CHECKPOINT
        finished = FinishedRun(state.directory if is_best else state.locate(order.trial), state.objects, summary)
        name = "the best checkpoint" if is_best else str(self.ledger.trials[order.trial - 1])
        if is_competitive(finished.run, finished.env):
            return self._validate_by_matches(order, finished, name)
        episodes = self._play_policy(finished, name)
        is_partial = state.runner.stopping.is_set() and len(episodes) < self._get_episodes().episodes
        are_whole = bool(episodes) and not self._has_early_cuts(episodes)
        episode_seconds = fmean(episode.seconds for episode in episodes) if are_whole else 0.0
        of_controller = self._play_controller(finished, len(episodes))
        violation = measure_violation(read_yardstick(finished.run), episodes, of_controller)
        values = {metric.name: list_values(metric, episodes) for metric in list_metrics(finished.run)}
        ended = state.now
        has_repeated = state.cost_class > CostClass.NEGLIGIBLE and are_whole and is_one_episode(episodes)
        rules = self._play_rules(finished, has_repeated) if order.with_rules and not state.is_stopping else {}
        is_tuned = TUNED_NAME in finished.rules and not finished.run.residual.races_gains
        corrected = TUNED_NAME if is_tuned else next(iter(finished.rules), "")
        return Validated(
            order.trial,
            _list_outcomes(episodes),
            ended - begun,
            self.list_burdens(finished.directory),
            is_partial=is_partial,
            is_solved=summary.get("solved_at") is not None,
            is_one_episode=has_repeated,
            verdict_seconds=state.reserve_verdict_seconds(episode_seconds),
            rules={name: fmean(list_returns(own)) for name, own in rules.items()},
            rule_seconds=state.now - ended,
            violation=violation,
            metrics={name: fmean(own) for name, own in values.items() if own},
            base_returns=_list_outcomes(rules.get(corrected, []) if finished.run.base else []),
            is_base_feasible=_is_base_feasible(finished, rules),
            is_near_limit=not violation and is_near_limit(read_yardstick(finished.run), episodes, of_controller),
            is_worse_unchanged=includes_unchanged_plant(finished.run) and _is_worse_unchanged(episodes, of_controller),
        )

    def _validate_by_matches(self, order: Validate, finished: FinishedRun, name: str) -> Validated:
        """The leads over the fixed opponents take the place of the returns."""
        state = self.state
        begun = state.now
        planned = self._get_episodes()
        pairs = min(RANKING_PAIRS, math.ceil(planned.episodes / 2))
        leads: Returns = []
        try:
            leads += play_leads(finished, planned.seed, pairs, planned.seconds, self._make_stop_rule())
        except SlipstreamError as error:
            state.say(f"the validation of {name} has failed: {format_one_line(error)}")
        return Validated(
            order.trial,
            leads,
            state.now - begun,
            self.list_burdens(finished.directory),
            is_partial=state.runner.stopping.is_set() and len(leads) < pairs,
            verdict_seconds=state.reserve_verdict_seconds(),
        )

    def list_burdens(self, directory: Path) -> list[str]:
        """List what makes a run's policy harder to deploy than the default's."""
        return make_policy_kind(load_config(directory / "config.yaml")).list_burdens(self.state.plan.run.net)

    def _get_episodes(self) -> ValidationSet:
        assert self.ledger.validation is not None
        return self.ledger.validation

    def _open_validation(self, finished: FinishedRun) -> Validation:
        state = self.state
        objects = replace(add_step_log(state), spare_index=find_spare_index(finished.run, finished.directory))
        episodes = self._get_episodes()
        return Validation(finished.run, objects, episodes, self._make_stop_rule(), self.staging)

    def _find_staging(self, finished: FinishedRun) -> list[PlayedEpisode]:
        """Take the controller's staging if it is of the training data, or else let the first policy find one.

        Returns that policy's episodes; raises SlipstreamError if it fails.
        """
        with self.staging_lock:
            control = self.state.control
            run = select_split(finished.run, "validation")
            if self.staging is None and control is not None and control.holds_for(run):
                self.staging = control.staging
            if self.staging is not None:
                return []
            own = self._open_validation(finished).run_control(finished)
            if not own.holds_for(run):  # the time has ended, and the next validation tries again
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
            must_hurry = len(state.runner.signals) > 1 or is_kill_near()
            return must_hurry or state.now > min(end, running_at + MAX_INTERRUPTED_SECONDS)

        return should_stop

    def _play_policy(self, finished: FinishedRun, name: str) -> list[PlayedEpisode]:
        try:
            losses = self.state.count_lost_nodes()
            known = self._find_staging(finished)
            episodes = self._open_validation(finished).play_policy(finished, known)
            if self.state.count_lost_nodes() > losses and len(episodes) < self._get_episodes().episodes:
                episodes = self._open_validation(finished).play_policy(finished, known)
        except SlipstreamError as error:
            self.state.say(f"the validation of {name} has failed: {format_one_line(error)}")
            return []
        self._tell_of_cut(episodes)
        return episodes

    def _play_controller(self, finished: FinishedRun, episodes: int) -> list[PlayedEpisode]:
        """Return the controller's episodes, if its metrics are limits or its return on the unchanged plant is one."""
        run = finished.run
        is_needed = includes_unchanged_plant(run) or any(each.is_relative for each in list_constraints(run))
        if is_needed and finished.rules and len(self.of_controller) < episodes:
            with suppress(SlipstreamError):
                make = next(iter(finished.rules.values())).make
                self.of_controller = self._open_validation(finished).play(make, self.of_controller)
        return self.of_controller

    def _play_rules(self, finished: FinishedRun, has_repeated: bool) -> dict[str, list[PlayedEpisode]]:
        """Play the user's players. The verdict reports one that cannot play."""
        played = {}
        for index, (name, rule) in enumerate(finished.rules.items()):
            with suppress(SlipstreamError):
                episodes = self._recall_episodes(finished, name, has_repeated)
                episodes = episodes or self._open_validation(finished).play(
                    rule.make, [] if index else self.of_controller
                )
                self._tell_of_cut(episodes)
                if returns := list_returns(episodes):
                    played[name] = episodes
                    score = format_figure(fmean(returns))
                    self.state.tell_standing(f"{name}: {score} in {len(returns)} of the same episodes")
        return played

    def _recall_episodes(self, finished: FinishedRun, name: str, has_repeated: bool) -> list[PlayedEpisode]:
        """Return a player's episode of the control experiment, if the validation would only repeat it."""
        control = self.state.control
        if control is None or not control.holds_for(select_split(finished.run, "validation")):
            return []
        seems_deterministic = control.staging.seeds_begin_alike and self._get_episodes().episodes == 1
        if not (has_repeated or self.ledger.is_one_episode or seems_deterministic):
            return []
        return [episode for episode in control.episodes.get(name, []) if not episode.cut]

    def _has_early_cuts(self, episodes: list[PlayedEpisode]) -> bool:
        return any(each.cut and each.length != self.state.plan.run.evaluate_time_limit for each in episodes)

    def _tell_of_cut(self, episodes: list[PlayedEpisode]) -> None:
        if not self.has_told_of_cut and self._has_early_cuts(episodes):
            self.has_told_of_cut = True
            steps = self._get_episodes().max_steps
            warn(
                "learning",
                f"validation cuts episodes after {steps:,} steps, so later rewards do not rank the trials; "
                "a larger time_budget plays longer ones",
                show_on(self.state.view.warn),
            )


def _is_base_feasible(finished: FinishedRun, rules: dict[str, list[PlayedEpisode]]) -> bool:
    episodes = rules.get(next(iter(finished.rules)), []) if finished.run.base and finished.run.constraints else []
    return bool(episodes) and not measure_violation(read_yardstick(finished.run), episodes, episodes)


def _is_worse_unchanged(episodes: list[PlayedEpisode], of_controller: list[PlayedEpisode]) -> bool:
    totals = {each.seed: each.total for each in of_controller if not each.error}
    paired = [each for each in episodes if each.seed is not None and each.seed in totals]
    unchanged = [each for each in paired if is_unchanged_seed(each.seed or 0)]
    return bool(unchanged) and all(each.error or each.total < totals[each.seed] for each in unchanged)


def _list_outcomes(episodes: list[PlayedEpisode]) -> Returns:
    return [None if episode.error else float(episode.total) for episode in episodes]
