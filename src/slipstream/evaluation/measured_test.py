"""What the user's scenarios, metrics and constraints add to the verdict of a run."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from slipstream.config.metrics import list_metrics
from slipstream.config.scenario_lists import find_leaked_scenario, find_split
from slipstream.evaluation.comparison import Comparison
from slipstream.evaluation.estimate import Estimate
from slipstream.evaluation.feasibility import MetricJudge, are_feasible
from slipstream.evaluation.finished_run import FinishedRun
from slipstream.evaluation.metric_results import list_scenario_rows
from slipstream.evaluation.protocol.claims import LACKS_OF_TIME, Checks
from slipstream.evaluation.verdict import Verdict


class MeasuredTest:
    """The estimates of all players. Metrics are compared with those of the first of the user's own."""

    def __init__(self, finished: FinishedRun, estimates: Mapping[str, Estimate], checks: Checks) -> None:
        self.finished = finished
        self.estimates = estimates
        self.checks = checks
        self.judge = MetricJudge(finished.run, checks, estimates, finished.directory, finished.summary)
        self.controller = next(iter(finished.rules), "")
        self.rules = [name for name in finished.rules if name in estimates]

    def _violates_limit(self, player: str) -> bool:
        if not self.finished.run.constraints or player not in self.estimates:
            return False
        judge = self.judge
        if player not in self.rules:  # a baseline plays only the first scenarios
            judge = replace(judge, checks=replace(self.checks, listed=0))
        return bool(judge.list_violations(player, self.controller))

    def may_replace_base(self, player: str, comparison: Comparison) -> bool:
        """Only a feasible policy does. It needs the higher return too, unless the controller violates a limit."""
        if not (comparison.is_won or self._violates_limit(self.finished.base_name)):
            return False
        return are_feasible(self.judge.summarize(player, self.controller)) is not False

    def add_to_verdict(self, verdict: Verdict, learned: str) -> Verdict:
        """Add the metrics of the learned policy, and the rows of the scenarios."""
        run = self.finished.run
        results = self.judge.summarize(learned, self.controller)
        lacks_time = any(result.note in LACKS_OF_TIME for result in results.values())
        if self.checks.listed:
            lacks_time = verdict.played < self.checks.listed
        verdict = replace(
            verdict,
            metrics=results,
            feasible=are_feasible(results),
            infeasible_players=tuple(other.name for other in verdict.comparisons if self._violates_limit(other.name)),
            is_incomplete=verdict.is_incomplete or lacks_time,
        )
        if not run.scenarios:
            return verdict
        players = {"policy": learned} | {name: name for name in self.rules}
        episodes = {label: self.estimates[name].episodes for label, name in players.items()}
        return replace(
            verdict,
            scenarios=list_scenario_rows(list_metrics(run), episodes),
            split=find_split(run, "test"),
            choice_split=find_split(run, "validation"),
            listed=self.checks.listed,
            worst_scenario=self.estimates[learned].worst.scenario or "",
            leaked_scenario=find_leaked_scenario(run, self.finished.objects),
            worst_seed=None,
            seeds=(),
        )
