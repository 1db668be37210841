"""Builds the user's `Verdict` from a record and its decision."""

from __future__ import annotations

from dataclasses import dataclass, replace

from slipstream.verdict.assessment import Assessment, summarize_matches
from slipstream.verdict.decide import decide
from slipstream.verdict.decision import Decision, Findings, NextStep, Reason
from slipstream.verdict.episode import Json
from slipstream.verdict.perturbations import meets_sensors
from slipstream.verdict.record import BASE, CLONE, FINAL, PEAK, PROOF, SAMPLED, TUNED, PlayerId, TestRecord
from slipstream.verdict.result import Verdict
from slipstream.verdict.statistics.estimate import Estimate, keep_finite
from slipstream.verdict.statistics.metric_results import list_scenario_rows
from slipstream.verdict.statistics.repeats import count_distinct
from slipstream.verdict.stresses import ESCAPES_NOISE
from slipstream.verdict.travel import summarize_travel
from slipstream.verdict.tuning import summarize_tuning
from slipstream.verdict.wording import describe_outcome, describe_steps, select_main_steps


@dataclass(frozen=True)
class Case:
    """All inputs of a verdict, which a run stores.

    Attributes:
        earlier: the run's last decision.
        proven: the verdict with which its proof was won.
    """

    record: TestRecord
    earlier: Decision | None = None
    proven: Verdict | None = None


def judge_case(case: Case) -> tuple[Decision, Verdict]:
    """Decide a test, and put the decision into figures and words."""
    record = case.record
    decision = decide(record, case.earlier)
    findings = decision.findings
    assessment = Assessment(record)
    steps = decision.next_steps
    values: Json = {
        "outcome": decision.outcome.word,
        "outcome_reason": describe_outcome(
            decision.outcome, findings, record.yardstick.target, record.is_tuned_controller(findings.player)
        ),
        "delivery": decision.delivery.policy,
        "next_steps": steps,
        "advice": f"{describe_steps(steps, record, findings.better_checkpoint)}.",
        "next_step": describe_steps(select_main_steps(steps), record, findings.better_checkpoint),
        "is_incomplete": any(step.reason is Reason.COMPLETE_TEST for step in steps),
        "declared_horizon": record.checks.horizon if record.checks.is_declared else 0,
        **_describe_proof(case, decision),
    }
    if decision.rests_on_proof and case.proven is not None:
        if decision.delivery.policy == "proof":
            is_whole = not assessment.lacks_evidence(FINAL)  # else its mean is of other scenarios than the proof's
            values["deterministic_mean"] = _get_mean(assessment, FINAL) if is_whole else None
        return decision, replace(case.proven, **values)
    figures = _describe_run(record, findings) | _describe_stresses(record, decision)
    figures["tuning"] = summarize_tuning(assessment, findings)
    if record.matches:
        figures |= _describe_matches(record, findings)
    elif findings.player in assessment.estimates:
        figures |= _describe_policy(assessment, findings) | _describe_test(assessment, findings)
        figures |= _describe_base(assessment, findings) | _describe_scenarios(assessment, findings)
        figures |= _describe_travel(assessment, findings)
    else:
        figures |= _describe_training_episodes(assessment, findings)
    return decision, Verdict(**figures | values)


def _describe_proof(case: Case, decision: Decision) -> Json:
    """Tell what has become of the proof that the run had."""
    before = case.earlier.proof if case.earlier else None
    if before is None or decision.delivery.policy not in ("proof", "controller"):
        return {"proven_steps": 0}
    values: Json = {"proven_steps": before.steps, "is_suspended": bool(decision.proof and decision.proof.is_suspended)}
    if decision.findings.player == PROOF and case.proven is not None:
        values |= {"form": case.proven.form, "is_unchanged": False}
    return values


def _describe_run(record: TestRecord, findings: Findings) -> Json:
    labels = record.labels
    values = {"seed": labels.seed, "first_position": labels.first_position, "feasible": findings.feasible}
    if record.state in ("self-play", "untrained"):
        return values
    return values | {
        "trend": record.training.trend,
        "trend_returns": record.training.trend_returns,
        "is_unchanged": record.training.is_unchanged and findings.player != TUNED,
        "tunable": labels.tunable,
        "robust": record.robust,
        "lacks_rule": labels.lacks_rule,
        "assumes_one_team": labels.assumes_one_team,
        "base": next((player.name for player in record.plays if player == BASE), ""),
        "form": labels.form,
        "rules": tuple(player.name for player in record.opponents if player != findings.player),
        "target": record.yardstick.target,
        "delivers_clone": findings.player == CLONE,
        "comparisons": tuple(findings.comparisons.values()),
        "metrics": findings.metrics,
    }


