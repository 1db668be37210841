"""Plays a test whose episodes the caller has counted, as `evaluate` and `compare` do, and records it."""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from contextvars import ContextVar
from dataclasses import replace
from pathlib import Path
from statistics import fmean

from slipstream.config.metrics import read_yardstick
from slipstream.config.run import Run
from slipstream.config.values import Json
from slipstream.digits import format_figure
from slipstream.evaluation.driver import Driver, limit_baseline_steps, list_baselines
from slipstream.evaluation.finished.last_test import read_declared_horizon
from slipstream.evaluation.finished.recorder import list_logged_metrics, record_episodes
from slipstream.evaluation.play.episodes import require_completed
from slipstream.evaluation.play.observers import Details
from slipstream.evaluation.play.scheduler import Leak, PlayedEpisodes
from slipstream.evaluation.play.shared_draws import count_round_width
from slipstream.evaluation.player_setup import OURS, THEIRS, PlayerSetup, Schedule, sort_episodes
from slipstream.evaluation.players import traffic_baselines
from slipstream.evaluation.protocol.control import Control
from slipstream.evaluation.seen_data import mark_evaluation, number_listed_units
from slipstream.verdict.episode import PlayedEpisode, list_returns
from slipstream.verdict.record import FINAL, Play, PlayerId, Role, TestRecord, Training
from slipstream.verdict.statistics.claims import Checks
from slipstream.watch.episode_metrics import EXTREMES
from slipstream.watch.reader import read_json

FIRST_PROGRESS_SECONDS = 5.0
PROGRESS_SECONDS = 10.0
SHOWS_PROGRESS = ContextVar("shows_progress", default=True)


class AskedEpisodes(Driver):
    """The test of one side, or of two on the same scenarios. It has no deadline.

    Attributes:
        sides: `ours` and `theirs` by their roles.
        baselines: those that have played, by their names in `played`.
    """

    def __init__(self, ours: PlayerSetup, theirs: PlayerSetup | None, schedule: Schedule) -> None:
        super().__init__()
        self.ours = ours
        self.theirs = theirs
        self.sides = {side.role: side for side in (ours, theirs) if side is not None}
        self.baselines: dict[str, PlayerId] = {}
        self.control = schedule.control
        has_claim = schedule.paired or bool(ours.run.constraints)  # the caller may compare a side that is `paired`
        self._schedule = replace(schedule, width=count_round_width(schedule.episodes, has_claim))

    @property
    def schedule(self) -> Schedule:
        """The episodes, in the staging of the control experiment."""
        return replace(self._schedule, control=self.control)

    def stage(self) -> None:
        """Play the control experiment; raises SlipstreamError if the environment or a player fails."""
        for side in self.sides.values():
            side.keep_pristine()
        control = self.complete_control(None, OURS)
        if self.theirs is not None:
            control = self.complete_control(control, THEIRS, has_unchecked_controller=bool(self.theirs.controllers))
        self.control = control

    def _run_control(self, name: str) -> Control:
        return self.sides[name].run_control(self.schedule if name == OURS else _leave_out_files(self.schedule))

    def play_sides(self) -> None:
        """Play all episodes of both sides; raises as `stage`."""
        self.played = _play_both(self.ours, self.theirs, self.schedule)
        if self.mend_leak():
            self.play_sides()

    def _locate_leak(self) -> tuple[str, Run]:
        side = self.sides[min(self.played.leaks)]
        return next(iter(side.controllers)), side.make_scheduler(self.schedule).run

    def play_in_one_stream(self) -> None:
        """Play both sides again in one environment, which gets further in its data than many do."""
        self._schedule = replace(self._schedule, scenarios=replace(self._schedule.scenarios, streams=1))
        self.play_sides()

    def play_traffic(self) -> dict[str, traffic_baselines.Figures]:
        """Play both sides, and return the figures of SUMO's controllers on the same traffic."""
        own, figures = traffic_baselines.play_with_baselines(self.ours, self.schedule)
        self.played = PlayedEpisodes() if self.theirs is None else _play(self.theirs, _leave_out_files(self.schedule))
        self.played.episodes = {OURS: own} | self.played.episodes
        if self.mend_leak():
            return self.play_traffic()
        return figures

    def play_baselines(self) -> None:
        """Play the same episodes at random, and with constant actions."""
        ours = self.ours
        assert ours.description is not None
        longest = max(episode.length for episode in self.played.episodes[OURS])
        limit = limit_baseline_steps(self.schedule.max_steps, longest)
        schedule = replace(self.schedule, outputs=None, max_steps=limit, details=Details())
        for player, make in list_baselines(ours.description).items():
            side = PlayerSetup(player.name, ours.run, ours.objects, make, role=player.name)
            self.played.episodes |= _play(side, schedule).episodes
            self.baselines[player.name] = player

    def _play_training(self, names: Sequence[str], training: Run, episodes: int) -> PlayedEpisodes:
        data: Json = {"scenarios": training.scenarios, "env_kwargs": training.env_kwargs}
        ours, theirs = (replace(self.sides[name], run=replace(self.sides[name].run, **data)) for name in names)
        schedule = replace(
            _leave_out_files(self.schedule),
            episodes=episodes,
            max_steps=training.time_limit or self.schedule.max_steps,
            control=Control(self.control.staging),
        )
        return _play_both(ours, theirs, schedule)

    def record_test(self, home: Path | None) -> TestRecord:
        """Raise RunFailed if the environment has raised in all episodes of a side. `home` is the policy's run."""
        ours = self.ours
        played = self.played.episodes
        units = number_listed_units(ours.run, ours.objects)
        plays = {}
        for role, side in self.sides.items():
            require_completed(played[role], side.name)
            player = FINAL if side is ours else PlayerId(Role.AGAINST, side.name)
            plays[player] = Play(
                record_episodes(played[role], units),
                earlier_returns=side.policy.earlier_returns if side.policy else [],
                training_episodes=self._record_training_episodes(role),
            )
        plays |= {player: Play(record_episodes(played[name], units)) for name, player in self.baselines.items()}
        training = Training()
        if home is not None and ours.policy is not None:
            summary = {} if ours.policy.is_controller_alone else read_json(home / "summary.json")
            occurred = list_logged_metrics(ours.run, home, plays.values())
            training = Training(extremes=summary.get(EXTREMES, {}), occurred=occurred)
        horizon = self.schedule.max_steps
        is_declared = horizon == read_declared_horizon(home, ours.run)
        control = self.control
        checks = Checks(control.staging, horizon, control.objection, listed=len(units), is_declared=is_declared)
        checks = mark_evaluation(checks, ours.policy, ours.run, ours.objects, home)
        return TestRecord(plays, checks, read_yardstick(ours.run), has_list=bool(ours.run.scenarios), training=training)

    def _record_training_episodes(self, role: str) -> list[PlayedEpisode]:
        if self.ours.policy is None or role not in self.of_training:
            return []
        units = number_listed_units(self.ours.policy.run, self.ours.objects)
        return record_episodes(self.of_training[role], units)


