"""A run as a chain of segments: each continues the last one's checkpoint, with other options or after a turn."""

from __future__ import annotations

import dataclasses
import math
from collections.abc import Callable
from pathlib import Path

from slipstream.assembly.networks import compute_path
from slipstream.assembly.user_code.user_objects import (
    capture_modules,
    override_env_kwargs,
    separate_large_arguments,
)
from slipstream.config.files import list_differences, load_config, run_from_dict
from slipstream.config.machine import count_usable_cores
from slipstream.config.options import Split
from slipstream.config.process_layout import Topology
from slipstream.config.registry import find_algorithm
from slipstream.config.run import Run
from slipstream.config.scenarios.lists import Split as ListName
from slipstream.config.scenarios.lists import list_scenarios, refuse_overridden_arguments
from slipstream.config.user_code.argument_values import are_same
from slipstream.config.user_code.user_objects import CallIdentity, UserObjects
from slipstream.config.values import Json, flatten_options, fold_case, nest_options
from slipstream.envs.core import instances
from slipstream.errors import ConfigError, RunFailed
from slipstream.evaluation.finished.fresh_episodes import VerdictLimits
from slipstream.evaluation.protocol.control import Control
from slipstream.evaluation.seen_data import DATA_OPTIONS, refuse_seen_test
from slipstream.planning.batch import raise_limits_for_workers
from slipstream.planning.checks import check_resumed, check_run
from slipstream.planning.completion import complete_run
from slipstream.planning.decisions.short_rollouts import imply_replays
from slipstream.planning.devices import MIN_IMAGE_FEATURES, choose_device
from slipstream.planning.plan import Plan
from slipstream.planning.time_limits import get_time_limit
from slipstream.planning.timeline import Timeline
from slipstream.processes.launcher import Launcher
from slipstream.processes.simulator_pool import close_pool, find_open_pool, find_other_nodes, open_pool
from slipstream.store import checkpoint
from slipstream.training.answer.conclusion import add_verdict, count_trained_steps
from slipstream.training.answer.peak import PeakPolicy
from slipstream.training.answer.target_check import PAUSE_FRACTION, TargetCheck
from slipstream.training.callbacks import Callbacks
from slipstream.training.cluster.autoscaler import explain_shortage, grow_cluster
from slipstream.training.cluster.connection import connect, count_node_cores
from slipstream.training.session.context import Context
from slipstream.training.session.result import Result
from slipstream.training.session.resumption import Resumption
from slipstream.training.session.session import Session
from slipstream.training.session.speed import choose_workers
from slipstream.training.session.start import Start
from slipstream.workers.job import Job

START_SECONDS = 2.0  # of a call's start that do not count towards `limits.max_seconds`
PLAYED_IN: dict[str, ListName] = {"env_kwargs": "train", "evaluate_env_kwargs": "test"}


class Segments:
    """The segments of one call of `train` or `resume`; `start` or `resume` opens the first."""

    def __init__(
        self,
        show: str,
        launcher: Launcher | None,
        callbacks: Callbacks,
        local_actor: Callable[[Job], None] | None = None,
        deadline: float = math.inf,
    ) -> None:
        self.local_actor, self.deadline = local_actor, deadline
        self.is_brief = False
        self.timeline = Timeline()
        self.show, self.launcher, self.callbacks = fold_case(show), launcher, callbacks
        self.control: Control | None = None  # of the verdict's test, before training

    @property
    def directory(self) -> Path:
        """The run directory."""
        return self.session.context.directory

    def start(self, run: Run, objects: UserObjects, directory: Path, plan: Plan | None = None) -> Segments:
        """Open a new run."""
        context = Context(run, objects, directory, first_step=run.first_step, facts=plan.facts if plan else None)
        self.session = Session(Start(context, plan), self.show, self.launcher, [PeakPolicy(), self.callbacks])
        self.callbacks.bind(context)
        return self

    def resume(
        self, directory: Path, objects: UserObjects, settings: Json, previous: Context | None = None
    ) -> Segments:
        """Open a run at its newest checkpoint, with `settings` over its options."""
        loaded, old = checkpoint.load_newest(directory), load_config(directory / "config.yaml")
        if settings.get("device") == "auto":
            settings = settings | {"device": _choose_stored_device(old, objects, loaded.state["parts"])}
        new = apply_overrides(old, settings, objects, directory)
        if new.workers == "auto":
            new = choose_fastest_workers(lambda workers: dataclasses.replace(new, workers=workers), objects)
        check_resumed(old, new)
        objects = capture_modules(new, objects)
        if loaded.state["steps"] >= new.total_steps:
            raise ConfigError(
                f"total_steps: the run has {loaded.state['steps']:,} of its {new.total_steps:,} steps; "
                "give a larger --total-steps to continue"
            )
        context = Context(new, objects, directory, loaded, previous, first_step=loaded.state["steps"])
        if previous is not None:
            context.seconds_before, context.first_step, previous.previous = previous.seconds, previous.first_step, None
        start = Resumption(context, loaded, list_differences(old, new))
        self.session = Session(start, self.show, self.launcher, [PeakPolicy(), self.callbacks])
        self.callbacks.bind(context)
        return self

    def run(self) -> Result:
        """Run the open segment and all that follow it. They get a pool of their own if the call has none."""
        context = self.session.context
        if not (context.run.uses_pool or context.run.cluster) or find_open_pool(context.run, context.objects):
            return self._run_segments()
        objects = context.objects = dataclasses.replace(context.objects, call=CallIdentity())
        open_pool(objects, self.launcher)
        try:
            return self._run_segments()
        finally:
            close_pool(objects)

    def _run_segments(self) -> Result:
        while True:
            session, self.launcher = self.session, None
            session.context.local_actor = self.local_actor
            session.context.is_brief = self.is_brief or self.deadline < math.inf
            limit = session.context.run.limits.max_seconds or math.inf
            session.context.deadline = min(self.deadline, self.timeline.begun + limit + START_SECONDS)
            result, context = session.run(), session.context
            if context.meter.episodes.met_target is not None and context.next_options is None:
                check = TargetCheck(context, result, lambda: bool(self.callbacks.progress.ending))
                if check.confirm_target():
                    return check.mark_solved(session.created)
                if result.steps < context.run.total_steps and not (check.is_over or context.stop_reason):
                    context.next_options = {}
                    context.first_target_step = int((1 + PAUSE_FRACTION) * result.steps) + 1
            if context.next_options is None or self.callbacks.progress.ending:
                return result
            self.resume(context.directory, context.objects, context.next_options, context)
            self.session.notebook = session.notebook
            self.session.created = session.created
            self.session.context.first_target_step = context.first_target_step

    def run_with_verdict(self) -> Result:
        """Run all segments, and then judge the policy."""
        facts = self.session.context.facts
        result = self.run()
        self.timeline.take_limit(self.session.context.run)
        refusal = "the run was asked to stop" if self.callbacks.progress.ending else ""
        limits = VerdictLimits(self.timeline, count_trained_steps(result), refusal, control=self.control)
        return add_verdict(result, limits, self.show, facts)


