"""The kind of learner that samples from a replay buffer."""

from __future__ import annotations

from dataclasses import replace

from slipstream.config.contracts import Algorithm
from slipstream.config.process_layout import ProcessLayout, Topology
from slipstream.config.registry import find_sampler
from slipstream.config.run import Run
from slipstream.config.values import Json
from slipstream.errors import ConfigError
from slipstream.learners.gradients.options import HYPERPARAMETERS, list_decisions, list_hubs
from slipstream.planning.decisions.off_policy import OFF_POLICY_DECISIONS
from slipstream.planning.learner_kind import FRUGAL_STEP_SECONDS, ExplorationNoise, LearnerKind, refuse_cheap_batch
from slipstream.planning.plan import Plan
from slipstream.planning.race_profile import RaceProfile


class Kind(LearnerKind):
    """Actors fill the buffer, and one or more learners sample from it."""

    hyperparameters = HYPERPARAMETERS
    decisions = list_decisions(*OFF_POLICY_DECISIONS)
    noise = ExplorationNoise.POLICY
    has_rollouts = True
    takes_constraints = True
    trains_network = True
    race_profiles = (
        RaceProfile(
            "off-policy",
            FRUGAL_STEP_SECONDS,
            least_seconds=6.0,
            takes_shared_steps=True,
            is_frugal=True,
            judged_steps=4_000,
            takes_further_cores=False,
        ),
    )

    def __init__(self, algorithm: Algorithm) -> None:
        super().__init__(algorithm)
        self.takes_tables = algorithm.critics is None

    def make_builder(self, run: Run) -> object:
        from slipstream.learners.gradients.builder import GradientBuilder
        from slipstream.learners.replay_buffer.storage import add_replay_buffer

        return GradientBuilder(run, add_replay_buffer)

    def lay_out_processes(self, run: Run) -> ProcessLayout:
        return ProcessLayout(Topology.REPLAY, list_hubs(run.replay.learners))

    def raise_limits(self, run: Run, given: frozenset[str], agents: int) -> Run:
        if "replay.capacity" in given:
            return run
        workers = run.workers if isinstance(run.workers, int) else 1
        least = run.least_rows * workers * run.copies * agents
        return replace(run, replay=replace(run.replay, capacity=max(run.replay.capacity, least)))

    def check_options(self, run: Run, changed: Json) -> None:
        replay = run.replay
        find_sampler(replay.kind)
        if replay.start > replay.capacity:
            raise ConfigError(
                f"replay.start: {replay.start} is more than replay.capacity {replay.capacity}: it would never be "
                "reached"
            )
        if run.chain is not None:
            _check_sequences(run)
        if run.replay_rows < run.least_rows:
            raise ConfigError(
                f"replay.capacity: {replay.capacity} is too small for {run.worker_count} actors with "
                f"{run.copies} copies each: the minimum is {run.least_rows * run.worker_count * run.copies}"
            )

    def count_gradient_samples(self, run: Run) -> int:
        return run.replay.batch

    def check_candidate(self, plan: Plan, actions: str, is_corrected: bool) -> None:
        algorithm = self.algorithm
        refuse_cheap_batch(plan.facts)
        if algorithm.by_value and not algorithm.has_q_values_for(actions):
            raise ConfigError(f"{algorithm.name} has no Q-values for these actions")
        if algorithm.critics and plan.facts and not (plan.facts.bounded or is_corrected):
            raise ConfigError(f"{algorithm.name} needs actions with finite bounds")


def _check_sequences(run: Run) -> None:
    replay = run.replay
    if replay.sequence < run.algo.rollout_steps:
        raise ConfigError(
            f"replay.sequence: {replay.sequence} is less than algo.rollout_steps {run.algo.rollout_steps}, at which "
            "sequences begin: some steps would never be learned from"
        )
    if replay.batch % replay.sequence:
        raise ConfigError(f"replay.batch: {replay.batch} transitions are not whole sequences of {replay.sequence}")
