"""Chooses the players of a verdict, and lets them play by the protocol.

All players first play a few scenarios. Then the delivered policy and the user's own players go on alone, if more
scenarios are worth it. The episodes are counted again whenever a cost has been measured.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from statistics import fmean

import numpy as np

from slipstream.assembly.networks.architecture import is_value_based
from slipstream.config.files import run_from_dict
from slipstream.config.run import Run
from slipstream.config.scenarios.lists import Split, count_listed_episodes
from slipstream.config.step_cost import CostClass
from slipstream.errors import ConfigError, RunFailed
from slipstream.evaluation.driver import Driver, limit_baseline_steps, list_baselines
from slipstream.evaluation.finished.costs import (
    Episode,
    classify_steps,
    describe_test,
    estimate_start_seconds,
    is_trial,
)
from slipstream.evaluation.finished.finished_run import FinishedRun
from slipstream.evaluation.finished.last_test import read_scenarios
from slipstream.evaluation.finished.layout import (
    COMPARED,
    MIN_BASELINE_STEPS,
    PLOTTED,
    get_step_limit,
    lay_out_test,
)
from slipstream.evaluation.finished.on_device import act_on_device
from slipstream.evaluation.play.progress import Progress
from slipstream.evaluation.play.scheduler import PlayedEpisodes, Quota, Scheduler
from slipstream.evaluation.play.shared_draws import (
    ROUNDS,
    count_round_episodes,
    count_round_width,
    makes_claim,
    needs_several_rounds,
)
from slipstream.evaluation.players import plain
from slipstream.evaluation.protocol.control import Control, run_control
from slipstream.evaluation.protocol.scenarios import Scenarios
from slipstream.evaluation.stress.data_walk import examine_data_walk
from slipstream.planning.allotment import (
    POLICY_EPISODES,
    TestCounts,
    allot_control_seconds,
    count_asked_test,
    count_test,
)
from slipstream.planning.costs import Costs, Phase, TestCosts, classify_action_cost, classify_player_steps
from slipstream.planning.timeline import Timeline
from slipstream.store.checkpoint import SavedPolicy
from slipstream.system.clock import read_clock
from slipstream.system.processes import START_SECONDS
from slipstream.verdict.episode import PlayedEpisode
from slipstream.verdict.perturbations import draws_arguments
from slipstream.verdict.record import Role
from slipstream.verdict.statistics.claims import MIN_EQUAL_EPISODES, MIN_ROUNDS, NO_CONTROL, Checks

# A scheduler knows the run's own players by their roles.
DETERMINISTIC = Role.FINAL.value
SAMPLED = Role.SAMPLED.value
CLONE = Role.CLONE.value
PEAK = Role.PEAK.value
PROVEN = Role.PROOF.value
ASSURED_SECONDS = 1.0  # of the first rounds, which a slow start of the workers does not shorten
MIN_RECHECKED_STEPS = 8
LONG_EPISODE_FACTOR = 2  # times the longest known episode
UNPLANNED_FACTOR = 2  # times a test's steps, after which a player with long episodes begins no further round


@dataclass(frozen=True)
class VerdictLimits:
    """The resources that a verdict may use.

    Attributes:
        timeline: that of the call, with its limit of time if it has one.
        steps: that the call has trained.
        refusal: why no fresh episode is to be played at all.
        parallel_runs: like this one, whose environments were open at the same time.
        has_own_start: `init` is a policy that the same call has trained from random play.
        control: the control experiment before training, if there was one.
        seed: the user's, where the run is the winner of several.
        validated_episodes: the most that a validation has played.
        episodes: the user asks for a test of so many scenarios; 0: they are allotted.
        split: the scenarios that are played.
        chosen: the run's own player that a validation has chosen; empty: the test chooses.
        horizon: the `evaluate_time_limit` that the user has given for this test.
        stresses: of the stress test that may follow.
    """

    timeline: Timeline = field(default_factory=Timeline)
    steps: int = 0
    refusal: str = ""
    parallel_runs: int = 1
    should_stop: Callable[[], bool] = lambda: False
    has_own_start: bool = False
    control: Control | None = None
    seed: int | None = None
    validated_episodes: int = 0
    episodes: int = 0
    split: Split = "test"
    chosen: str = ""
    horizon: int | None = None
    stresses: int = 0
    progress: Progress = field(default_factory=Progress)


def list_own_players(finished: FinishedRun) -> dict[str, plain.StoredPolicy]:
    """List the players among which a run's policy is chosen."""
    saved = {DETERMINISTIC: finished.final_policy, CLONE: finished.clone, PEAK: finished.peak}
    own = {name: _make_player(finished, policy) for name, policy in saved.items() if policy is not None}
    # The samples of a value-based clone are epsilon-greedy, and those of a correction only explore.
    if (finished.clone is None or not is_value_based(finished.run)) and not finished.run.base:
        own[SAMPLED] = replace(own[DETERMINISTIC], deterministic=False)
    return own


