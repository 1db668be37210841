"""The parts of one worker, made from a run: environment, policy, collector, optimizer, rule.

Everything random in them comes from the run's seed by `SeedSequence.spawn_key`, with a key of its own for
each role, worker and incarnation.
"""

from __future__ import annotations

import os
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

import numpy as np
import torch
from gymnasium import spaces
from numpy.typing import NDArray

from slipstream.config.machine import SINGLE_THREADED
from slipstream.config.registry import find_algorithm, find_sampler
from slipstream.config.run import Given, Run
from slipstream.config.seeding import Role, seeds
from slipstream.envs.core.goals import REACHED, WANTED, goals_in, goals_of, places_of_goals
from slipstream.envs.description import Description, describe
from slipstream.envs.wrappers import hierarchy
from slipstream.errors import ConfigError
from slipstream.experience import inference_client
from slipstream.experience.collector import Collector, stack_of
from slipstream.experience.hindsight_rollouts import HindsightRollouts
from slipstream.experience.normalizer import Normalizer, Normalizers
from slipstream.experience.replay_buffer import demonstrations
from slipstream.experience.replay_buffer.batches import Inserter, ReplayBatches
from slipstream.experience.replay_buffer.buffer import ReplayBuffer, row_of
from slipstream.experience.replay_buffer.demonstrations import Demonstrations
from slipstream.experience.replay_buffer.hindsight import Hindsight
from slipstream.experience.replay_buffer.hindsight_levels import LOWER, LevelsHindsight
from slipstream.experience.rollout_queue import RolloutQueue, RolloutRing
from slipstream.exploration.counts import Counts
from slipstream.exploration.places import Places, told_apart
from slipstream.exploration.rnd import Distillation
from slipstream.exploration.rnd_inputs import InputStatistics
from slipstream.nets import distributions
from slipstream.nets.acting import forward_for, torch_forward
from slipstream.nets.actor_critic import ActorCritic
from slipstream.nets.multi_policy import MultiPolicy, Network
from slipstream.nets.policy import Policy, initialize
from slipstream.nets.relative_goals import RelativeGoals
from slipstream.nets.torsos import MLP, usual
from slipstream.rollout import Environment, Shapes, aligned, shapes
from slipstream.rules import compression
from slipstream.store.optimizer import Stepper, TargetUpdate
from slipstream.store.parameters import Store
from slipstream.store.running_stats import stats_size
from slipstream.training.assembly.environment import critics_of
from slipstream.training.assembly.environment import environment as environment

if TYPE_CHECKING:
    from slipstream.training.assembly.policy_copy import PolicyCopy
    from slipstream.training.assembly.worker_context import WorkerContext

Described = Environment | Description


def policy_for(run: Run, given: Given, source: Described) -> Network:
    """The run's network, with the weights every run of this seed begins with; or the networks of its agents."""
    env = describe(source)
    state = torch.random.get_rng_state()  # a torso of the user's draws from torch's own generator
    seed = int(seeds(run, Role.WEIGHTS).generate_state(1)[0])
    torch.manual_seed(seed)
    net = run.net
    if by_value(run):
        if env.head.kind != "categorical":
            raise ConfigError(
                f"algorithm: {run.algorithm!r} has a value for each action, so it needs one discrete choice; this "
                f"environment's actions are {env.head.kind} (a3c, ppo, impala and appo take them)"
            )
        if net.critic == "central":
            raise ConfigError(f"net.critic: central is for algorithms with a critic (a3c, ppo), not {run.algorithm!r}")
        if net.critic == "auto":  # the value is part of what acts, or nothing at all
            net = replace(net, critic="shared")
    if net.parts and net.torso == "auto" and env.team is None and isinstance(env.observation_space, spaces.Box):
        net = replace(net, torso=usual(env.shape))
    parts = env.groups
    quantiles = getattr(run.algo, "quantiles", 0) if by_value(run) else 0
    critics = critics_of(run)
    kinds = env.encoder.parts if env.team is None else None
    each: dict[str, Policy] = {}
    for part in parts:
        if critics is None:
            each[part.name] = Policy(part.shape, part.head, net, given.torso, part.own, quantiles, kinds, run.explore)
        else:
            each[part.name] = ActorCritic(part.shape, part.head, net, critics, given.torso, kinds, run.explore)
    torch.random.set_rng_state(state)
    for i, one in enumerate(each.values()):
        initialize(one, seed + i)
        one.learning(False)
        if net.relative_goals:
            relate_goals(one, env)
    return MultiPolicy(each, env.shape, env.head) if len(each) > 1 else each[parts[0].name]


