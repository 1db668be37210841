"""The batch belongs to the run: how a new run's batch is divided among as many workers as can help.

A preset or a derived configuration is written for a reference number of workers. With another number, the options that
the user has not given change so that the number and the size of the updates stay the same.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, replace

from slipstream.config.facts import Facts
from slipstream.config.options import Split
from slipstream.config.registry import find_algorithm, find_rule, get_defaults_name
from slipstream.config.run import Run
from slipstream.errors import ConfigError
from slipstream.planning.completion import complete_run
from slipstream.planning.decisions.batches import MIN_COPIES
from slipstream.planning.decisions.conditions import REFERENCE_WORKERS
from slipstream.planning.learner_kind import MIN_SIMULATORS, find_learner
from slipstream.planning.throughput import (
    MAX_SHARDS,
    MIN_CORES,
    MIN_SHARD_ROWS,
    Costs,
    choose_layout,
    count_batch_samples,
)
from slipstream.planning.vector_layout import MAX_ACTORS, lay_out_vector

LIGHT_COPIES, LIGHT_STEPS = 8, 60  # a small network acts fastest on this many environments; the shortest rollouts then
ROUNDS_QUEUE = 2  # with less, an actor often waits while a core is idle
SEARCH_WORKERS = 2  # of a batched simulator: one plays a generation, and the other a test
ACTORS_PER_CORE = 2  # of an inference server: one steps while the other is served
DEVICE_BATCH_TOLERANCE = 0.02  # by which a GPU's batch may differ in size, so that every other core has an actor

# The most workers that are started unasked, and why more would not help.
MAX_WORKERS = {
    "replay": (4, "the learner limits the speed"),
    "stale": (8, "more workers would make gradients staler"),
    "minibatches": (4, "more workers would make gradients staler"),
    "sync": (16, "more workers would spend their time averaging gradients"),
}
INDIVISIBLE = "the batch does not divide into more rollouts of a useful length"

Sized = tuple[Run, list[str]]  # and the lines for the user


@dataclass(frozen=True)
class BatchPlan:
    """Adapts a configuration from its reference number of workers to another number, keeping its batch.

    Attributes:
        run: the user's options over a preset or a derived configuration.
        given: the dotted names of the user's options.
        workers: the reference number.
        update: the update rule for which `algo.minibatches` was chosen.
        fixed: the reference number is also the most that help.
        sized: the user has set the size of the batch, by the workers together with the shape of their rollouts.
        most_copies: in one worker, where the environment has a limit.
        agents: the number of agents in one environment, if that is known.
        light: the network is small, so that one learner keeps up with several actors.
        costs: those of a light network's run, if they were measured.
    """

    run: Run
    given: frozenset[str]
    workers: int = REFERENCE_WORKERS
    update: str = "lock"
    fixed: bool = False
    sized: bool = False
    most_copies: int | None = None
    agents: int = 1
    light: bool = False
    costs: Costs | None = None

    def for_cores(self, cores: int) -> Sized:
        """Adapt the run to a machine, with the user's number of workers or else the most that help."""
        run = self.run
        learner = find_learner(run.algorithm)
        if not learner.has_rollouts:
            return learner.lay_out_workers(run, self.given, cores)
        asked = run.workers if "workers" in self.given else 0
        if asked == "auto" or run.exclusive or asked < 0 or run.copies < 1 or run.algo.rollout_steps < 1:
            return raise_limits_for_workers(
                run, self.given
            ), []  # measured later, nothing to choose, or for `complete_run` to refuse
        if run.waits:
            return self._add_workers_for_simulators(asked, cores)
        if balanced := self._balance_cores(asked, cores):
            return balanced
        if asked:
            return self._describe_batch(self.for_workers(asked))
        most, why = self._count_max_workers()
        room = self._count_room_for_workers(cores)
        for workers in range(max(min(room, most), self._count_min_workers()), 0, -1):
            made = self.for_workers(workers)
            if made.split.schedule == "rounds" and workers == cores > 4:
                continue  # the learner needs a core
            if self._keeps_updates(made) and _is_valid_run(made):
                break
        else:
            made = self.for_workers(min(cores, self.workers))
        made, lines = self._describe_batch(made)
        if (idle := cores - made.worker_count - len(made.processes.hubs)) > 0:
            why = why if made.worker_count == most else INDIVISIBLE
            lines.append(f"{idle} of {cores} cores stay unused, as {why}; workers sets another number")
        return made, lines

    def for_vector(self, cores: int, facts: Facts) -> Sized:
        """Adapt the run of a simulator that steps a batch in one call. On a GPU, one process owns it."""
        run = self.run
        is_large = run.copies >= MIN_COPIES and not facts.expensive
        is_searched = not find_learner(run.algorithm).has_rollouts and run.copies > 1
        given = self.given if run.workers else self.given - {"workers"}
        if not (is_large and get_defaults_name(run.algorithm) == "ppo") or run.workers == "auto":
            if "workers" not in given and (facts.is_on_device or is_searched):
                workers = 1 if facts.is_on_device else min(cores, SEARCH_WORKERS)
                return replace(self, run=replace(run, workers=workers), given=given | {"workers"}).for_cores(cores)
            return self.for_cores(cores)
        lines: list[str] = []
        scheduled = replace(self, light=True)._choose_schedule(replace(run, workers=REFERENCE_WORKERS))
        run = replace(scheduled, workers=run.workers)
        if self.costs is not None and run.split.schedule == "rounds" and not run.has_owner:
            run, lines = lay_out_vector(run, given, self.costs, cores, facts.is_on_device)
        elif "workers" not in given and run.has_owner and not facts.is_on_device:
            run = replace(run, workers=min(MAX_ACTORS, self._count_room_for_workers(cores)))
        elif "workers" not in given:
            run = replace(
                run, workers=1 if facts.is_on_device or run.processes.has_learner else min(cores, REFERENCE_WORKERS)
            )
        if run.split.schedule == "independent" and "split.batch" not in given:
            batch = -(-run.worker_count // ACTORS_PER_CORE) if run.is_served else run.worker_count
            run = replace(run, split=replace(run.split, batch=batch))
        run, described = self._describe_batch(raise_limits_for_workers(run, given))
        return run, [*described, *lines]

    def _balance_cores(self, workers: int, cores: int) -> Sized | None:
        """Divide a large machine among actors and the learner's shards by their costs; None if they are unknown."""
        if self.costs is None or cores < MIN_CORES or self.for_workers(workers or 2).split.schedule != "rounds":
            return None
        counts = [workers] if workers else range(2, cores)
        runs = [run for run in map(self.for_workers, counts) if workers or self._keeps_updates(run)]
        runs = [sharded for run in runs if _is_valid_run(run) for sharded in self._list_shardings(run, cores)]
        if not runs:
            return None
        made, lines = self._describe_batch(choose_layout(runs, self.costs, cores))
        step, gradient = 1e6 * self.costs.step, 1e6 * self.costs.gradient
        if made.split.shards > 1:
            costs = f"a step takes {step:.0f} us, and a sample's gradient {gradient:.1f} us"
            lines.append(f"the learner has {made.split.shards} cores (split.shards), as {costs}")
        if not workers and (idle := cores - made.worker_count - made.split.shards) > 0:
            lines.append(f"{idle} of {cores} cores stay unused, as they would only wait; workers sets another number")
        return made, lines

    def _list_shardings(self, run: Run, cores: int) -> list[Run]:
        """List the run with each number of shards that has cores and enough rows."""
        if "split.shards" in self.given:
            return [run] if run.worker_count + run.split.shards <= cores else []
        rows = count_batch_samples(run) // run.algo.minibatches
        assert self.costs is not None
        physical_cores = (cores - run.worker_count) // self.costs.threads_per_core
        most = max(1, min(physical_cores, rows // MIN_SHARD_ROWS, MAX_SHARDS))
        return [replace(run, split=replace(run.split, shards=shards)) for shards in range(1, most + 1)]

    def for_workers(self, workers: int) -> Run:
        """Divide the run's batch among this many workers."""
        if not find_learner(self.run.algorithm).has_rollouts:
            return replace(self.run, workers=workers)
        run = self._choose_schedule(replace(self.run, workers=workers))
        if self.sized or run.has_replay:
            pass
        elif _has_joint_batch(run):
            run = self._resize_rollouts(run, self._batch / workers)
            run = self._set_unstated(run, minibatches=self._minibatches)
        elif _has_own_batches(run) and _has_minibatches(run):
            run = self._split_batch(run)
        elif _has_minibatches(run):
            minibatches = max(1, round(self._minibatches / workers))
            run = self._set_unstated(
                self._resize_rollouts(run, self._batch * minibatches / self._minibatches), minibatches=minibatches
            )
        if run.split.schedule == "independent" and "split.batch" not in self.given and _has_minibatches(run):
            run = replace(run, split=replace(run.split, batch=workers))
        return raise_limits_for_workers(run, self.given, self.agents)

    # -- the reference -------------------------------------------------------------------------------

    @property
    def _batch(self) -> int:
        """Steps of all environments in the rollouts that the reference workers collect at the same time."""
        return int(self.workers * self.run.copies * self.run.algo.rollout_steps)

    @property
    def _minibatches(self) -> int:
        """Updates that one epoch over `_batch` makes."""
        run = self.run
        each = int(vars(run.algo).get("minibatches", 1))
        if run.net.core != "none" and self.most_copies != 1:  # a single simulation has an unknown number of agents
            each = min(each, run.copies * self.agents)  # minibatches are whole sequences
        joint = _has_joint_batch(run) if "algo.minibatches" in self.given else find_rule(self.update).meets
        return max(1, each if joint else each * self.workers)

    @property
    def _shortest(self) -> int:
        """The shortest rollouts that cost little: twice the horizon of GAE, which is 1 / (1 - gamma lambda)."""
        hyper = vars(self.run.algo)
        decay = hyper["gamma"] * hyper.get("gae_lambda", 1.0)
        return int(min(hyper["rollout_steps"], max(15, 2 / max(1 - decay, 1e-9))))

    def _count_max_workers(self) -> tuple[int, str]:
        run = self.for_workers(self.workers + 1)
        if self.fixed and not (run.cluster or run.has_owner):
            return self.workers, "this configuration does not gain from more workers"
        if run.is_served and not run.has_replay:
            return 1024, INDIVISIBLE
        if run.cluster or run.split.schedule is not None or (_has_own_batches(run) and _has_minibatches(run)):
            return 1024, INDIVISIBLE
        controlled = vars(run.algo).get("desired_kl") and not self.light  # the learning rate falls as policy lag grows
        kind = (
            "sync" if _has_joint_batch(run) else "minibatches" if _has_minibatches(run) and not controlled else "stale"
        )
        return MAX_WORKERS["replay" if run.has_replay else kind]

    def _count_room_for_workers(self, cores: int) -> int:
        """The owner of a device needs a core of its own."""
        run = self.for_workers(self.workers)
        if not run.has_owner:
            return cores
        return max(1, cores - 1) * (ACTORS_PER_CORE if run.is_served else 1)

    def _count_min_workers(self) -> int:
        """Count the fewest workers that keep the planned updates under the user's options, even on fewer cores."""
        return 1 if self._keeps_updates(self.for_workers(1)) else self.workers

    def _keeps_updates(self, run: Run) -> bool:
        """Whether the updates are the reference's, from rollouts of a useful length."""
        steps, workers = run.copies * run.algo.rollout_steps, run.worker_count
        if run.algo.rollout_steps < self._shortest:
            return False
        if _has_joint_batch(run):
            return bool(abs(workers * steps / self._batch - 1) <= DEVICE_BATCH_TOLERANCE * run.has_owner)
        if _has_own_batches(run) and _has_minibatches(run):
            return bool(run.cluster) or workers <= 4 * run.split.batch  # the policy lag, in batches
        if _has_minibatches(run):
            parts = min(run.algo.minibatches, run.copies * self.agents if run.net.core != "none" else steps)
            return bool(steps * self._minibatches == self._batch * parts)
        return True

    # -- another number of workers -------------------------------------------------------------------

    def _choose_schedule(self, run: Run) -> Run:
        """Add a separate learner if that is faster and the user has not chosen an update rule."""
        choices = ("update", "compress", "rule.", "split.schedule", "split.max_lag")
        chosen = any(name.startswith(choices) for name in self.given)
        split = run.split
        suited = ("ppo", "appo", "impala") if run.waits or run.is_served else ("ppo",)
        if chosen or run.population > 1 or get_defaults_name(run.algorithm) not in suited:
            pass
        elif run.waits or (run.cluster and (self.light or run.has_owner)):
            split = replace(split, schedule="independent")
        elif run.has_owner:
            split = replace(split, schedule="independent" if run.is_served or "split.batch" in self.given else "rounds")
        elif self.light and run.worker_count > 1 and run.backend == "process":
            split = replace(
                split, schedule="rounds", queue=split.queue if "split.queue" in self.given else ROUNDS_QUEUE
            )
        if split.schedule is None:
            return run
        if "split.max_lag" not in self.given:  # a preset's is for the queue that the schedule replaces
            split = replace(split, max_lag=Split.max_lag)
        return replace(run, split=split, update=run.update if "update" in self.given else "lock")

    def _resize_rollouts(self, run: Run, steps: float) -> Run:
        """Resize each worker's rollout to about `steps`: fewer environments first, then shorter rollouts."""
        total, reference = max(1, round(steps)), self.run
        if "copies" not in self.given:
            length, most = reference.algo.rollout_steps, self.most_copies or total
            if self.light and "algo.rollout_steps" not in self.given:
                length = min(length, LIGHT_STEPS)
                most = min(most, max(1, LIGHT_COPIES // self.agents, self.workers * reference.copies))
            most = max(1, min(most, total // length))
            if run.net.core != "none" and _has_joint_batch(run) and _has_minibatches(run):
                most = max(most, min(reference.copies, -(-self._minibatches // self.agents)))
            group = run.group_size
            most = max(group, most - most % group)
            exact = next((n for n in range(most, 0, -group) if total % n == 0), 0)
            run = replace(run, copies=exact if 2 * exact > most else most)
        return self._set_unstated(run, rollout_steps=max(1, round(steps / run.copies)))

    def _split_batch(self, run: Run) -> Run:
        """Split a learner's batch into smaller rollouts, so that the policy lag does not grow with the actors."""
        if "split.batch" in self.given:
            return run
        steps = run.copies * run.algo.rollout_steps
        for parts in range(run.worker_count // REFERENCE_WORKERS, 1, -1):
            made = self._resize_rollouts(run, steps / parts)
            if parts * made.copies * made.algo.rollout_steps == steps and made.algo.rollout_steps >= self._shortest:
                return replace(made, split=replace(made.split, batch=parts * run.split.batch))
        return run

    def _add_workers_for_simulators(self, workers: int, cores: int) -> Sized:
        """An environment that waits off the CPU gets a worker of its own."""
        copies = self.run.copies if "copies" in self.given else 1
        per_worker = sorted(name for name in self.given if name.startswith(("rule.", "split.max_lag")))
        if workers and copies > 1 and per_worker:
            run, lines = self._describe_batch(self.for_workers(workers))
            why = f"a worker's {copies} environments take turns, as {per_worker[0]} is given for {workers} workers"
            advice = f"workers={workers * copies} with copies=1 would step them at the same time"
            return run, [*lines, f"steps wait off the CPU, and {why}; {advice}"]
        most = max(1, min(cores, self._batch // self._shortest))
        count = workers * copies or max(
            copies, MIN_SIMULATORS, *(n for n in range(1, most + 1) if self._batch % n == 0)
        )
        alone = replace(self, given=self.given - {"copies"}, most_copies=1, sized=False)
        run = alone._choose_schedule(replace(self.run, workers=count))
        if run.split.schedule == "independent" and _has_minibatches(run):
            batch = self._batch // (self.workers if find_algorithm(run.algorithm).SPLIT else 1)
            steps = next(n for n in range(self._shortest, batch + 1) if batch % n == 0)
            run = self._set_unstated(replace(run, copies=1), rollout_steps=min(steps, run.algo.rollout_steps))
            if "split.batch" not in self.given:
                run = replace(run, split=replace(run.split, batch=max(1, round(batch / run.algo.rollout_steps))))
        else:
            run = replace(alone.for_workers(count), copies=1)
        run = run.with_measured(processes_per_worker=copies if workers else 1)
        run, lines = self._describe_batch(raise_limits_for_workers(run, self.given, self.agents))
        opened = f"each of {count} environments has its own {run.backend}; workers sets their number"
        return run, [f"steps wait off the CPU (waits), so {opened}", *lines]

    def _set_unstated(self, run: Run, **hyper: int) -> Run:
        """Set those hyperparameters that the algorithm has and the user has not stated."""
        free = {name: n for name, n in hyper.items() if name in vars(run.algo) and f"algo.{name}" not in self.given}
        return replace(run, algo=replace(run.algo, **free))

    def _describe_batch(self, run: Run) -> Sized:
        if not (_has_minibatches(run) or _has_joint_batch(run)):
            return run, []
        shape = f"{run.workers} x {run.copies} environments, rollouts of {run.algo.rollout_steps} steps"
        how = {
            "rounds": "a learner learns from one of each actor while the actors collect the next",
            "independent": f"a learner learns from the first {run.split.batch} that arrive",
            None: f"a learner takes {run.split.batch} at a time"
            if _has_own_batches(run)
            else f"update rule {run.update}",
        }[run.split.schedule]
        return run, [f"{shape}; {how}"]


def raise_limits_for_workers(run: Run, given: frozenset[str], agents: int = 1) -> Run:
    """Raise the limits that the user has not `given` as far as the run's workers need."""
    return find_learner(run.algorithm).raise_limits(run, given, agents)


def _has_minibatches(run: Run) -> bool:
    return not run.has_replay and "minibatches" in vars(run.algo)


def _has_own_batches(run: Run) -> bool:
    """Whether a learner makes its batches by `split`, and not as an update rule would."""
    return run.processes.has_learner and not run.has_rule_on_device


def _has_joint_batch(run: Run) -> bool:
    """Whether a batch consists of the rollouts of all workers."""
    if _has_own_batches(run):
        return run.split.schedule == "rounds" or (run.split.schedule is not None and _has_minibatches(run))
    return find_rule(run.update).meets


def _is_valid_run(run: Run) -> bool:
    with suppress(ConfigError):
        complete_run(run)
        return True
    return False
