"""Chooses the players of a verdict, and lets them play by the protocol.

All players first play a few scenarios. Then the delivered policy and the user's own players go on alone, if more
scenarios are worth their time.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial

import numpy as np

from slipstream.assembly.architecture import is_value_based
from slipstream.config.files import run_from_dict
from slipstream.config.scenario_lists import Split, count_listed_episodes, select_split
from slipstream.config.step_cost import CostClass, classify_step_cost
from slipstream.errors import ConfigError, SlipstreamError
from slipstream.evaluation import players
from slipstream.evaluation.finished_run import FinishedRun
from slipstream.evaluation.last_test import read_scenarios
from slipstream.evaluation.layout import (
    BASELINE_LENGTH_FACTOR,
    COMPARED,
    MANY_EPISODES,
    MIN_BASELINE_STEPS,
    PLOTTED,
    POLICY_EPISODES,
    get_step_limit,
    lay_out_test,
)
from slipstream.evaluation.protocol.control import Control, join_controls, mend_leak, run_control
from slipstream.evaluation.protocol.scenarios import Scenarios
from slipstream.evaluation.scheduler import PlayedEpisodes, Quota, Scheduler
from slipstream.store.checkpoint import SavedPolicy
from slipstream.system.processes import START_SECONDS
from slipstream.verdict.episode import PlayedEpisode
from slipstream.verdict.record import Role
from slipstream.verdict.statistics.claims import CHANGED, MIN_EQUAL_EPISODES, Checks

# A scheduler knows the run's own players by their roles.
DETERMINISTIC = Role.FINAL.value
SAMPLED = Role.SAMPLED.value
CLONE = Role.CLONE.value
PEAK = Role.PEAK.value
PROVEN = Role.PROOF.value
BASELINE_EPISODES = 32  # random play and constant actions are far from a useful policy
MIN_SAMPLED_EPISODES, MIN_BASELINE_EPISODES = 8, 24  # of a process, below which those players are left out
MOST_PLAYERS = 12  # with some reserve; the baselines must not keep the policy from the end of a list
MIN_SECONDS = 0.3  # less would not even start the workers
ASSURED_SECONDS = 1.0  # of the first rounds, which a slow start of the workers does not shorten
CONTROL_FRACTION = 0.5  # of the time, for the episode of a control experiment
RECHECK_FRACTION = 0.03  # of the time, in which lent copies repeat the control experiment
MIN_RECHECKED_STEPS = 8
LONG_EPISODE_FACTOR = 2  # times the longest known episode


@dataclass(frozen=True)
class VerdictLimits:
    """The resources that a verdict may use.

    Attributes:
        seconds: the limit of wall time.
        refusal: why no fresh episode is to be played at all.
        parallel_runs: like this one, whose environments were open at the same time.
        reserved: the time is set aside anyway, so the policy plays `MANY_EPISODES`.
        has_own_start: `init` is a policy that the same call has trained from random play.
        control: the control experiment before training, if there was one.
        seed: the user's, where the run is the winner of several.
        validated_episodes: the most that a validation has played.
        episodes: the user asks for a test of so many scenarios; 0: the time decides.
        overtime: the further seconds that a test may take if `seconds` have held too few episodes for any claim.
        split: the scenarios that are played.
        chosen: the run's own player that a validation has chosen; empty: the test chooses.
        horizon: the `evaluate_time_limit` that the user has given for this test.
        stress_seconds: the further time of a stress test.
    """

    seconds: float
    refusal: str = ""
    parallel_runs: int = 1
    reserved: bool = False
    should_stop: Callable[[], bool] = lambda: False
    has_own_start: bool = False
    control: Control | None = None
    seed: int | None = None
    validated_episodes: int = 0
    episodes: int = 0
    overtime: float = 0.0
    split: Split = "test"
    chosen: str = ""
    horizon: int | None = None
    stress_seconds: float = 0.0


def list_own_players(finished: FinishedRun) -> dict[str, players.StoredPolicy]:
    """List the players among which a run's policy is chosen."""
    saved = {DETERMINISTIC: finished.final_policy, CLONE: finished.clone, PEAK: finished.peak}
    own = {name: _make_player(finished, policy) for name, policy in saved.items() if policy is not None}
    # The samples of a value-based clone are epsilon-greedy, and those of a correction only explore.
    if (finished.clone is None or not is_value_based(finished.run)) and not finished.run.base:
        own[SAMPLED] = replace(own[DETERMINISTIC], deterministic=False)
    return own