def relate_goals(policy: Policy, env: Description) -> None:
    """Have a network see the way to its goal.

    Raises:
        ConfigError: there is no such way, or no MLP to see it.
    """
    both = places_of_goals(env) if env.goals else None
    if both is None or not isinstance(policy.torso, MLP):
        raise ConfigError(
            f"net.relative_goals: true is for one agent of one level with an MLP, which observes {REACHED} and "
            f"{WANTED} of one size and no pictures; set it to false"
        )
    for torso in (policy.torso, policy.value_torso or policy.torso):
        torso.relative = RelativeGoals(*both)


def by_value(run: Run) -> bool:
    """Whether the algorithm acts by the values of actions, and explores by actions at random."""
    return find_algorithm(run.algorithm).by_value


def explores(run: Run) -> bool:
    """Whether some actions are drawn at random, whatever the policy says."""
    return find_algorithm(run.algorithm).explore is not None


def target_update(run: Run) -> TargetUpdate | None:
    """How the target network follows the online one (see `Stepper`), where the algorithm has one."""
    rule = find_algorithm(run.algorithm).target_update
    return None if rule is None else partial(rule, run.algo)


def normalizer_for(run: Run, source: Described) -> Normalizer | Normalizers:
    """The run's normalizer of observations and rewards; each network of many agents has its own statistics."""
    env = describe(source)
    if run.normalize_observations and env.dtype == np.uint8:
        what = "8-bit images" if len(env.shape) > 1 else "pictures and numbers, or bytes"
        raise ConfigError(f"normalize_observations: the observations are {what}, scaled by 255 instead")
    options = env.shape, run.normalize_observations, run.normalize_rewards, run.algo.gamma, run.normalize_epsilon
    if (env.team is not None or env.two_players) and run.explore != "none":
        what = "for two levels; hierarchy.every: 0 leaves one" if run.hierarchy.every else f"for {run.env}"
        raise ConfigError(f"explore: {run.explore} is for environments with one agent, not {what}")
    if env.team is not None:
        network, frozen = np.array(env.team.network), run.hierarchy.frozen
        return Normalizers(*options[:-1], network, run.normalize_epsilon, frozen, invariant=run.unit_invariant)
    # the achieved goal takes the place of the desired one
    alike = places_of_goals(env) if env.relabels and relabels(run) else None
    if run.net.relative_goals:  # else the way would not be 0 at the goal
        alike = places_of_goals(env)
    return Normalizer(*options, alike, novelty_for(run, env), invariant=run.unit_invariant)


def relabels(run: Run) -> bool:
    """Whether the run uses hindsight experience replay (HER) where the environment has goals."""
    return run.replay.hindsight != "none" if run.has_replay else bool(getattr(run.algo, "hindsight", 0))


def novelty_for(run: Run, env: Description) -> Counts | Distillation | None:
    """What says how new a state is, where the run rewards that."""
    if run.explore not in ("counts", "rnd"):
        return None
    width = int(np.prod(env.shape)) // stack_of(env, run.normalize_observations)
    if run.explore == "counts":
        algorithm = find_algorithm(run.algorithm)
        hopes = algorithm.by_value and algorithm.REPLAY and algorithm.BONUS
        return Counts(env.encoder, width, run.bonus, env.head.outputs if hopes else 0)
    states = Places(env.encoder, width) if says_again(run, env) else None
    standardize = run.net.standardize_rnd and not run.normalize_observations
    inputs = InputStatistics(env.shape, env.encoder.parts) if standardize else None
    return Distillation(run.bonus, find_algorithm(run.algorithm).BONUS, run.worker_count, states, inputs)


def says_again(run: Run, env: Description) -> bool:
    """Whether rollouts say what has been seen before in its episode, of which nothing new is to be learned."""
    return run.explore == "rnd" and not run.has_replay and told_apart(env.observation_space)


