"""The next steps that follow from a decision. Exactly the won verdicts lead to an export."""

from __future__ import annotations

from slipstream.verdict.decision import Decision, Ground, NextStep, Reason
from slipstream.verdict.episode import list_completed
from slipstream.verdict.record import AGAINST, BASE, FINAL, TestRecord
from slipstream.verdict.statistics import claims
from slipstream.verdict.statistics.feasibility import NO_END, list_violations

WIDE_LEAD = 0.9  # of a baseline's return; where that diverges, few episodes give no useful interval
MORE_EPISODES = 1_000
Steps = list[NextStep]


def choose_next_steps(record: TestRecord, decision: Decision) -> tuple[NextStep, ...]:
    """The first concern that applies decides."""
    if record.state == "self-play":
        return (NextStep(Reason.RATE_IN_ARENA, "arena"),)
    if record.state == "untrained":
        return (NextStep(Reason.NEEDS_UPDATE),)
    if record.training.is_external and decision.delivery.policy != "clone":
        return (NextStep(Reason.CONTINUE_PROGRAM),)
    adviser = _Adviser(record, decision)
    return tuple(adviser.advise_winner() if decision.outcome.word == "won" else adviser.advise_others())


def suggest_test(has_no_end: bool) -> Steps:
    """Suggest the completion of a test. That would take very long for episodes that never end."""
    complete = NextStep(Reason.COMPLETE_TEST, "judge")
    return [complete, NextStep(Reason.DECLARE_HORIZON)] if has_no_end else [complete]


