"""The kind of learner whose gradients are of fresh rollouts."""

from __future__ import annotations

from dataclasses import replace

from slipstream.config.process_layout import ProcessLayout, Topology
from slipstream.config.run import Run
from slipstream.config.values import Json
from slipstream.errors import ConfigError
from slipstream.learners.gradients.options import HYPERPARAMETERS, list_decisions, list_hubs
from slipstream.planning.decisions.ppo import PPO_DECISIONS
from slipstream.planning.decisions.short_rollouts import SHORT_ROLLOUT_DECISIONS
from slipstream.planning.learner_kind import ExplorationNoise, LearnerKind
from slipstream.planning.race_profile import RaceProfile

POLICY_GRADIENT = RaceProfile("policy gradient", can_be_refined=True, has_faster_long_runs=True)
RECURRENT = RaceProfile("recurrent", step_seconds=1e-4, least_steps=50_000)
TABLES = RaceProfile("tables", step_seconds=1.5e-4, least_steps=50_000, can_be_refined=True)
TOPOLOGIES = {None: Topology.QUEUE, "rounds": Topology.ROUNDS, "independent": Topology.INDEPENDENT}  # by schedule


class Kind(LearnerKind):
    """Workers learn under an update rule, or actors fill a learner's queue."""

    hyperparameters = HYPERPARAMETERS
    decisions = list_decisions(*PPO_DECISIONS, *SHORT_ROLLOUT_DECISIONS)
    noise = ExplorationNoise.POLICY
    has_rollouts = True
    takes_constraints = True
    trains_network = True
    takes_tables = True
    race_profiles = (POLICY_GRADIENT, RECURRENT, TABLES)

    def make_builder(self, run: Run) -> object:
        from slipstream.learners.gradients.builder import GradientBuilder
        from slipstream.learners.on_policy.storage import add_rollout_queue

        return GradientBuilder(run, add_rollout_queue)

    def lay_out_processes(self, run: Run) -> ProcessLayout:
        if self.algorithm.SPLIT or run.split.schedule is not None:
            return ProcessLayout(TOPOLOGIES[run.split.schedule], list_hubs(run.replay.learners))
        if run.has_owner:
            return ProcessLayout(Topology.INDEPENDENT, list_hubs(1))
        rule = run.update_rule
        several = run.workers != 1
        if not rule.served:
            return ProcessLayout(Topology.WORKERS, joint_batch=several and rule.meets)
        waits_for_all = run.server_waits or (run.rule.quorum == run.workers and run.rule.max_staleness == 0)
        return ProcessLayout(Topology.SERVER, ("server",), several and (rule.meets or waits_for_all))

    def raise_limits(self, run: Run, given: frozenset[str], agents: int) -> Run:
        """Make room for every actor's rollout and the one in its queue."""
        if run.processes.topology is not Topology.QUEUE or "split.max_lag" in given:
            return run
        workers = run.workers if isinstance(run.workers, int) else 1
        lag = 2 * run.updates_per_batch * -(-workers // max(1, run.split.batch))
        return replace(run, split=replace(run.split, max_lag=max(run.split.max_lag, lag)))

    def check_options(self, run: Run, changed: Json) -> None:
        if run.processes.has_learner:
            _check_rollout_queue(run)

    def count_gradient_samples(self, run: Run) -> int:
        workers = run.worker_count if run.processes.has_learner else 1
        return int(workers * run.copies * run.algo.rollout_steps // max(1, vars(run.algo).get("minibatches", 1)))

    def choose_race_profile(self, run: Run) -> RaceProfile:
        if run.net.core != "none":
            return RECURRENT
        return TABLES if run.net.has_tables else POLICY_GRADIENT


def _check_rollout_queue(run: Run) -> None:
    """Check that the actors can have a whole batch in flight, within the largest policy lag."""
    split = run.split
    if run.slots_per_actor < 1:
        least = -(-run.updates_per_batch * run.worker_count // split.batch)
        raise ConfigError(
            f"split.max_lag: {split.max_lag} is less than the {least} updates made of the rollouts that "
            f"{run.worker_count} actors collect at the same time; raise it or split.batch"
        )
    in_flight = run.slots_per_actor * run.worker_count
    if run.batch_rollouts > in_flight:
        raise ConfigError(
            f"split.batch: {split.batch} rollouts are more than the {in_flight} that {run.worker_count} "
            "actors can have in flight; raise split.queue"
        )