def _describe_matches(record: TestRecord, findings: Findings) -> Json:
    """Return the fields of the `Verdict`. Its mean return is that of the first match."""
    results = summarize_matches(record, findings.test_number)
    unmeasured = [
        f"{player.name} ({match.error or next(iter(match.failures), 'the time was too short')})"
        for player, match in record.matches.items()
        if player not in results
    ]
    if not results:
        return {"reason": f"no game has ended against {', '.join(unmeasured)}"}
    player, first = next(iter(results.items()))
    interval = record.matches[player].estimate_return()
    return {
        "fresh": True,
        "matches": tuple(results.values()),
        "unmeasured": tuple(unmeasured),
        "mean": interval.mean,
        "margin": keep_finite(interval.margin),
        "low": keep_finite(interval.low),
        "high": keep_finite(interval.high),
        "episodes": first.games,
        "played": first.played,
        "deterministic": not record.labels.has_mixed_strategy,
        "env_kwargs": record.labels.env_kwargs,
        "test_number": findings.test_number,
        "horizon": findings.horizon,
    }


def _describe_training_episodes(assessment: Assessment, findings: Findings) -> Json:
    record = assessment.record
    values: Json = {"reason": record.labels.reason, "first_error": record.labels.first_error}
    if record.state in ("self-play", "untrained"):
        return values
    own = assessment.estimate_untested(findings.player)
    if own is None:
        return values | {"reason": f"no training episode has ended and {record.labels.reason}"}
    if findings.player == CLONE and (trained := assessment.estimate_untested(FINAL)) is not None:
        values["sampled_mean"] = trained.interval.mean
    unmeasured = tuple(player.name for player in _list_unmeasured(assessment, findings))
    return values | _describe_mean(own) | {"unmeasured": unmeasured, "training_failures": record.training.failures}


def _describe_mean(own: Estimate) -> Json:
    if own.is_one_episode:
        return dict.fromkeys(["margin", "low", "high", "catastrophe"]) | {"mean": own.interval.mean, "episodes": 1}
    return {
        "mean": own.interval.mean,
        "margin": keep_finite(own.interval.margin),
        "episodes": len(own.returns),
        "low": keep_finite(own.interval.low),
        "high": keep_finite(own.interval.high),
        "catastrophe": own.catastrophe,
    }


def _get_mean(assessment: Assessment, player: PlayerId) -> float | None:
    return assessment.estimates[player].interval.mean if player in assessment.estimates else None


def _describe_policy(assessment: Assessment, findings: Findings) -> Json:
    record = assessment.record
    own = assessment.estimates[findings.player]
    return _describe_mean(own) | {
        "fresh": True,
        "deterministic": findings.player != SAMPLED,
        "deterministic_mean": _get_mean(assessment, FINAL),
        "sampled_mean": _get_mean(assessment, SAMPLED),
        "peak_steps": record.plays[PEAK].steps if findings.player == PEAK else 0,
        "played": own.played,
        "distinct": count_distinct(own.episodes),
        "failures": own.failures,
        "first_error": own.first_error,
        "successes": own.successes,
        "worst_return": own.worst.total,
        "worst_seed": own.worst.seed if _repeats_by_seed(record) and own.worst.is_repeatable else None,
        "seeds": _list_seeds(record, own),
        "training_mean": findings.training_mean,
        "better_checkpoint": findings.better_checkpoint,
    }


def _repeats_by_seed(record: TestRecord) -> bool:
    is_plain = not (record.has_list or record.robust)
    return is_plain and record.checks.staging is not None and record.checks.staging.repeats_by_seed


def _list_seeds(record: TestRecord, own: Estimate) -> tuple[int, ...]:
    if not (_repeats_by_seed(record) and all(each.is_repeatable for each in own.episodes)):
        return ()
    return tuple(each.seed for each in own.episodes if not each.error and each.seed is not None)