class _Adviser:
    def __init__(self, record: TestRecord, decision: Decision) -> None:
        self.record = record
        self.training = record.training
        self.decision = decision
        self.findings = findings = decision.findings
        self.keeps_controller = decision.delivery.policy == "controller"
        self.delivers_peak = decision.delivery.policy == "peak"
        self.overfits = record.training.has_test_data and findings.training_mean is not None
        self.objections = {each.withheld for player, each in findings.comparisons.items() if player.is_opponent}
        self.objections |= {result.note for result in findings.metrics.values() if result.limit}

    def advise_winner(self) -> Steps:
        steps = self._complete_test() or self._find_better_checkpoint() or self._judge_learner() or self._judge_target()
        options: dict[str, str | int] = {}
        if self.training.needs_policy_format and not self.record.is_tuned_controller(self.findings.player):
            options["format"] = "policy"
        elif self.record.labels.races_gains and self.record.is_tuned_controller(self.findings.player):
            options["format"] = "json"
        return [*(steps or [self._suggest_improvement()]), NextStep(Reason.EXPORT, "export", options)]

    def advise_others(self) -> Steps:
        findings = self.findings
        steps = self._complete_test() or self._mend_test() or self._judge_limits() or self._improve_policy()
        has_lost = findings.defeats or findings.lost_stresses
        is_unsafe = has_lost or findings.has_failures or list_violations(findings.metrics)
        is_unproven = findings.feasible is False and not findings.is_incomplete
        if (is_unsafe or is_unproven) and not self.keeps_controller:
            return [NextStep(Reason.DO_NOT_USE), *steps]
        return steps

    def _complete_test(self) -> Steps:
        is_incomplete = self.findings.is_incomplete
        if self.decision.rests_on_proof:
            is_partial = len(self.record.plays[FINAL].episodes) < (self.record.checks.listed or claims.MIN_EPISODES)
            is_incomplete = self.decision.delivery.policy in ("proof", "tuned") and is_partial
        return suggest_test(self.record.has_no_end) if is_incomplete else []

    def _mend_test(self) -> Steps:
        """More training does not help where the test itself allows no claim."""
        plays = [self.record.plays[player] for player in self.record.opponents]
        has_all_failed = any(play.episodes and not list_completed(play.episodes) for play in plays)
        if self.findings.has_failures or has_all_failed or claims.FAILED in self.objections:
            return [NextStep(Reason.MEND_ERROR)]
        if self.decision.outcome.word == "lost":
            return []
        if any(play.error for player, play in self.record.plays.items() if player in (BASE, AGAINST)):
            return [NextStep(Reason.GIVE_OPPONENT, "judge")]
        if self.decision.outcome.ground in (Ground.ONE_EPISODE, Ground.SEEN) and not self.record.checks.is_fixed_task:
            remedy = Reason.HOLD_OUT_SCENARIOS if self.record.checks.is_seen else Reason.VARY_EPISODES
            return [NextStep(remedy), NextStep(Reason.DECLARE_FIXED_TASK, "judge", {"fixed_task": True})]
        if NO_END in self.objections:
            return [NextStep(Reason.DECLARE_HORIZON)]
        if claims.REPEATED in self.objections:
            return [NextStep(Reason.NEW_TEST_DATA)]
        units = {episode.unit for episode in self.record.plays[FINAL].episodes} - {None}
        is_short_list = 0 < len(units) < claims.MIN_EPISODES or claims.FEW_SCENARIOS in self.objections
        return [NextStep(Reason.MORE_SCENARIOS)] if is_short_list else []

    def _judge_limits(self) -> Steps:
        results = self.findings.metrics
        if self.findings.feasible is not False:
            return []
        if list_violations(results) or not results:
            return [self._suggest_budget()]
        if any(
            result.limit and result.note not in ("", claims.REPEATED, claims.TWO_CHALLENGERS)
            for result in results.values()
        ):
            return [NextStep(Reason.MEASURE_LIMITS)]
        return [self._suggest_budget(), NextStep(Reason.NARROW_INTERVAL)]

    def _improve_policy(self) -> Steps:
        findings = self.findings
        if self.record.matches:
            return [self._suggest_improvement()]
        if not self.keeps_controller and (steps := self._find_better_checkpoint()):
            return steps
        if self.overfits and not findings.beats_base:
            return [NextStep(Reason.NEEDS_DATA)]
        if findings.lost_stresses:
            return [self._suggest_budget()]
        if self.keeps_controller:
            return [self._suggest_budget(), NextStep(Reason.MEASURE_LEARNED, "eval")]
        controllers = [player for player, play in self.record.plays.items() if play.is_controller]
        is_beaten_by_controller = any(player in controllers for player in findings.defeats)
        if is_beaten_by_controller and BASE not in self.record.plays and self.training.allows_base:
            return [NextStep(Reason.USE_BASE)]
        if steps := self._judge_learner():
            return steps
        return [self._suggest_improvement()] if findings.defeats else self._judge_target() or self._recommend()

    def _find_better_checkpoint(self) -> Steps:
        is_found = self.findings.better_checkpoint is not None and not self.decision.rests_on_proof
        return [NextStep(Reason.MEASURE_CHECKPOINT, "eval")] if is_found else []

    def _judge_learner(self) -> Steps:
        training = self.training
        if self.decision.delivery.policy == "clone":
            return [NextStep(Reason.CLONE_NOT_IMPROVED), self._suggest_budget()]
        if self.decision.delivery.policy in ("proof", "tuned") or self.decision.outcome.word == "won":
            return []
        if training.model_failure and (training.is_unchanged or self._is_near_baseline()):
            return [NextStep(Reason.MODEL_FAILED), self._suggest_budget()]
        if training.is_unchanged and training.keeps_best_policy and not training.race_seconds:
            return [NextStep(Reason.NO_CANDIDATE), self._suggest_steps()]
        return []

    def _is_near_baseline(self) -> bool:
        """A regulator that works beats random play and every constant action."""
        baselines = [each for player, each in self.findings.comparisons.items() if player.is_baseline]
        undecided = [each for each in baselines if each.outcome != "better" and not each.withheld]
        return any(each.difference <= WIDE_LEAD * abs(each.mean) for each in undecided)

    def _judge_target(self) -> Steps:
        """Compare the target that training has met with the fresh episodes."""
        findings = self.findings
        if self.record.yardstick.target is None or not self.training.has_met_target or findings.is_one_episode:
            return []
        if not findings.played:
            return [NextStep(Reason.TARGET_UNTESTED), *suggest_test(self.record.has_no_end)]
        if findings.target == "worse":
            return [NextStep(Reason.TARGET_MISSED), self._suggest_steps()]
        if findings.target != "better":
            return [NextStep(Reason.TARGET_NOT_SHOWN), self._suggest_evaluation()]
        return [NextStep(Reason.TARGET_REACHED)] if self.decision.outcome.word == "won" else []

    def _recommend(self) -> Steps:
        findings = self.findings
        if findings.is_one_episode:
            return [NextStep(Reason.VARY_EPISODES)]
        if self.training.trend == "improving":
            return [self._suggest_improvement()]
        if self.training.trend == "falling" and not findings.played:  # a test would first validate the peak
            return suggest_test(self.record.has_no_end)
        if self.training.trend == "falling" and not self.training.is_evaluated and not self.delivers_peak:
            return [NextStep(Reason.KEEP_BEST)]
        if findings.played and findings.opponents:
            return [NextStep(Reason.NOT_BETTER), self._suggest_budget()]
        outcomes = [each.outcome for player, each in findings.comparisons.items() if player not in findings.excused]
        is_clear = findings.played and findings.comparisons and set(outcomes) <= {"better"}
        return [self._suggest_budget() if is_clear else self._suggest_evaluation()]

    def _suggest_improvement(self) -> NextStep:
        """Suggest more steps only outside a race, as they would continue its best checkpoint alone."""
        if self.overfits:
            return NextStep(Reason.VARY_DATA)
        if (self.training.trend == "improving" or self.record.matches) and not self.training.race_seconds:
            return self._suggest_steps()
        return self._suggest_budget()

    def _suggest_steps(self) -> NextStep:
        if self.delivers_peak:  # a resume would continue the weights that have collapsed
            return NextStep(Reason.START_RACE if self.training.allows_race else Reason.KEEP_BEST)
        return NextStep(Reason.MORE_STEPS, "resume", {"total_steps": 2 * self.record.plays[FINAL].steps})

    def _suggest_budget(self) -> NextStep:
        if self.training.race_seconds:
            return NextStep(Reason.CONTINUE_RACE, "resume", {"time_budget": f"{self.training.race_seconds}s"})
        if not self.training.allows_race:
            return self._suggest_steps()
        return NextStep(Reason.LONGER_RACE if self.training.has_trials else Reason.START_RACE)

    def _suggest_evaluation(self) -> NextStep:
        if self.record.checks.listed:
            return NextStep(Reason.MORE_SCENARIOS)
        options: dict[str, str | int] = {} if self.training.has_start else {"baselines": True}
        return NextStep(Reason.MORE_EPISODES, "eval", options | {"episodes": MORE_EPISODES})