def _make_player(finished: FinishedRun, saved: SavedPolicy) -> players.StoredPolicy:
    return players.StoredPolicy(finished.run, finished.objects, saved, deterministic=True)


def list_quotas(finished: FinishedRun, limits: VerdictLimits) -> dict[str, Quota]:
    """List the players of the first rounds, the most important first."""
    run = finished.run
    own = list_own_players(finished)
    if limits.chosen:
        own = {name: make for name, make in own.items() if name in (DETERMINISTIC, limits.chosen)}
    makers: dict[str, players.MakePlayer] = {name: make for name, make in own.items() if name != SAMPLED}
    makers |= {name: rule.make for name, rule in finished.rules.items()}
    if (proof := finished.earlier_proof) is not None:  # it may be of another trial, with another encoding
        stored = players.StoredPolicy(run_from_dict(proof.state["config"]), finished.objects, proof, True)
        makers[PROVEN] = partial(players.ForeignPolicyPlayer, stored)
    makers |= own
    if not limits.chosen:
        makers |= {name: _make_player(finished, saved) for name, saved in finished.kept_policies.items()}
    assert finished.env is not None
    listed = count_listed_episodes(run, finished.objects, limits.split)
    wanted = listed or limits.episodes or POLICY_EPISODES
    quotas = {name: Quota(make, wanted, COMPARED if finished.rules else PLOTTED) for name, make in makers.items()}
    episodes = _count_affordable_episodes(finished, limits)
    if episodes < MIN_SAMPLED_EPISODES and not limits.chosen:
        quotas = {name: quota for name, quota in quotas.items() if name not in (SAMPLED, *finished.kept_policies)}
    # Random actions may harm what is being fine-tuned, and scarce episodes say more of the policy and of the rules.
    is_free = not (limits.episodes and finished.rules) and limits.split == "test" and episodes >= MOST_PLAYERS * listed
    is_free = is_free and listed <= POLICY_EPISODES  # a part of a list decides nothing
    if (limits.has_own_start or not run.has_start) and episodes >= MIN_BASELINE_EPISODES and is_free:
        few = listed or min(wanted, BASELINE_EPISODES)
        quotas[players.RANDOM_PLAY] = Quota(players.Player, few)
        for name, action in players.list_constant_actions(finished.env).items():
            quotas[name] = Quota(partial(players.ConstantPlayer, action), few)
    return quotas


def _count_affordable_episodes(finished: FinishedRun, limits: VerdictLimits) -> float:
    """Count the episodes of all players that one process can play; negligible steps have no limit."""
    step_seconds = finished.summary.get("step_seconds", 0.0)
    if classify_step_cost(step_seconds) is CostClass.NEGLIGIBLE or not finished.state["lengths"]:
        return math.inf
    return float(limits.seconds / step_seconds / np.mean(finished.state["lengths"]))


def choose_scenarios(finished: FinishedRun, limits: VerdictLimits) -> Scenarios:
    """Return the scenarios of the user's seed."""
    if limits.seed is None:
        return read_scenarios(finished.directory, finished.run.seed)
    return Scenarios(limits.seed)