def _make_player(finished: FinishedRun, saved: SavedPolicy) -> plain.StoredPolicy:
    return plain.StoredPolicy(finished.run, finished.objects, saved, deterministic=True)


def list_players(finished: FinishedRun, limits: VerdictLimits) -> dict[str, plain.MakePlayer]:
    """List the players of the first rounds, the most important first."""
    own = list_own_players(finished)
    if limits.chosen:
        own = {name: make for name, make in own.items() if name in (DETERMINISTIC, limits.chosen)}
    makers: dict[str, plain.MakePlayer] = {name: make for name, make in own.items() if name != SAMPLED}
    makers |= {name: rule.make for name, rule in finished.rules.items()}
    if (proof := finished.earlier_proof) is not None:  # it may be of another trial, with another encoding
        stored = plain.StoredPolicy(run_from_dict(proof.state["config"]), finished.objects, proof, True)
        makers[PROVEN] = partial(plain.ForeignPolicyPlayer, stored)
    makers |= own
    if not limits.chosen:
        makers |= {name: _make_player(finished, saved) for name, saved in finished.kept_policies.items()}
    return makers


def choose_baselines(finished: FinishedRun, limits: VerdictLimits) -> dict[str, plain.MakePlayer]:
    """List random play and the constant actions. Those may harm what is being fine-tuned."""
    assert finished.env is not None
    is_wanted = limits.split == "test" and not (limits.episodes and finished.rules)
    if not is_wanted or (finished.run.has_start and not limits.has_own_start):
        return {}
    return {player.name: make for player, make in list_baselines(finished.env).items()}


def choose_scenarios(finished: FinishedRun, limits: VerdictLimits) -> Scenarios:
    """Return the scenarios of the user's seed."""
    if limits.seed is None:
        return read_scenarios(finished.directory, finished.run.seed)
    return Scenarios(limits.seed)


