"""Shows the strength of a game's policy during a training that has no evaluations of its own."""

from __future__ import annotations

import json
import math
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from statistics import fmean

from slipstream.assembly.user_objects import find_unsendable
from slipstream.config.files import write_file
from slipstream.config.run import Run, UserObjects
from slipstream.config.values import Json
from slipstream.digits import format_figure
from slipstream.envs import registry
from slipstream.evaluation.matches.games import is_competitive
from slipstream.evaluation.matches.opponents import list_opponents
from slipstream.evaluation.matches.schedule import MatchSchedule
from slipstream.evaluation.matches.strength import RANKING_PAIRS
from slipstream.evaluation.players import StoredPolicy
from slipstream.policies.policy import has_mixed_strategy
from slipstream.training.session.context import Context, Service
from slipstream.verdict.statistics.matches import MIN_PAIRS, MatchResult, summarize_match

MIN_INTERVAL_SECONDS = 10.0
INTERVAL_FRACTION = 0.2  # of the time so far
PLAYING_FRACTION = 0.05  # of an interval, on one core


def list_match_metrics(results: Sequence[MatchResult]) -> Json:
    """Return a line of metrics."""
    scores = {f"match_score_{each.opponent}": each.score for each in results}
    return scores | {"match_lead": fmean(each.lead for each in results)}


def describe_scores(results: Sequence[MatchResult]) -> str:
    """Give the points against each opponent, and the mean lead."""
    scores = [f"{100 * each.score:.0f} % in {each.games} games against {each.opponent}" for each in results]
    return f"{', '.join(scores)}; lead {format_figure(fmean(each.lead for each in results))}"


def _write_results(schedule: MatchSchedule, file: Path) -> None:
    matches = schedule.play_here().items()
    results = [summarize_match(match, player.name) for player, match in matches if match.pairs and not match.error]
    write_file(file, json.dumps([asdict(each) for each in results]).encode(), durable=False)


def _may_open_game(run: Run, objects: UserObjects) -> bool:
    """Nobody has asked for a further environment, so it must be free."""
    if run.exclusive or run.max_envs or run.waits or run.keep_open or run.cluster or run.backend == "thread":
        return False
    return bool(run.verdict) and not registry.takes_index(objects.env or run.env)


class MatchProgress(Service):
    """Plays short matches in a process of its own, at growing intervals. They decide nothing."""

    def start(self, context: Context) -> None:
        """See `Service.start`."""
        self.context = context
        self.file = (context.directory / "workers" / "matches.json").absolute()
        self.pending: list[Json] = []
        self.due = math.inf
        self.least_interval = MIN_INTERVAL_SECONDS
        self.steps = 0  # of the policy that is playing
        env = context.parts.description
        if env is not None and is_competitive(context.run, env) and _may_open_game(context.run, context.objects):
            self.is_deterministic = not has_mixed_strategy(context.run, env)
            self.opponents = list_opponents(context.run, context.objects)
            if not find_unsendable(context.objects, opponents=self.opponents):
                self.due = time.monotonic() + MIN_INTERVAL_SECONDS

    def poll(self) -> None:
        """Start the matches if they are due, and show those that have ended."""
        context = self.context
        if time.monotonic() > self.due:
            self._begin()
        while context.supervisor.aside:
            ended = context.supervisor.aside.pop()
            if ended.code:
                context.log("warning", f"no more matches during training: {context.supervisor.explain_failure(ended)}")
            else:
                self._show_results()
                self.due = time.monotonic() + self._get_interval()

    def metrics(self) -> list[Json]:
        """See `Service.metrics`."""
        new, self.pending = self.pending, []
        return new

    def _get_interval(self) -> float:
        return max(self.least_interval, INTERVAL_FRACTION * self.context.seconds)

    def _begin(self) -> None:
        context = self.context
        run = context.run
        self.due = math.inf
        self.steps = context.steps
        policy = StoredPolicy(run, context.objects, context.copy_current_policy(), self.is_deterministic)
        seconds = PLAYING_FRACTION * self._get_interval()
        schedule = MatchSchedule(
            run, context.objects, policy, self.opponents, run.seed, RANKING_PAIRS, seconds, is_validation=True
        )
        with suppress(OSError):  # a full disk must not end the training
            context.supervisor.pool.start(len(context.supervisor.seats), _write_results, schedule, self.file)

    def _show_results(self) -> None:
        results = [MatchResult(**each) for each in json.loads(self.file.read_bytes())]
        if not results or any(each.played < 2 * MIN_PAIRS for each in results):  # so few games would show only noise
            self.least_interval = 2 * self._get_interval()
        else:
            self.pending.append(list_match_metrics(results))
            self.context.view.say(f"matches at step {self.steps:,}: {describe_scores(results)}")
