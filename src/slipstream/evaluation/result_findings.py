"""Records the episodes of `evaluate` as a test, and adds what a verdict would find in them to its result."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from slipstream.evaluation.conditions import identify_scenarios
from slipstream.evaluation.player_setup import PlayerSetup
from slipstream.evaluation.result import Evaluation, summarize_info
from slipstream.store import delivery
from slipstream.verdict.assessment import Assessment
from slipstream.verdict.episode import list_completed
from slipstream.verdict.record import FINAL
from slipstream.verdict.statistics.claims import decide_comparison
from slipstream.verdict.statistics.comparison import Comparison, compare_infos
from slipstream.verdict.statistics.feasibility import list_violations
from slipstream.verdict.statistics.metric_results import list_scenario_rows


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