def _describe_test(assessment: Assessment, findings: Findings) -> Json:
    """Describe the other players, the data, and what has cut episodes or clipped actions."""
    record = assessment.record
    reported = [play for player, play in record.plays.items() if player in (findings.player, *findings.comparisons)]
    clipped = [player for player in record.opponents if any(each.was_clipped for each in record.plays[player].episodes)]
    means = {label: _describe_mean(each) for label, each in _label_estimates(assessment, findings).items()}
    unproven = [player for player in findings.excused if player not in findings.infeasible]
    return {
        "order": record.checks.order,
        "planned": record.labels.planned,
        "remedy": record.checks.staging.remedy if record.checks.staging else "",
        "env_kwargs": record.labels.env_kwargs,
        "test_number": findings.test_number,
        "horizon": findings.horizon,
        "cut_at": min((each.length for play in reported for each in play.episodes if each.cut), default=0),
        "clipped": tuple(player.name for player in clipped),
        "unmeasured": tuple(_explain_absence(record, player) for player in _list_unmeasured(assessment, findings)),
        "infeasible_players": tuple(player.name for player in findings.comparisons if player in findings.infeasible),
        "unproven_players": tuple(player.name for player in findings.comparisons if player in unproven),
        "intervals": {label: [each["mean"], each["low"], each["high"]] for label, each in means.items()},
    }


def _label_estimates(assessment: Assessment, findings: Findings) -> dict[str, Estimate]:
    estimates = assessment.estimates
    opponents = {player.name: estimates[player] for player in findings.opponents if player in estimates}
    return {"policy": estimates[findings.player]} | opponents


def _list_unmeasured(assessment: Assessment, findings: Findings) -> list[PlayerId]:
    measured = [
        *assessment.estimates,
        *(player for player, each in findings.comparisons.items() if not each.is_earlier),
    ]
    missing = [player for player in assessment.record.plays if player not in measured]
    return [each for each in missing if each.is_opponent or each.is_baseline or (each == PROOF and findings.played)]


def _explain_absence(record: TestRecord, player: PlayerId) -> str:
    play = record.plays[player]
    if play.error:
        return f"{player.name} ({play.error.removeprefix('controller: ')})"
    if play.episodes:
        return f"{player.name} (all its episodes failed)"
    return player.name if player.is_baseline else f"{player.name} (the time was too short)"


def _describe_base(assessment: Assessment, findings: Findings) -> Json:
    """The mean of a verdict is that of what the run delivers, which may be the controller."""
    record = assessment.record
    if BASE not in record.plays:
        return {}
    values: Json = {"corrections": record.plays[findings.player].corrections, "beats_base": findings.beats_base}
    if findings.beats_base or BASE not in assessment.estimates:
        return values
    base = assessment.estimates[BASE]
    learned = assessment.estimates[findings.player]
    values |= {name: figure for name, figure in _describe_mean(base).items() if name != "episodes"}
    values["seeds"] = _list_seeds(record, learned) and _list_seeds(record, base)
    values["learned_catastrophe"] = learned.catastrophe
    return values | {"base_mean": base.interval.mean, "learned_mean": learned.interval.mean}


def _describe_travel(assessment: Assessment, findings: Findings) -> Json:
    first = next(iter(findings.opponents), None)
    if first not in assessment.estimates:
        return {}
    episodes = (assessment.estimates[player].episodes for player in (findings.player, first))
    return {"travel": summarize_travel(assessment.record.labels.actuators, *episodes)}


def _describe_stresses(record: TestRecord, decision: Decision) -> Json:
    """The stress test of a policy that has not won would say nothing, unless it has found a loss."""
    findings = decision.findings
    results = [result for own in findings.stresses_by_opponent.values() for result in own]
    has_losses = any(each.is_loss for each in results)
    has_claim = findings.beats_base or decision.outcome.word == "won" or not findings.opponents
    if not (results and (record.robust or has_claim or has_losses)):
        return {}
    notes = [ESCAPES_NOISE] if record.labels.reads_environment and meets_sensors(record.stresses) else []
    if any(each.outcome != "survived" for each in results) and not findings.unplayed_stresses:
        steps = [NextStep(Reason.FIND_MARGINS, "stress")]
        if has_losses and not record.robust:
            steps.append(NextStep(Reason.TRAIN_ROBUSTLY))
        notes.append(describe_steps(steps, record))
    further = {player.name: own for player, own in findings.further_stresses.items()}
    return {"stresses": findings.stresses, "further_stresses": further, "stress_note": "; ".join(notes)}


def _describe_scenarios(assessment: Assessment, findings: Findings) -> Json:
    record = assessment.record
    if not record.has_list:
        return {}
    own = assessment.estimates[findings.player]
    episodes = {label: each.episodes for label, each in _label_estimates(assessment, findings).items()}
    return {
        "scenarios": list_scenario_rows(record.yardstick.metrics, episodes),
        "split": record.labels.split,
        "choice_split": record.labels.choice_split,
        "listed": record.checks.listed,
        "averaged_scenarios": len(own.samples) if len(own.samples) < len(own.returns) else 0,
        "worst_scenario": own.worst.scenario or "",
        "leaked_scenario": record.labels.leaked_scenario,
    }
