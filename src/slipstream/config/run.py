"""The configuration of a run, and all that follows from its options alone."""

from __future__ import annotations

import os
from dataclasses import dataclass, fields, replace
from typing import Any

from slipstream.config.contracts import Algorithm, UpdateRule
from slipstream.config.exploration import OWN_BONUS, OWN_WEIGHT, WEIGHTS
from slipstream.config.options import (
    Chain,
    Rule,
)
from slipstream.config.process_layout import ProcessLayout
from slipstream.config.registry import find_algorithm, find_rule, get_hyperparameter_class
from slipstream.config.run_options import EXTERNAL, RunOptions

MAX_LEARNERS = 2  # of a replay buffer, unless the user asks for more


@dataclass(frozen=True, kw_only=True)
class Run(RunOptions):
    """The whole configuration of a run."""

    autograd = True  # users' copies of ppo.py ask for it

    def __reduce__(self) -> Any:
        """Hyperparameters travel as values: another process finds their class by the algorithm's name."""
        values = {f.name: getattr(self, f.name) for f in fields(self)}
        return _rebuild_run, ({**values, "algo": None if self.algo is None else vars(self.algo)},)

    @property
    def worker_count(self) -> int:
        """`workers` of a checked run, whose `auto` has been measured."""
        return int(self.workers)

    @property
    def traits(self) -> Algorithm:
        """The algorithm that `algorithm` names."""
        return find_algorithm(self.algorithm)

    @property
    def is_search(self) -> bool:
        """Whether the algorithm searches for a small policy, without gradients."""
        return self.traits.is_search

    @property
    def clones_policy(self) -> bool:
        """Whether the teacher is a stored policy. The name of a controller is no path, or ends with `.py:NAME`."""
        return self.teacher == "controller" and os.path.isabs(self.init) and ".py:" not in self.init

    @property
    def has_start(self) -> bool:
        """Whether it starts from a policy or a controller, so that random actions must not be tried."""
        return bool(self.init or self.base)

    @property
    def starts_near_policy(self) -> bool:
        """Whether its initial weights already make a useful policy."""
        return bool(self.init or (self.base and self.residual.form != "none"))

    @property
    def only_tunes(self) -> bool:
        """Whether its policy is the controller with other values, and has no network."""
        return self.residual.form == "parameters"

    @property
    def has_only_own_mask(self) -> bool:
        """Whether its network's action mask is made by the form `choice`, and the environment has none."""
        return self.residual.form == "choice" and not self.residual.allowed

    @property
    def awaits_tuning(self) -> bool:
        """Whether it is a time budget that has yet to tune the controller for its networks."""
        options = self.residual
        has_names = options.parameters if options.races_gains else self.tune or self.finds_gains
        return bool(has_names) and not (self.only_tunes or options.values)

    @property
    def first_step(self) -> int:
        """The step at which reinforcement learning begins; those before it make the initial policy."""
        return self.cloning_steps

    @property
    def actor_start(self) -> int:
        """The step before which the actor stays as it is."""
        return self.first_step + self.critic_steps if self.teacher else 0

    @property
    def plays_evaluations(self) -> bool:
        """Whether the policy is evaluated during training or after it."""
        return bool(self.evaluate_every or self.verdict)

    @property
    def can_distribute(self) -> bool:
        """Whether its workers can do without shared memory."""
        return bool(self.processes.hubs) or self.update_rule.replicated

    @property
    def named_rule(self) -> UpdateRule:
        """The update rule that `update` names, also where a cluster uses another in its place."""
        return find_rule(self.update)

    @property
    def update_rule(self) -> UpdateRule:
        """The update rule that the run uses. The owner of a device is the only process that writes the weights."""
        return find_rule("lock") if self.has_owner else self.host_rule

    @property
    def host_rule(self) -> UpdateRule:
        """The update rule that the run would use without a device."""
        return find_rule("server" if self.cluster and self.update == "sync" else self.update)

    @property
    def server_waits(self) -> bool:
        """Whether a server waits for every worker, as under `sync` on a cluster, which has no shared barrier."""
        return bool(self.cluster) and self.update == "sync" and not self.has_owner

    @property
    def rule_options(self) -> Rule:
        """The options in `rule`, completed by those that `update` implies."""
        if self.has_owner:
            return Rule()
        return replace(self.rule, quorum=self.worker_count, max_staleness=0) if self.server_waits else self.rule

    @property
    def processes(self) -> ProcessLayout:
        """The layout of the run's processes. No other code infers it from the options."""
        return self.traits.learner.lay_out_processes(self)

    @property
    def decoupled(self) -> bool:
        """Whether PPO's decoupled objective is in effect: it is on, and there is policy lag."""
        return bool(vars(self.algo).get("decoupled")) and self.has_policy_lag

    @property
    def learns_with_newer_weights(self) -> bool:
        """Whether a gradient is computed with newer weights than those that have collected its rollout."""
        return self.decoupled or (bool(vars(self.algo).get("fresh_gradients")) and self.has_policy_lag)

    @property
    def has_policy_lag(self) -> bool:
        """Whether the weights change while a rollout is collected."""
        layout = self.processes
        return layout.has_learner or (self.worker_count > 1 and not self.update_rule.meets and not layout.joint_batch)

    @property
    def has_owner(self) -> bool:
        """Whether one process owns a device, on which it makes all updates; see `workers/device/`."""
        return self.device not in ("cpu", "auto") or self.split.inference == "server"

    @property
    def is_served(self) -> bool:
        """Whether that process also acts, so that actors only step their environments."""
        if self.split.inference != "auto":
            return self.split.inference == "server"
        needs_own_weights = self.cluster or self.env == EXTERNAL or self.split.schedule == "rounds"
        return self.has_owner and not (self.has_replay or needs_own_weights)

    @property
    def has_rule_on_device(self) -> bool:
        """Whether that process makes the updates that workers would, in batches that follow the update rule."""
        return self.has_owner and not self.traits.SPLIT and self.split.schedule is None

    @property
    def mixes_moves(self) -> bool:
        """Whether its teams compete, and get mixed strategies where they act at the same time."""
        return self.teams not in ("", "one")

    @property
    def obstacle_to_forgetting(self) -> str:
        """The reason why `normalize_horizon` has no effect; empty if it has one."""
        if not (self.unit_invariant and (self.normalize_observations or self.normalize_rewards)):
            return "it needs unit_invariant, and normalize_observations or normalize_rewards"
        if self.has_replay or self.traits.by_value or not self.traits.has_loss:
            return f"{self.algorithm} is no policy gradient"
        if self.explore != "none" or any(vars(self.algo).get(name) for name in ("hindsight", "magnet")):
            return "an exploration bonus, HER or a magnet keeps the units of earlier statistics"
        if self.net.relative_goals or self.hierarchy.every:
            return "goals keep the units of earlier statistics"
        rule = self.update_rule
        if rule.in_place or rule.replicated or rule.served:
            return f"under update: {self.update} weights and statistics do not change together"
        if self.has_owner:
            return "a GPU or an inference server has weights without their statistics"
        return ""

    @property
    def forgets(self) -> bool:
        """Whether `normalize_horizon` is in effect."""
        return self.normalize_horizon > 0 and not self.obstacle_to_forgetting

    @property
    def group_size(self) -> int:
        """The environments that share the seeds of their episodes: a hyperparameter that an algorithm may have."""
        return 1 if self.algo is None else int(vars(self.algo).get("group_size", 1))

    @property
    def has_whole_groups(self) -> bool:
        """Whether `group_size` divides a worker's environments."""
        return self.copies % max(1, self.group_size) == 0

    @property
    def waits_or_is_expensive(self) -> bool:
        """Whether the environment's steps wait off the CPU or are expensive."""
        return bool(self.waits) or self.step_cost == "expensive"

    @property
    def bonus(self) -> float:
        """`explore_bonus`, or its default."""
        return self.explore_bonus or WEIGHTS.get(self.explore, OWN_WEIGHT)

    @property
    def has_own_bonus(self) -> bool:
        """Whether `explore` names code of the user's."""
        return bool(OWN_BONUS.fullmatch(self.explore))

    @property
    def has_exploration_networks(self) -> bool:
        """Whether the exploration method brings networks, whose weights follow the policy's."""
        return self.explore in ("rnd", "ucb") or self.has_own_bonus

    @property
    def adds_ucb_to_q_values(self) -> bool:
        """Whether actors add the bonus of UCB to their Q-values; otherwise it is an intrinsic reward."""
        return self.explore == "ucb" and self.traits.ENSEMBLE

    @property
    def has_q_ensemble(self) -> bool:
        """Whether UCB's ensemble is of Q-functions, which read the features of a plain built-in network."""
        is_plain = not (self.network or self.net.has_tables or vars(self.algo).get("quantiles"))
        return self.adds_ucb_to_q_values and is_plain

    @property
    def has_replay(self) -> bool:
        """Whether the learner samples from a replay buffer."""
        return find_algorithm(self.algorithm).REPLAY

    @property
    def has_sampler(self) -> bool:
        """Whether `replay.kind` can choose what is learned from: transitions, or a worker's stored trajectories."""
        return self.has_replay or (self.algo is not None and "replays" in vars(self.algo))

    @property
    def replay_rows(self) -> int:
        """The replay buffer's capacity in timesteps per environment."""
        return self.replay.capacity // (self.worker_count * self.copies)

    @property
    def n_step(self) -> int:
        """Steps of the returns that are learned from the replay buffer: a hyperparameter that an algorithm may have."""
        return int(vars(self.algo).get("n_step", 1))

    @property
    def dueling(self) -> bool:
        """Whether the network's outputs are a value and advantages: a hyperparameter, likewise."""
        return bool(vars(self.algo).get("dueling", False))

    @property
    def least_rows(self) -> int:
        """The minimum of `replay_rows`; timesteps that are about to be overwritten are not sampled.

        These are two rollouts, the n-step horizon and a frame stack.
        """
        before = 0 if self.chain is None else self.chain.burn_in + self.chain.steps
        return int(4 * (self.algo.rollout_steps + self.n_step + 8 + before))

    def __eq__(self, other: object) -> bool:
        from slipstream.config.user_code.argument_values import are_same  # the help of the options needs no NumPy

        return isinstance(other, Run) and are_same(vars(self), vars(other))  # `==` fails on an array in `env_kwargs`

    def with_measured(self, **values: Any) -> Run:
        """Return the configuration with other values in its section `measured`."""
        return replace(self, measured=replace(self.measured, **values))

    def without_perturbations(self) -> Run:
        """Return the configuration of the unchanged plant."""
        return replace(self, robust={}).with_measured(plant_scales=None)

    def without_encoding(self) -> Run:
        """Return the configuration whose observations are neither shifted, scaled nor extended by errors."""
        return self.with_measured(observation_offset=(), observation_scale=(), observation_errors=())

    def with_learners(self, cores: int) -> Run:
        """The configuration with `replay.learners` chosen for this many cores, if it is unset."""
        if self.replay.learners or not self.has_replay:
            return self
        return replace(self, replay=replace(self.replay, learners=min(MAX_LEARNERS, cores)))

    @property
    def chain(self) -> Chain | None:
        """The sequences that are sampled for a recurrent policy; None for a feed-forward one."""
        return (
            None
            if self.net.core == "none" and not self.net.is_own_recurrent
            else Chain(self.replay.sequence, self.replay.burn_in)
        )

    @property
    def unrepeatable(self) -> str:
        """The reason why the run has no deterministic replay; empty if it has one."""
        if self.env == EXTERNAL:
            return "a run of an external environment cannot be replayed, as its program cannot be stepped again"
        if self.update_rule.in_place:
            return (
                f"a run under {self.update} cannot be replayed: its workers write the weights at the same time without "
                "a lock, so there is no order to record. The nearest rule that can is lock"
            )
        if self.split.inference == "server":
            return (
                "a run with an inference server cannot be replayed: which observations shared a forward pass, and with "
                "which weights, is a matter of timing that is not recorded. A run without the server can be replayed"
            )
        if self.cluster and self.update_rule.replicated:
            return (
                f"a run under {self.update} on a cluster cannot be replayed: each node applies gradients by itself, "
                "and the timing of their exchanges is not recorded. On one machine it can"
            )
        if self.device != "cpu":
            return "a run on a GPU cannot be replayed: its reductions are not deterministic. With device: cpu it can"
        return ""

    @property
    def uses_pool(self) -> bool:
        """Whether processes keep the environments open for all jobs of a call."""
        keeps = self.keep_open or (self.measured.keep_workers and self.keep_open is None)
        return bool(keeps) and self.backend == "process" and self.population == 1

    @property
    def recorded(self) -> bool:
        """Whether the schedule is recorded for deterministic replay."""
        return self.record and not self.unrepeatable

    @property
    def updates_per_batch(self) -> int:
        """Updates that a learner makes of one batch."""
        return int(vars(self.algo).get("epochs", 1) * vars(self.algo).get("minibatches", 1))

    @property
    def batch_rollouts(self) -> int:
        """Rollouts in a learner's batch."""
        if self.split.schedule == "rounds" or (self.has_rule_on_device and self.named_rule.meets):
            return self.worker_count
        return max(self.split.batch, self.rule.quorum) if self.has_rule_on_device else self.split.batch

    @property
    def slots_per_actor(self) -> int:
        """The most rollouts that an actor may have in flight for `max_lag` to hold.

        Rollouts are consumed in the order in which they began. A schedule has no `max_lag`; an independent actor has
        room for three times its part of a batch, so that it waits neither for the learner nor for slower actors.
        """
        s = self.split
        if s.schedule == "rounds":
            return s.queue + 1
        if self.has_rule_on_device:
            return max(s.queue + 1, -(-3 * self.batch_rollouts // self.worker_count))
        if s.schedule is not None:
            return max(s.queue + 1, 3 * -(-self.batch_rollouts // self.worker_count))
        most = s.max_lag * s.batch // (self.updates_per_batch * self.worker_count)
        return min(s.queue + 1, most)


def _rebuild_run(values: dict[str, Any]) -> Run:
    algo = values["algo"]
    return Run(**{**values, "algo": None if algo is None else get_hyperparameter_class(values["algorithm"])(**algo)})