def _leave_out_files(schedule: Schedule) -> Schedule:
    return replace(schedule, outputs=None, details=replace(schedule.details, trace_all=False))


def _play_both(ours: PlayerSetup, theirs: PlayerSetup | None, schedule: Schedule) -> PlayedEpisodes:
    if theirs is None:
        return _play(ours, schedule)
    described = ours.description
    is_single = described is not None and described.team is None and not described.two_players
    if schedule.control.staging.shares_environments and is_single:
        return _play(ours, schedule, theirs)
    first = _play(ours, schedule)
    second = _play(theirs, _leave_out_files(schedule))
    return PlayedEpisodes(first.episodes | second.episodes, leaks=first.leaks | second.leaks)


def _play(side: PlayerSetup, schedule: Schedule, guest: PlayerSetup | None = None) -> PlayedEpisodes:
    played: dict[str, list[PlayedEpisode]] = {each.role: [] for each in (side, guest) if each is not None}
    leaks = set()
    try:
        with show_progress(side.name, played[side.role], schedule), closing(side.play(schedule, guest)) as reports:
            for report in reports:
                if isinstance(report, Leak):
                    leaks.add(report.player)
                else:
                    played[report.player] += report.episodes
    finally:
        if side.policy is not None:
            side.policy.reset()
    return PlayedEpisodes({role: sort_episodes(episodes, schedule) for role, episodes in played.items()}, leaks=leaks)


@contextmanager
def show_progress(name: str, played: list[PlayedEpisode], schedule: Schedule) -> Iterator[None]:
    """Print lines of progress on standard error, if the block takes long."""
    finished = threading.Event()

    def report_progress() -> None:
        wait = FIRST_PROGRESS_SECONDS
        while not finished.wait(wait):
            limit = f"an episode is cut after {schedule.max_steps:,} steps"
            returns = list_returns(played[:])
            state = f"mean return {format_figure(fmean(returns))}" if returns else limit
            print(f"{name}: {len(played)} of {schedule.episodes} episodes; {state}", file=sys.stderr, flush=True)
            wait = PROGRESS_SECONDS

    if SHOWS_PROGRESS.get():
        threading.Thread(target=report_progress, daemon=True).start()
    try:
        yield
    finally:
        finished.set()