class FreshEpisodes(Driver):
    """The test of a finished run.

    Attributes:
        counts: the episodes that are allotted, by the costs so far.
        quotas: those of the first rounds.
        horizon: the steps after which an episode counts as whole.
        planned: the scenarios of the tested players' last rounds, if the deadline has stopped those; else 0.
    """

    def __init__(self, finished: FinishedRun, limits: VerdictLimits) -> None:
        super().__init__()
        assert finished.env is not None
        self.finished = finished
        self.limits = limits
        self.phase = Phase.TEST if limits.split == "test" else Phase.CHOICE
        self.makers = list_players(finished, limits)
        self.baselines = choose_baselines(finished, limits)
        self.further = [name for name in self.makers if name in (SAMPLED, *finished.kept_policies)]
        if limits.chosen:
            self.further = []
        self.step_seconds = max(1e-6, finished.summary.get("step_seconds", 0.0) * finished.env.agents)
        self.usual_length = round(fmean(finished.state["lengths"] or [0]))
        self.longest = max(finished.state["lengths"], default=1)
        self.horizon = get_step_limit(finished.run)
        self.planned = 0
        widest = lay_out_test(
            finished.run, finished.objects, finished.rules, finished.directory, limits.parallel_runs, limits.split
        )
        scenarios = choose_scenarios(finished, limits)
        self.scheduler = replace(
            widest, scenarios=scenarios, should_stop=limits.should_stop, is_test=True, width=self._count_width()
        )
        self.most_copies = widest.copies
        self.is_trial = not (limits.episodes or limits.timeline.is_budget) and is_trial(finished, limits.steps)
        self.cost_class = self._classify_steps()
        self.costs = self._describe_costs(self._get_earlier_control())
        seconds = limits.timeline.allot(self.phase, limits.steps, self.costs)[self.phase].seconds
        self.scheduler = replace(
            self.scheduler,
            deadline=read_clock() + seconds + START_SECONDS * (widest.run.backend == "process"),
            least_seconds=min(seconds, ASSURED_SECONDS),
        )
        self.counts = TestCounts()
        self._count_episodes(seconds)

    def _count_width(self) -> int:
        """Count the most episodes of a round, should the batch turn out to be one whose copies may share a draw."""
        finished = self.finished
        has_claim = makes_claim(finished.run, bool(finished.rules))
        width = count_round_width(self.limits.episodes or POLICY_EPISODES, has_claim)
        if not needs_several_rounds(finished.run, finished.objects):
            return width
        planned = count_round_episodes(finished.run, finished.objects, has_claim)
        return min(planned, width) if self.limits.episodes else planned

    def _classify_steps(self) -> CostClass:
        """A budget counts by measured times alone, and no step is measured for a trial of the set-up."""
        if self.limits.timeline.is_budget or self.is_trial:
            return classify_player_steps(self.finished.run, self.finished.facts)
        return classify_steps(self.finished, self.scheduler, self.makers[DETERMINISTIC])

    def _get_earlier_control(self) -> Control | None:
        control = self.limits.control
        return control if control is not None and control.holds_for(self.scheduler.run) else None

    def _describe_costs(self, control: Control | None) -> Costs:
        finished = self.finished
        limits = self.limits
        policy = Episode(self.usual_length, self.usual_length * self.step_seconds)
        test = describe_test(finished.run, finished.objects, control, policy, self.scheduler.processes, limits.split)
        tested = len(self.makers) - len(self.further)
        test = replace(
            test,
            player_seconds=(test.player_seconds + test.player_seconds[:1] * tested)[:tested],
            is_trial=self.is_trial,
            own_players=len(self.further),
            baselines=len(self.baselines) * self._count_baseline_rounds(),
            has_choice=self.phase is Phase.CHOICE,
            stresses=limits.stresses,
        )
        if self.phase is Phase.CHOICE:  # a part of its list may choose
            test = replace(test, least=1, decisive=1, is_fixed=False, most=min(test.most, POLICY_EPISODES))
        actions = control.action_seconds.values() if control is not None else ()
        cost_class = max([self.cost_class, *map(classify_action_cost, actions)])
        return Costs(cost_class, self.step_seconds, test=test)

    def _count_baseline_rounds(self) -> int:
        """A baseline may feel a draw that the copies share even if no other player does."""
        return MIN_ROUNDS if needs_several_rounds(self.finished.run, self.finished.objects) else 1

    def _count_episodes(self, seconds: float) -> None:
        """Count the episodes for so much time, and make the quotas of the first rounds."""
        limits = self.limits
        counts = count_test(seconds, limits.timeline.is_budget, limits.steps, self.costs)
        if counts.episodes:  # else a test that has begun keeps its count, though its episodes have proved longer
            self.counts = counts
        rounds = ROUNDS if needs_several_rounds(self.finished.run, self.finished.objects) else 1
        usual = max(POLICY_EPISODES, rounds * self.test_costs.batch)
        first = min(self.counts.episodes, self.finished.listed_episodes or usual)
        if limits.episodes:
            first = count_listed_episodes(self.finished.run, self.finished.objects, limits.split) or limits.episodes
            self.counts = count_asked_test(first, self.counts.steps, bool(self.finished.listed_episodes))
        episodes = dict.fromkeys(self.makers, first) | dict.fromkeys(self.further, self.counts.own_episodes)
        details = COMPARED if self.finished.rules else PLOTTED
        self.quotas = {name: Quota(make, episodes[name], details) for name, make in self.makers.items()}
        of_baseline = self.counts.baseline_episodes
        if of_baseline and rounds > 1:
            of_baseline = max(of_baseline, min(first, MIN_ROUNDS * self.scheduler.width))
        self.quotas |= {name: Quota(make, of_baseline) for name, make in self.baselines.items()}
        self.quotas = {name: quota for name, quota in self.quotas.items() if quota.episodes}
        self.scheduler = replace(self.scheduler, copies=self._count_copies(first))

    def _count_copies(self, episodes: int) -> int:
        """A copy without a scenario would only slow the others down."""
        if self.scheduler.run.measured.vector_size > 1:
            return self.scheduler.run.measured.vector_size
        return int(np.clip(math.ceil(episodes / self.scheduler.processes), 1, self.most_copies))

    @property
    def left(self) -> float:
        """The time until the deadline."""
        return self.scheduler.deadline - read_clock()

    def play_first_rounds(self) -> None:
        """Make sure of the control experiment, and play every player's quota; raises as `stage`."""
        self.stage()
        if self.has_no_end:
            return
        known = {
            name: [each for each in episodes if not each.cut or each.length == self.quotas[name].max_steps]
            for name, episodes in self.control.episodes.items()
        }
        self.played = self._play(self.scheduler, self.quotas, known)

    @property
    def has_no_end(self) -> bool:
        """Whether nothing suggests that an episode would end, and the user has asked nothing of the test."""
        has_ended = self.finished.state["lengths"] or self.horizon <= self.control.episode_steps
        is_asked = self.limits.episodes or self.test_costs.has_question
        return self.control.has_no_end and not (has_ended or is_asked)

    @property
    def test_costs(self) -> TestCosts:
        """The costs of its players."""
        assert self.costs.test is not None
        return self.costs.test

    def _play(
        self, scheduler: Scheduler, quotas: Mapping[str, Quota], known: Mapping[str, Sequence[PlayedEpisode]]
    ) -> PlayedEpisodes:
        length = self.test_costs.episode_steps
        steps = {name: length * (quota.episodes - len(known.get(name, ()))) for name, quota in quotas.items()}
        with act_on_device(self.finished, scheduler, quotas, steps) as served:
            played = scheduler.play(served, known, partial(self.limits.progress.note_episodes, self.phase.title))
        self.planned = max(quota.episodes for quota in quotas.values()) if played.is_stopped else 0
        return played

    def stage(self) -> None:
        """Make the scheduler and the quotas follow the control experiment.

        Raises:
            SlipstreamError: the environment or the policy has failed.
        """
        run = self.finished.run
        if draws_arguments(run.robust):
            self.follow_data_walk("robust")
        self.control = control = self.complete_control(self._find_first_control(), DETERMINISTIC)
        self.horizon = control.find_horizon(run)
        if control.has_no_end and run.time_limit and not (run.evaluate_time_limit or self.test_costs.has_question):
            self.horizon = run.time_limit
        self.longest = max(self.longest, 0 if control.has_no_end else control.episode_steps)
        self.costs = self._describe_costs(control)
        self._count_episodes(max(self.left, self.scheduler.least_seconds, self.test_costs.player_seconds[0]))
        self.most_copies = replace(self.scheduler, copies=self.most_copies).follow(control.staging).copies
        self.scheduler = self._follow_control()
        self.quotas = {name: self._limit_quota(name, quota) for name, quota in self.quotas.items()}

    def _limit_quota(self, name: str, quota: Quota) -> Quota:
        test = self.test_costs
        quota = replace(quota, max_steps=self._limit_steps(name), closing_check=self.control.closing_checks.get(name))
        if self.limits.episodes or self.limits.timeline.is_budget or test.is_fixed:
            return quota
        return replace(quota, steps=UNPLANNED_FACTOR * self.counts.steps, least=test.decisive)

    def _limit_steps(self, name: str) -> int:
        """A player that may never reach the end must leave the others their steps. Its cut episodes prove nothing."""
        run = self.finished.run
        is_limited = self.limits.timeline.is_limited
        is_policy = name in (DETERMINISTIC, PROVEN, self.limits.chosen)
        is_tested = name in self.finished.rules or (is_policy and self.test_costs.has_question)
        if (is_tested or is_policy) and run.evaluate_time_limit:
            return self.horizon
        # A deadline ends an episode that is unexpectedly long. Without one, an endless episode counts to the horizon.
        plays_to_horizon = not self.control.has_no_end if is_limited else self.control.has_no_end
        if is_tested and (plays_to_horizon or self.limits.episodes):
            return self.horizon
        if self.limits.episodes or (is_tested and not is_limited):
            return limit_baseline_steps(self.horizon, self.longest)
        affordable = self.counts.steps // (self.scheduler.processes * self.scheduler.copies)
        if not is_policy or self.finished.rules:
            affordable //= len(self.quotas)
        return min(self.horizon, max(LONG_EPISODE_FACTOR * self.longest, affordable))

    def follow_data_walk(self, option: str) -> None:
        """Keep drawn arguments from rewinding the data, unless training has examined that; raises as `stage`."""
        if self.scheduler.run.measured.walks_data is None:
            seconds = allot_control_seconds(max(self.left, self.scheduler.least_seconds))
            walks = examine_data_walk(self.scheduler, self.makers[DETERMINISTIC], option, seconds)
            if walks is None:
                raise RunFailed(NO_CONTROL)
            self.scheduler = replace(self.scheduler, run=self.scheduler.run.with_measured(walks_data=walks))

    def _find_first_control(self) -> Control | None:
        """Take the control experiment from before training if it still holds, or let the first rule play it."""
        control = self._get_earlier_control()
        if control is None and self.finished.rules:
            with suppress(ConfigError):  # the first rounds report it
                control = self._run_control(next(iter(self.finished.rules)))
        return control

    def _run_control(self, name: str) -> Control:
        rules = self.finished.rules
        seconds = allot_control_seconds(max(self.left, self.scheduler.least_seconds))
        self.limits.progress.note_control(name if name in rules else "the policy")
        if name in rules:
            is_controller = rules[name].controller is not None
            return run_control(self.scheduler, name, self.quotas[name], rules.controllers, seconds, is_controller)
        steps = max(LONG_EPISODE_FACTOR * self.longest, self.counts.control_steps)
        if self.finished.run.time_limit and self.cost_class < CostClass.EXPENSIVE:
            steps = max(steps, MIN_BASELINE_STEPS)  # the cut episodes of training do not show how long a whole one is
        if self.test_costs.has_question or self.finished.run.evaluate_time_limit or self.limits.episodes:
            steps = max(steps, self._limit_steps(name))
        quota = replace(self.quotas[name], max_steps=steps)
        return run_control(self.scheduler, name, quota, rules.controllers, seconds)

    def _follow_control(self) -> Scheduler:
        control = self.control
        scheduler = replace(self.scheduler.follow(control.staging), max_steps=self.horizon)
        if control.reference is not None and scheduler.run.keep_open:
            steps = self.counts.rechecked_steps // (scheduler.processes * scheduler.copies)
            scheduler = replace(scheduler, reference=control.reference.shorten(max(MIN_RECHECKED_STEPS, steps)))
        position = 0
        if control.staging.can_skip and not self.finished.has_test_data:
            position = self.limits.validated_episodes or scheduler.scenarios.first_position
        return replace(scheduler, scenarios=replace(scheduler.scenarios, first_position=position))

    def measure_costs(self, names: Sequence[str]) -> Costs:
        """Return the costs of these players' further scenarios, from the episodes that they have played."""
        played = [self.played.episodes[name] for name in names]
        test = replace(
            self.test_costs,
            episode_steps=max(1, round(fmean(fmean(each.length for each in own) for own in played))),
            player_seconds=tuple(max(1e-9, fmean(each.seconds for each in own)) for own in played),
            saved_seconds=0.0,
            start_seconds=estimate_start_seconds(self.finished.run, self.control),
            played=0 if self.control.staging.renewal == "player" else min(map(len, played)),
            own_players=0,
            baselines=0,
        )
        return replace(self.costs, test=test)

    def count_further_episodes(self, names: Sequence[str]) -> int:
        """Count the scenarios that these players can reach, with those that they have played."""
        limits = self.limits
        if limits.episodes:
            return self.counts.episodes
        return count_test(self.left, limits.timeline.is_budget, limits.steps, self.measure_costs(names)).episodes

    def play_further_rounds(self, names: Sequence[str], episodes: int) -> None:
        """Let these players go on to so many scenarios, and play those again that were cut; raises as the first."""
        if not episodes or self.scheduler.should_stop():
            return
        scheduler = replace(self.scheduler, least_seconds=0.0, copies=self._count_copies(episodes))
        before = {name: self.played.episodes[name] for name in names}
        is_compared = len(names) > 1
        quotas = {name: replace(self.quotas[name], episodes=episodes) for name in names}
        known = before
        if is_compared:
            longest = 0 if self.limits.timeline.is_limited else max(quota.max_steps for quota in quotas.values())
            quotas = {name: replace(quota, max_steps=longest) for name, quota in quotas.items()}
            whole = longest or self.horizon
            known = {
                name: [each for each in own if not each.cut or each.length >= whole] for name, own in before.items()
            }
        if all(len(own) >= episodes for own in known.values()):
            return
        more = self._play(scheduler, quotas, known)
        self.played.errors |= more.errors
        self.played.leaks |= more.leaks
        if min(len(more.episodes.get(name, ())) for name in names) >= min(
            MIN_EQUAL_EPISODES, *map(len, before.values())
        ):
            self.played.episodes |= more.episodes
            self.played.unfinished = more.unfinished

    def _play_training(self, names: Sequence[str], training: Run, episodes: int) -> PlayedEpisodes:
        training = replace(training, backend=self.scheduler.run.backend)
        quotas = {name: Quota(self.quotas[name].make, episodes, max_steps=training.time_limit) for name in names}
        return replace(self.scheduler, run=training, reference=None).play(quotas)

    def _locate_leak(self) -> tuple[str, Run]:
        return next(iter(self.finished.rules.controllers)), self.scheduler.run

    def _can_repeat(self) -> bool:
        return self.left > ASSURED_SECONDS and not self.limits.should_stop()

    def has_whole_episode(self, names: Sequence[str]) -> bool:
        """Tell whether one of these players has played an episode to its end, or to the horizon."""
        episodes = (episode for name in names for episode in self.played.episodes.get(name, ()))
        return any(not episode.cut or episode.length >= self.horizon for episode in episodes)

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
