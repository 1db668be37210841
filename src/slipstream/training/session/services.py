"""The services that a run's options ask for, and the process pool that its workers need."""

from __future__ import annotations

import time
from contextlib import suppress
from functools import partial

from slipstream.assembly.features import list_features
from slipstream.assembly.remedies import list_causes_of_no_progress
from slipstream.config.run import Run
from slipstream.config.values import Json
from slipstream.evaluation.matches.games import is_competitive
from slipstream.processes.launcher import Launcher
from slipstream.processes.loan import plan_loan
from slipstream.processes.process_pool import MixedPool, ProcessPool, ThreadPool
from slipstream.processes.simulator_pool import PooledJobs, find_open_pool
from slipstream.training.cluster.jobs import ClusterJobs
from slipstream.training.cluster.pool import open_cluster_pool
from slipstream.training.session.context import Context, Service
from slipstream.training.session.match_progress import MatchProgress
from slipstream.training.session.periodic_eval import PeriodicEvaluation
from slipstream.training.session.periodic_video import PeriodicVideo
from slipstream.training.session.plan_alarm import PlanAlarm
from slipstream.warning import warn
from slipstream.watch.random_play import StillRandom
from slipstream.watch.wrong_behaviour import EndsEarly


def make_pool(context: Context, launcher: Launcher | None) -> ProcessPool | ThreadPool:
    """Make the pool that starts the workers."""
    run, directory, local_actor = context.run, context.directory, context.local_actor
    if run.cluster:
        loan = plan_loan(run, context.objects, run.worker_count, run.copies)
        jobs = open_cluster_pool(run, context.objects, launcher).lend(directory, run, loan)
        jobs.is_preparing = True
        return jobs
    if pool := find_open_pool(run, context.objects):
        return PooledJobs(directory, pool, plan_loan(run, context.objects, run.worker_count, run.copies))
    if local_actor is not None and run.backend == "process":
        return MixedPool(directory, launcher, local_actor)
    return ThreadPool(directory) if run.backend == "thread" else ProcessPool(directory, launcher)


def make_services(run: Run) -> list[Service]:
    """Make the run's services, in the order in which they are polled."""
    kinds: list[type[Service]] = []
    if run.cluster:
        kinds.append(ClusterWatch)
    for feature in list_features(run):
        kinds += feature.list_services()
    kinds += [NoProgressAlarm, EarlyEndAlarm, PlanAlarm]
    kinds.append(PeriodicEvaluation if run.evaluate_every else MatchProgress)
    if run.watch.video_every:
        kinds.append(PeriodicVideo)
    return [kind() for kind in kinds]


class ClusterWatch(Service):
    """Sends the workers to the nodes, also to new ones, and reports lost nodes and the traffic."""

    def start(self, context: Context) -> None:
        """See `Service.start`."""
        assert isinstance(context.supervisor.pool, ClusterJobs)
        self.context, self.pool = context, context.supervisor.pool
        self.pool.parts = context.parts.to_dict()
        self.pool.is_preparing = False

    def poll(self) -> None:
        """See `Service.poll`."""
        self.pool.use_new_nodes()
        with suppress(IndexError):  # all trials take from them
            warn("speed", self.pool.reservation.warnings.popleft(), self.context.log)

    def metrics(self) -> list[Json]:
        """See `Service.metrics`."""
        hours = max(time.perf_counter() - self.context.meter.started, 1e-3) / 3600
        return [{"bytes_network": self.pool.nbytes, "network_gb_per_hour": self.pool.nbytes / 1e9 / hours}]


def _is_game(context: Context) -> bool:
    described = context.parts.environment
    return is_competitive(context.run) or bool(described["two_players"] or (described["team"] or {}).get("turns"))


class NoProgressAlarm(Service):
    """Warns when the return is still that of random play after half of the budget."""

    def start(self, context: Context) -> None:
        """See `Service.start`."""
        self.context = context
        list_causes = partial(list_causes_of_no_progress, context.run, context.parts.description)
        self.check: StillRandom = StillRandom(context.run, context.facts.returns if context.facts else (), list_causes)
        if context.previous is not None and not context.environment_changed:
            self.check = next(s.check for s in context.previous.services if isinstance(s, NoProgressAlarm))
        elif context.loaded is not None or _is_game(context):
            self.check.over = True  # there is no random play to compare with

    def poll(self) -> None:
        """See `Service.poll`."""
        episodes = self.context.meter.episodes
        if warning := self.check.poll(self.context.steps, episodes.returns, episodes.count):
            warn("learning", warning, self.context.log, alarm="no progress")


class EarlyEndAlarm(Service):
    """Warns when the policy seems to end episodes in order to avoid negative rewards."""

    def start(self, context: Context) -> None:
        """See `Service.start`."""
        self.context, self.seen = context, 0
        self.check: EndsEarly = EndsEarly(context.run.total_steps)
        self.check.over = context.facts is None or not context.facts.penalizes_termination
        if context.previous is not None and not context.environment_changed:
            self.check = next(s.check for s in context.previous.services if isinstance(s, EarlyEndAlarm))
        self.check.over |= _is_game(context)

    def poll(self) -> None:
        """See `Service.poll`."""
        episodes = self.context.meter.episodes
        if episodes.count == self.seen or episodes.success_rate:  # an environment that reports success has a goal
            return
        self.seen = episodes.count
        if warning := self.check.poll(self.context.steps, episodes.returns, episodes.lengths):
            warn("learning", warning, self.context.log, alarm="episodes end early")