class FreshEpisodes:
    """The test of a finished run.

    Attributes:
        horizon: the steps after which an episode counts as whole.
        played: the episodes so far.
        of_training: those in the scenarios of training; `lacks_training_episodes`: the time allowed only some.
    """

    def __init__(self, finished: FinishedRun, limits: VerdictLimits) -> None:
        assert finished.env is not None
        self.finished = finished
        self.limits = limits
        self.quotas = list_quotas(finished, limits)
        self.step_seconds = max(1e-6, finished.summary.get("step_seconds", 0.0) * finished.env.agents)
        self.usual_length = float(np.mean(finished.state["lengths"] or 0))
        self.longest = max(finished.state["lengths"], default=1)
        self.horizon = get_step_limit(finished.run)
        self.control = Control()
        self.played = PlayedEpisodes()
        self.of_training: dict[str, list[PlayedEpisode]] = {}
        self.lacks_training_episodes = False
        widest = lay_out_test(
            finished.run, finished.objects, finished.rules, finished.directory, limits.parallel_runs, limits.split
        )
        self.scheduler = replace(
            widest,
            scenarios=choose_scenarios(finished, limits),
            deadline=time.monotonic() + limits.seconds + START_SECONDS * (widest.run.backend == "process"),
            should_stop=limits.should_stop,
            least_seconds=min(limits.seconds, ASSURED_SECONDS),
        )

    @property
    def has_time(self) -> bool:
        """Whether the time allows one episode."""
        return self.limits.seconds >= max(MIN_SECONDS, self.usual_length * self.step_seconds)

    def play_first_rounds(self) -> None:
        """Make sure of the control experiment, and play every player's quota; raises as `stage`."""
        self.stage()
        known = {
            name: [each for each in episodes if not each.cut or each.length == self.quotas[name].max_steps]
            for name, episodes in self.control.episodes.items()
        }
        self.played = self.scheduler.play(self.quotas, known)

    def stage(self) -> None:
        """Make the scheduler and the quotas follow the control experiment.

        Raises:
            SlipstreamError: the environment or the policy has failed.
        """
        self.scheduler = replace(self.scheduler, copies=self._count_copies())
        self.control = control = self._complete_control()
        self.horizon = control.find_horizon(self.finished.run)
        self.longest = max(self.longest, 0 if control.has_no_end else control.episode_steps)
        self.scheduler = self._follow_control()
        self.quotas = {
            name: replace(quota, max_steps=self._limit_steps(name), closing_check=control.closing_checks.get(name))
            for name, quota in self.quotas.items()
        }

    def _count_copies(self) -> int:
        steps_of_player = self.limits.seconds / self.step_seconds / len(self.quotas) / 2
        wanted = steps_of_player / self.usual_length if self.usual_length else 4 / self.scheduler.processes
        return int(np.clip(wanted, 1, self.scheduler.copies))

    def _limit_steps(self, name: str) -> int:
        """A player that may never reach the end must leave the others their time. Its cut episodes prove nothing."""
        run = self.finished.run
        needs_whole = run.base or run.scenarios or run.constraints or run.evaluate_time_limit
        is_tested = name in self.finished.rules or (name in (DETERMINISTIC, PROVEN, self.limits.chosen) and needs_whole)
        if is_tested and (self.limits.episodes or not self.control.has_no_end):
            return self.horizon
        affordable = self.limits.seconds / self.step_seconds / len(self.quotas) / 2 / self.scheduler.copies
        if self.limits.episodes:  # there is no limit of time
            affordable = max(MIN_BASELINE_STEPS, BASELINE_LENGTH_FACTOR * self.longest)
        return int(min(self.horizon, max(LONG_EPISODE_FACTOR * self.longest, affordable)))

    def _complete_control(self) -> Control:
        """Take the control experiment from before training if it still holds, or let a rule or the policy play it."""
        control = self.limits.control
        if control is not None and not control.holds_for(self.scheduler.run):
            control = None
        first_rule = next(iter(self.finished.rules), None)
        if control is None and first_rule is not None:
            try:
                control = self._run_control(first_rule)
            except ConfigError:  # the first rounds report it
                control = None
        if control is None:
            return self._run_control(DETERMINISTIC)
        if control.may_be_blind:
            return join_controls(control, self._run_control(DETERMINISTIC))
        return control

    def _run_control(self, name: str) -> Control:
        rules = self.finished.rules
        seconds = CONTROL_FRACTION * self.limits.seconds
        if name in rules:
            is_controller = rules[name].controller is not None
            return run_control(self.scheduler, name, self.quotas[name], rules.controllers, seconds, is_controller)
        quota = replace(self.quotas[name], max_steps=self._limit_steps(name))
        return run_control(self.scheduler, name, quota, rules.controllers, seconds)

    def _follow_control(self) -> Scheduler:
        control = self.control
        scheduler = replace(self.scheduler.follow(control.staging), max_steps=self.horizon)
        if control.reference is not None and scheduler.run.keep_open:
            steps = RECHECK_FRACTION * self.limits.seconds / self.step_seconds / scheduler.copies
            scheduler = replace(scheduler, reference=control.reference.shorten(max(MIN_RECHECKED_STEPS, int(steps))))
        position = 0
        if control.staging.can_skip and not self.finished.has_test_data:
            position = self.limits.validated_episodes or scheduler.scenarios.first_position
        return replace(scheduler, scenarios=replace(scheduler.scenarios, first_position=position))

    def play_further_rounds(self, names: Sequence[str], episodes: int) -> None:
        """Let these players go on to so many scenarios, and play those again that were cut; raises as the first."""
        scheduler = replace(self.scheduler, least_seconds=0.0)
        if scheduler.deadline - time.monotonic() < MIN_SECONDS or scheduler.should_stop():
            return
        before = {name: self.played.episodes[name] for name in names}
        is_compared = len(names) > 1
        quotas = {name: replace(self.quotas[name], episodes=episodes) for name in names}
        known = before
        if is_compared:
            quotas = {name: replace(quota, max_steps=0) for name, quota in quotas.items()}
            known = {name: [each for each in own if self._is_whole(each)] for name, own in before.items()}
        if all(len(own) >= episodes for own in known.values()):
            return
        more = scheduler.play(quotas, known)
        self.played.errors |= more.errors
        self.played.leaks |= more.leaks
        if min(len(more.episodes.get(name, ())) for name in names) >= min(
            MIN_EQUAL_EPISODES, *map(len, before.values())
        ):
            self.played.episodes |= more.episodes
            self.played.unfinished = more.unfinished

    def play_training_scenarios(self, names: Sequence[str]) -> None:
        """Show whether the catastrophes of training are scenarios that are hard for all these players."""
        finished = self.finished
        count = min(MANY_EPISODES, count_listed_episodes(finished.run, finished.objects, "train"))
        if not count or not finished.has_test_data:
            return
        training = replace(select_split(finished.run, "train"), backend=self.scheduler.run.backend)
        scheduler = replace(self.scheduler, run=training, reference=None)
        quotas = {name: Quota(self.quotas[name].make, count, max_steps=training.time_limit) for name in names}
        with suppress(SlipstreamError):  # the catastrophes then stay the policy's own
            played = scheduler.play(quotas)
            self.of_training = played.episodes
            fewest = min(len(played.episodes.get(name, ())) for name in names)
            self.lacks_training_episodes = fewest < count and not played.errors

    def mend_leak(self) -> VerdictLimits | None:
        """Return the limits of another test, if the episodes have changed a controller. Without time, object."""
        if not self.played.leaks:
            return None
        mended = mend_leak(self.control, next(iter(self.finished.rules.controllers)), self.scheduler.run)
        left = self.scheduler.deadline - time.monotonic()
        if left > ASSURED_SECONDS and not (mended.objection or self.limits.should_stop()):
            return replace(self.limits, seconds=left, control=mended)
        self.control = replace(self.control, objection=mended.objection or CHANGED)
        return None

    def _is_whole(self, episode: PlayedEpisode) -> bool:
        return not episode.cut or episode.length >= self.horizon

    def keep_common_scenarios(self, names: Sequence[str]) -> None:
        """Drop the episodes that one of these players has played beyond the others."""
        count = min(len(self.played.episodes[name]) for name in names)
        self.played.episodes = {name: own[:count] for name, own in self.played.episodes.items()}

    def list_checks(self, names: Sequence[str]) -> Checks:
        """Say what is known of the play of these players."""
        lengths = [episode.length for name in names for episode in self.played.episodes.get(name, ())]
        unfinished = max(self.played.unfinished.get(name, 0) for name in names)
        is_unfinished = unfinished > LONG_EPISODE_FACTOR * max(lengths, default=0)
        return Checks(
            self.control.staging,
            self.horizon,
            self.control.objection,
            is_unfinished,
            self.finished.listed_episodes,
            is_declared=bool(self.finished.run.evaluate_time_limit),
        )