def _choose_stored_device(run: Run, objects: UserObjects, parts: Json) -> str:
    """Decide `device: auto` for a stored run, by the description of its network."""
    features = math.prod(parts["observations"]["shape"])
    has_large_images = parts["observations"]["dtype"] == "uint8" and features >= MIN_IMAGE_FEATURES
    is_custom = objects.torso is not None or "." in run.net.torso
    return choose_device(run, features, is_custom or has_large_images, compute_path.covers_original(run))[0]


def apply_overrides(old: Run, settings: Json, objects: UserObjects, directory: Path) -> Run:
    """Apply `settings` to a run's options, and check the result."""
    if settings.get("scenarios"):  # without its list, training would draw the test's scenarios too
        settings = settings | {"scenarios": old.scenarios | settings["scenarios"]}
    new = override_env_kwargs(
        separate_large_arguments(run_from_dict(nest_options(settings), old), objects), objects, directory
    )
    if isinstance(objects.env, instances.Instance) and list_differences(
        old, dataclasses.replace(old, env_kwargs=new.env_kwargs)
    ):
        objects.env(**new.env_kwargs)
    _refuse_unplayed_changes(old, new, objects, is_list_given="scenarios" in settings)
    asked = flatten_options(nest_options(settings))
    if implied := imply_replays(new, asked):
        new = run_from_dict(nest_options(implied), new)
    if settings.keys() & DATA_OPTIONS:
        refuse_seen_test(new, objects, directory)
    rule = (new.update, new.compress, new.rule) != (old.update, old.compress, old.rule) or "update" in asked
    if not find_algorithm(new.algorithm).SPLIT and rule and not any(name.startswith("split.") for name in asked):
        new = dataclasses.replace(new, split=Split())  # the rule takes the place of the learner
    elif new.cluster and new.processes.topology is Topology.ROUNDS and "split.schedule" not in asked:
        new = dataclasses.replace(new, split=Split(schedule="independent", batch=old.worker_count))
    # Only the limits follow the workers: the batch of a stored run keeps its options.
    new = raise_limits_for_workers(new, frozenset(asked)) if new.workers != old.workers else new
    cores = join_cluster(new, new.workers) if new.cluster and not (new.workers and find_other_nodes(objects)) else 0
    return complete_run(dataclasses.replace(new, workers=new.workers or cores), objects.explicit.intersection(asked))


def _refuse_unplayed_changes(old: Run, new: Run, objects: UserObjects, is_list_given: bool) -> None:
    for option, split in PLAYED_IN.items():
        before = vars(old)[option]
        changed = {name: value for name, value in vars(new)[option].items() if not are_same(value, before.get(name))}
        if changed:
            refuse_overridden_arguments(option, changed, list_scenarios(new, objects, split), is_list_given)


def join_cluster(run: Run, workers: object = None) -> int:
    """Join the run's cluster, and return its free cores. Without any, a single run begins on this machine.

    An autoscaler is first asked for the CPUs of the `workers` that the user has chosen, or else for one node.

    Raises:
        ConfigError: there is no cluster.
        RunFailed: a time budget would have no core.
    """
    check_run(run)  # before anybody waits for a network
    connect(run.cluster)
    grow_cluster(workers if isinstance(workers, int) and not run.waits else 0, 0, get_time_limit(run))
    cores = sum(count_node_cores().values())
    if run.time_budget and not cores:
        raise RunFailed(explain_shortage())
    return cores or count_usable_cores()


def choose_fastest_workers(with_workers: Callable[[int], Run], objects: UserObjects) -> Run:
    """Try each number of workers briefly, and return the run with the fastest."""

    def train(run: Run, directory: Path) -> Result:
        directory.mkdir()
        if run.cluster:  # each number of workers reserves its own CPUs
            own = dataclasses.replace(objects, call=CallIdentity())
            return Segments("none", None, Callbacks()).start(run, own, directory).run()
        return Segments("none", None, Callbacks()).start(run, objects, directory).session.run()

    return complete_run(with_workers(choose_workers(train, lambda workers: complete_run(with_workers(workers)))))
