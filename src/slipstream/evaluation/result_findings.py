"""Records the episodes of `evaluate` as a test, and adds what a verdict would find in them to its result."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from slipstream.config.metrics import read_yardstick
from slipstream.config.scenario_lists import list_scenarios, number_units
from slipstream.evaluation.conditions import identify_scenarios
from slipstream.evaluation.episodes import require_completed
from slipstream.evaluation.last_test import read_declared_horizon
from slipstream.evaluation.player_setup import PlayerSetup, Schedule
from slipstream.evaluation.recorder import list_logged_metrics, record_episodes
from slipstream.evaluation.result import Evaluation, summarize_info
from slipstream.evaluation.seen_data import mark_evaluation
from slipstream.store import delivery
from slipstream.verdict.assessment import Assessment
from slipstream.verdict.episode import PlayedEpisode, list_completed
from slipstream.verdict.record import FINAL, Play, PlayerId, Role, TestRecord, Training
from slipstream.verdict.statistics.claims import Checks, decide_comparison
from slipstream.verdict.statistics.comparison import Comparison, compare_infos
from slipstream.verdict.statistics.feasibility import list_violations
from slipstream.verdict.statistics.metric_results import list_scenario_rows
from slipstream.watch.episode_metrics import EXTREMES
from slipstream.watch.reader import read_json


def record_evaluation(
    ours: PlayerSetup,
    theirs: PlayerSetup | None,
    played: Mapping[str, list[PlayedEpisode]],
    baselines: Mapping[PlayerId, list[PlayedEpisode]],
    schedule: Schedule,
    home: Path | None,
) -> TestRecord:
    """Raise RunFailed if the environment has raised in all episodes of a side. `home` is the policy's run."""
    run = ours.run
    units = number_units(list_scenarios(run, ours.objects))
    sides = {FINAL: ours}
    if theirs is not None:
        sides[PlayerId(Role.AGAINST, theirs.name)] = theirs
    plays = {}
    for player, side in sides.items():
        require_completed(played[side.role], side.name)
        earlier = side.policy.earlier_returns if side.policy else []
        plays[player] = Play(record_episodes(played[side.role], units), earlier_returns=earlier)
    plays |= {player: Play(record_episodes(episodes, units)) for player, episodes in baselines.items()}
    training = Training()
    if home is not None and ours.policy is not None:
        summary = {} if ours.policy.is_controller_alone else read_json(home / "summary.json")
        training = Training(extremes=summary.get(EXTREMES, {}), occurred=list_logged_metrics(run, home, plays.values()))
    control = schedule.control
    is_declared = schedule.max_steps == read_declared_horizon(home, run)
    checks = Checks(control.staging, schedule.max_steps, control.objection, listed=len(units), is_declared=is_declared)
    checks = mark_evaluation(checks, ours.policy, run, ours.objects, home)
    return TestRecord(plays, checks, read_yardstick(run), has_list=bool(run.scenarios), training=training)


def find_test_number(ours: PlayerSetup, home: Path | None) -> int:
    """An evaluation is not counted, but on the data of the run's tests it needs the evidence that these did."""
    decision = None if home is None else delivery.read_decision(home)
    if decision is None or ours.policy is None:
        return 1
    scenarios = identify_scenarios(replace(ours.run, evaluate_env_kwargs={}), ours.objects)
    count = max(1, *(decision.tests.get(scenario, 0) for scenario in scenarios))
    verdict = delivery.find_verdict_of_weights(ours.policy.snapshot())
    return min(count, verdict.test_number) if verdict is not None and verdict.fresh else count


def add_findings(evaluation: Evaluation, assessment: Assessment, name: str, test_number: int = 1) -> Evaluation:
    """Add the comparisons, the metrics and the rows of the scenarios. `name` is that of the evaluated side."""
    record = assessment.record
    findings = assessment.examine(FINAL, test_number)
    metrics = findings.metrics
    episodes = {name: record.plays[FINAL].episodes}
    for other in record.opponents:
        label = f"{name} of against" if other.name == name else other.name
        episodes[label] = record.plays[other].episodes
        metrics = {key: replace(result, other=result.other and label) for key, result in metrics.items()}
        comparison = findings.comparisons[other]
        evaluation = replace(
            evaluation,
            against=comparison,
            against_info_ranges=summarize_info(episodes[label]),
            against_infos=compare_infos(assessment.estimates[FINAL], assessment.estimates[other], comparison.paired),
            against_violations=list_violations(assessment.summarize_metrics(other)),
        )
    rows = list_scenario_rows(record.yardstick.metrics, episodes) if record.has_list or metrics else []
    evaluation = replace(
        evaluation, metrics=metrics, feasible=findings.feasible, scenarios=rows, horizon=findings.horizon
    )
    return _add_baselines(evaluation, assessment)


def _add_baselines(evaluation: Evaluation, assessment: Assessment) -> Evaluation:
    """A verdict shows only the best constant action, and an evaluation all."""
    figures = dict(evaluation.baselines)
    comparisons = []
    for player, play in assessment.record.plays.items():
        if not player.is_baseline:
            continue
        row = figures[player.name] = {}
        if failures := len(play.episodes) - len(list_completed(play.episodes)):
            row["failures"] = failures
        if player in assessment.estimates:
            comparisons.append(decide_comparison(assessment.gather_evidence(FINAL, player)))
            row |= _tabulate_comparison(comparisons[-1])
        if cuts := [episode.length for episode in play.episodes if episode.cut]:
            row["cut_at"] = min(cuts)
    return replace(evaluation, baselines=figures, baseline_comparisons=comparisons)


def _tabulate_comparison(comparison: Comparison) -> dict[str, float]:
    row = {key: value for key, value in vars(comparison).items() if isinstance(value, float)}
    if comparison.withheld:
        row["withheld"] = True
    if not comparison.paired:
        row["unpaired"] = True
    return row