def moment_sizes(run: Run, env: Described) -> tuple[int, ...]:
    """Sizes of the parts of a slot's moments: observations, rewards, each of every network."""
    n = normalizer_for(run, env)
    count = len(n.each) if isinstance(n, Normalizers) else 1
    sizes = [s for s in (n.obs_size // count, stats_size(1) if n.reward else 0) for _ in range(count) if s]
    return (*sizes, *n.novelty.sizes) if n.novelty is not None else tuple(sizes)


def rollout_shapes(run: Run, source: Described, policy: Network) -> tuple[Shapes, int]:
    """The arrays of a rollout in an actor's ring, and the frames stacked in an observation."""
    env = describe(source)
    stack = stack_of(env, run.normalize_observations)
    dtype = np.float32 if run.normalize_observations else env.dtype
    behaviour = not run.has_replay
    columns = run.columns * env.agents
    made = shapes(
        env, run.algo.rollout_steps, columns, policy.state_size, stack, dtype, behaviour, says_again(run, env)
    )
    return made, stack


def memory_row(run: Run, env: Described, policy: Network) -> tuple[Shapes, int]:
    """What a row of replay holds, and the frames stacked in an observation."""
    arrays, stack = rollout_shapes(run, env, policy)
    return row_of(arrays, stack, env.head.choices), stack


def question(run: Run, env: Described, policy: Network) -> Shapes:
    """The arrays of what a collector asks of the inference server, and of the answer."""
    dtype = np.float32 if run.normalize_observations else env.dtype
    return inference_client.shapes(describe(env), run.columns * env.agents, policy.state_size, dtype)


def outbox(run: Run, store: Store, env: Environment, policy: Network, actor: int) -> RolloutRing | Inserter:
    """An actor's end of its ring, or of replay."""
    arrays, stack = rollout_shapes(run, env, policy)
    if not run.has_replay:
        return RolloutRing(store, actor, arrays, stack)
    memory = ReplayBuffer(store, memory_row(run, env, policy)[0], stack)
    return Inserter(run, memory, actor, {name: aligned(*form) for name, form in arrays.items()})


def feed(context: WorkerContext, store: Store, env: Described, policy: Network) -> RolloutQueue | ReplayBatches:
    """The learner's end of all rings, or of replay."""
    run, index, incarnation = context.run, context.index, context.incarnation
    rng = np.random.Generator(np.random.PCG64(seeds(run, Role.ACTIONS, index, incarnation)))
    if run.has_replay:
        memory = ReplayBuffer(store, *memory_row(run, env, policy))
        sampler = find_sampler(run.replay.kind).Sampler(memory.cells, run.replay)
        shown: Demonstrations | None = None
        if run.replay.demonstrations:
            described, file = describe(env), context.home / demonstrations.FILE
            clip = described.reward_clip and bool(run.replay.clip_demonstrations)
            shown = Demonstrations(
                file, described.decoder, run.replay.demonstrated, run.n_step, run.algo.gamma, run.reward_scale, clip
            )
        return ReplayBatches(
            run, store, memory, sampler, rng, moment_sizes(run, env), index, hindsight(run, env, memory), shown
        )
    return RolloutQueue(run, store, *rollout_shapes(run, env, policy), env.shape, moment_sizes(run, env), rng)


def hindsight(run: Run, env: Described, memory: ReplayBuffer) -> Hindsight | None:
    """What gives experience other goals, where the run asks for it and the environment has any."""
    kind = run.replay.hindsight
    if kind == "none":
        return None
    levels = env if isinstance(env, hierarchy.Levels) else None
    goals = goals_of(env) if levels is None else goals_in(levels.level.all, levels.level.env)
    if goals is None:
        if kind != "auto":
            raise ConfigError(
                f"replay.hindsight: {kind!r} is for environments with goals, whose observations are a Dict with "
                f"achieved_goal and desired_goal, not for {run.env}"
            )
        return None
    if run.n_step > 1 or run.chain is not None:
        what = f"algo.n_step: {run.n_step}" if run.n_step > 1 else f"net.core: {run.net.core!r}"
        raise ConfigError(f"{what} does not go with replay.hindsight: {kind}, whose goals are for single steps")
    options = "future" if kind == "auto" else kind, run.replay.relabelled, run.reward_scale, run.algo.gamma
    if levels is not None:
        if run.replay.filtered:
            raise ConfigError(
                f"replay.filtered: true is for agents of one level, not with hierarchy.every {run.hierarchy.every}; "
                "set it to false"
            )
        return LevelsHindsight(memory, goals, *options, levels.level)
    return Hindsight(memory, goals, *options)


def hindsight_rollouts(run: Run, env: Described) -> HindsightRollouts | None:
    """What adds to rollouts the same with other goals, where the algorithm asks for it.

    Raises:
        ConfigError: the environment has none, or an option does not go with it.
    """
    times = 0 if run.has_replay else getattr(run.algo, "hindsight", 0)
    if not times:
        return None
    goals = goals_of(env)
    if goals is None:
        raise ConfigError(
            f"algo.hindsight: {times} is for environments with goals, whose observations are a Dict with achieved_goal "
            f"and desired_goal, not for {run.env}"
        )
    for name, value, plain in (
        ("normalize_rewards", run.normalize_rewards, False),
        ("net.core", run.net.core, "none"),
    ):
        if value != plain:
            raise ConfigError(f"{name}: {value} does not go with algo.hindsight, which changes what was seen")
    return HindsightRollouts(goals, times, run.reward_scale)


def compressor(run: Run, worker: int, incarnation: int, size: int) -> compression.Compressor | None:
    """What a worker compresses its gradients with, or None."""
    if run.compress == "none":
        return None
    return compression.make(run.compress, size, seeds(run, Role.COMPRESSION, worker, incarnation))


def stepper(run: Run, store: Store, env: Described) -> Stepper:
    """The optimizer over the store's slots."""
    a, sizes = run.algo, moment_sizes(run, env)
    return Stepper(
        store, a.optimizer, a.epsilon, a.rmsprop_decay, sizes, run.rule_options, target_update(run), weight_decay(run)
    )


def weight_decay(run: Run) -> float:
    """That of algorithms with critics of actions; others that have an option of this name see to it themselves."""
    return float(getattr(run.algo, "weight_decay", 0.0)) if find_algorithm(run.algorithm).critics else 0.0


def rule(run: Run, store: Store, env: Described) -> Any:
    """The run's update rule over this handle of the store."""
    algorithm = find_algorithm(run.algorithm)
    rate = partial(algorithm.learning_rate, run.algo, horizon=run.total_steps)
    return run.update_rule.Rule(store, stepper(run, store, env), rate)


def explore(run: Run, steps: int, rows: NDArray[np.int64], total: int) -> NDArray[np.float32]:
    """Share of random actions of each of `rows`, of `total` in the run, where the algorithm acts by values.

    Of two levels the lower acts at random only as long as both always do. Else it is chance that frees it from walls,
    and the upper learns to set sub-goals behind them.
    """
    shares = find_algorithm(run.algorithm).explore
    assert shares is not None
    found = np.asarray(shares(run.algo, steps, run.total_steps, rows, total))
    if run.hierarchy.every:
        found = np.where((rows % 2 == LOWER) & (found < 1), np.float32(0), found)
    return found


def keeps_behaviour(run: Run) -> bool:
    """Whether rollouts hold the probabilities of the actions taken: they are learned from by another policy."""
    return not run.has_replay and (run.has_learner or getattr(run.algo, "hindsight", 0) > 0)


def collector(context: WorkerContext, policy: PolicyCopy, env: Environment, number: int = 0) -> Collector:
    """The collector of one incarnation of one worker; `number` tells it from another of the same."""
    run, network = context.run, policy.network
    act, value = forward_for(network)
    rows = env.copies * env.agents
    choose: Any = partial(distributions.sample, env.head)
    if explores(run):
        choose = (distributions.EpsilonGreedy if by_value(run) else distributions.PartlyRandom)(env.head, rows)
    if run.explore == "ucb":
        act, choose = torch_forward(network, whole=True)[0], distributions.Optimistic(env.head, rows, run.bonus)
    key = (context.index, context.incarnation, *((number,) if number else ()))
    rng = np.random.Generator(np.random.PCG64(seeds(run, Role.ACTIONS, *key)))
    # of replay, and where goals take the place of others, what is learned from is normalized later
    raw = run.has_replay or bool(getattr(run.algo, "hindsight", 0))
    return Collector(
        env, run.algo.rollout_steps, act, value, choose, rng,
        network.state_size, policy.normalizer, context.row, keeps_behaviour(run), run.reward_scale,
        raw, context.spans, context.numbers,
    )  # fmt: skip


def single_threaded() -> None:
    """Limit this process's numerical libraries to one thread each (workers are the parallelism)."""
    for name, value in SINGLE_THREADED.items():
        os.environ.setdefault(name, value)
    torch.set_num_threads(1)
