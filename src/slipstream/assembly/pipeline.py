"""The data path of a run: collectors, the rollout queue or replay buffer, and transforms of experience."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from functools import partial
from typing import cast

import numpy as np

from slipstream.algos import _minibatches
from slipstream.assembly.environment import Described
from slipstream.assembly.exploration import make_sampler, marks_revisits
from slipstream.assembly.features import list_features, needs_raw_observations
from slipstream.assembly.flat_network import AnyNetwork, Compiled, TorchFree
from slipstream.assembly.networks.compilation import compile_acting
from slipstream.assembly.networks.own_network import get_head
from slipstream.assembly.normalization import get_moment_sizes, make_normalizer
from slipstream.assembly.policy_copy import PolicyCopy
from slipstream.assembly.worker_context import WorkerContext
from slipstream.config.registry import find_sampler
from slipstream.config.run import Run
from slipstream.config.seeding import Role, derive_seeds
from slipstream.envs.core.environment import Environment
from slipstream.envs.description import describe
from slipstream.experience.collector import Collector, count_stacked_frames
from slipstream.experience.compiled_steps import CompiledSteps
from slipstream.experience.inference_client import (
    Form,
    InferenceClient,
    MailboxShapes,
    ServedCollector,
    read_actions,
    read_log_probs,
)
from slipstream.experience.normalizer import Normalizer
from slipstream.experience.penalties import Penalties
from slipstream.experience.replay_buffer import demonstrations
from slipstream.experience.replay_buffer.batches import Inserter, ReplayBatches
from slipstream.experience.replay_buffer.buffer import ReplayBuffer, describe_row
from slipstream.experience.replay_buffer.demonstrations import Demonstrations
from slipstream.experience.replay_buffer.shared_steps import find_shared_steps
from slipstream.experience.replay_buffer.transforms import Transform
from slipstream.experience.rollout_queue import RolloutQueue, RolloutRing
from slipstream.experience.schedules import SCHEDULES
from slipstream.exploration.interface import Predictor
from slipstream.nets.distributions import log_prob
from slipstream.rollout import Array, Forward, RolloutTransform, Shapes, allocate_aligned, get_rollout_shapes
from slipstream.store.parameters import Store


def get_ring_shapes(run: Run, source: Described, policy: AnyNetwork) -> tuple[Shapes, int]:
    """The arrays of a rollout in an actor's ring, and the frames stacked in an observation."""
    return _describe_rollout(run, source, policy.state_size)


def _describe_rollout(run: Run, source: Described, state_size: int) -> tuple[Shapes, int]:
    env = describe(source)
    stack = count_stacked_frames(env, run.normalize_observations)
    dtype = np.float32 if run.normalize_observations else env.dtype
    behaviour = not run.has_replay
    columns = run.copies * env.agents
    made = get_rollout_shapes(
        env,
        run.algo.rollout_steps,
        columns,
        state=state_size,
        stack=stack,
        dtype=dtype,
        behaviour=behaviour,
        again=marks_revisits(run, env),
    )
    if run.traits.by_value and not run.has_replay:
        made["mask_after"] = (columns, env.head.outputs), np.dtype(bool)
        made["epsilon"] = (columns,), np.dtype(np.float32)
    return made, stack


def describe_buffer_row(run: Run, env: Described, policy: AnyNetwork) -> tuple[Shapes, int]:
    """Return the arrays of a replay buffer row, and the number of frames in an observation."""
    arrays, stack = get_ring_shapes(run, env, policy)
    return describe_row(arrays, stack, env.head.choices, len(run.constraints)), stack


def describe_answers(run: Run, env: Described, policy: AnyNetwork) -> Form:
    """Say what the inference server computes. Actors sample by themselves where their noise has a state."""
    head = get_head(run, env, policy)
    if run.traits.explore is not None or (run.correlated_noise and head.deviations and head.family is None):
        return Form(policy.state_size, head.parameters, samples=False)
    return Form(policy.state_size, math.prod(head.action_shape) + 1, samples=True)


def describe_mailbox(run: Run, env: Described, form: Form) -> MailboxShapes:
    """Return the arrays of an actor's mailbox at the inference server."""
    arrays, stack = _describe_rollout(run, env, form.state_size)
    return MailboxShapes.describe(arrays["obs"], stack, env.head.choices if form.samples else 0, form)


def learns_in_place(run: Run, env: Described) -> bool:
    """Tell whether a device learns from rollouts as they lie there, with no work of the host on their steps."""
    traits, hyper = run.traits, vars(run.algo)
    if not (run.has_owner and traits.takes_tensors) or run.has_replay or traits.by_value:
        return False
    if traits.prepare and not (hasattr(traits.prepare, "TAKES_TENSORS") and traits.minibatch is _minibatches.minibatch):
        return False
    if any(feature.adjusts_gradients for feature in list_features(run)):
        return False
    if run.has_exploration_networks or needs_raw_observations(run) or len(describe(env).groups) > 1:
        return False
    if hyper.get("magnet") or run.entropy_floor or run.group_size > 1:
        return False
    if run.normalize_observations and type(make_normalizer(run, env)) is not Normalizer:  # of tables, or of a team
        return False
    return not (traits.prepare and hyper.get("replays"))


def normalizes_on_device(run: Run, env: Described) -> bool:
    """Tell whether the device gets raw observations, and normalizes them for acting and for learning."""
    return run.normalize_observations and learns_in_place(run, env) and (run.is_served or normalizes_late(run))


def make_sink(run: Run, store: Store, env: Described, policy: AnyNetwork, actor: int) -> RolloutRing | Inserter:
    """Make an actor's end of its rollout ring or of the replay buffer."""
    arrays, stack = get_ring_shapes(run, env, policy)
    if not run.has_replay:
        return RolloutRing(store, actor, arrays, stack)
    memory = ReplayBuffer(store, describe_buffer_row(run, env, policy)[0], stack)
    return Inserter(run, memory, actor, {name: allocate_aligned(*form) for name, form in arrays.items()})


def make_source(
    context: WorkerContext, store: Store, env: Described, policy: AnyNetwork
) -> RolloutQueue | ReplayBatches:
    """Make the learner's end of the rollout rings or of the replay buffer."""
    run, index, incarnation = context.run, context.index, context.incarnation
    rng = np.random.Generator(np.random.PCG64(derive_seeds(run, Role.ACTIONS, index, incarnation)))
    sizes = get_moment_sizes(run, env)
    if run.has_replay:
        planar = isinstance(policy, Compiled) or run.has_owner
        memory = ReplayBuffer(store, *describe_buffer_row(run, env, policy), planar=planar)
        sampler = find_sampler(run.replay.kind).Sampler(memory.cells, run.replay)
        transforms = tuple(_make_batch_transforms(context, env, memory, store.current.steps))
        return ReplayBatches(run, store, memory, sampler, rng, sizes=sizes, index=index, transforms=transforms)
    arrays, stack = get_ring_shapes(run, env, policy)
    return SCHEDULES[run.processes.topology](
        run, store, arrays, stack, env.shape, sizes, rng, learns_in_place(run, env)
    )


def _make_batch_transforms(
    context: WorkerContext, env: Described, buffer: ReplayBuffer, step: int
) -> Iterator[Transform]:
    """Make the transforms of batches from the replay buffer at this step of the run, in their order."""
    run, described = context.run, describe(env)
    for feature in list_features(run):
        yield from feature.make_batch_transforms(env, buffer)
    sources = [find_shared_steps(context.home, step)]
    if run.replay.demonstrations:
        sources.append((context.home / demonstrations.FILE, run.replay.demonstrated))
    for file, fraction in filter(None, sources):
        yield Demonstrations(
            file,
            described.decoder,
            fraction,
            steps=run.n_step,
            gamma=run.algo.gamma,
            scale=run.reward_scale,
            clip=described.reward_clip,
        )


def make_rollout_transforms(run: Run, env: Described, policy: PolicyCopy, act: Forward) -> list[RolloutTransform]:
    """Make the transforms that a rollout passes before its gradients are computed, in their order."""
    return [each for feature in list_features(run) for each in feature.make_rollout_transforms(env, policy, act)]


def keeps_behaviour(run: Run) -> bool:
    """Whether rollouts hold the probabilities of the actions taken: they are learned from by another policy."""
    if run.has_replay:
        return False
    if run.processes.has_learner or run.learns_with_newer_weights:
        return True
    return replays_rollouts(run) or needs_raw_observations(run)


def has_probability_ratio(run: Run) -> bool:
    """Whether the loss compares the policy's probabilities with those that it has had before."""
    return run.traits.prepare is not None or keeps_behaviour(run)


def replays_rollouts(run: Run) -> bool:
    """Whether each worker also learns from its stored rollouts."""
    return bool(vars(run.algo).get("replays")) and (run.has_rule_on_device or not run.processes.has_learner)


def normalizes_late(run: Run) -> bool:
    """Whether rollouts stay raw until the statistics of their whole batch are known; see `Normalizer.include`."""
    if run.forgets:
        return True
    if not (run.unit_invariant and (run.normalize_observations or run.normalize_rewards)):
        return False
    if needs_raw_observations(run) or run.explore == "counts":  # these add to normalized rewards
        return False
    return run.processes.is_scheduled or (run.processes.joint_batch and run.traits.prepare is not None)


def make_collector(context: WorkerContext, policy: PolicyCopy, env: Environment, number: int = 0) -> Collector:
    """Make a worker's collector; `number` distinguishes those of the streams of an outside program."""
    run, network, envs = context.run, policy.network, env.copies * env.agents
    act, value = policy.flat.make_acting_functions()
    if run.has_q_ensemble and not isinstance(network, TorchFree):  # the ensemble's members, too
        from slipstream.nets.torch_forward import make_torch_forward

        act = make_torch_forward(network, whole=True)[0]
    if policy.flat.acts_in_one_module:
        act = compile_acting(context, policy, act, envs)
    if policy.exploration.has_loss and not isinstance(network, TorchFree):
        act = policy.exploration.adapt_acting(act, cast(Predictor, network.novelty))
    key = (context.index, context.incarnation, *((number,) if number else ()))
    deferred = run.has_replay or needs_raw_observations(run)  # the learner normalizes
    is_served = isinstance(network, InferenceClient)
    head = env.head if is_served else get_head(run, env, network)
    sampler = make_sampler(run, network, head, envs)
    compute_log_prob: Callable[[Array, Array, Array | None], Array]
    compute_log_prob = network.distribution.log_prob if isinstance(network, Compiled) else partial(log_prob, head)
    if isinstance(network, InferenceClient) and network.form.samples:
        sampler, compute_log_prob = partial(read_actions, head.action_shape), read_log_probs
    selector = policy.exploration.selector(sampler, run.algo.rollout_steps, envs, run.has_replay)
    is_raw_on_device = is_served and normalizes_on_device(run, env)
    scales_raw = needs_raw_observations(run) or (is_raw_on_device and not normalizes_late(run))
    collector = (ServedCollector if is_served else Collector)(
        env,
        run.algo.rollout_steps,
        act=act,
        value=value,
        selector=selector,
        rng=np.random.Generator(np.random.PCG64(derive_seeds(run, Role.ACTIONS, *key))),
        state_size=network.state_size,
        normalizer=policy.normalizer,
        row=context.row,
        behaviour=keeps_behaviour(run),
        reward_scale=1.0 if normalizes_late(run) else run.reward_scale,
        raw=deferred or normalizes_late(run) or is_raw_on_device,
        scales_rewards=scales_raw and run.normalize_rewards and not run.has_replay,
        forgets=run.forgets,
        spans=context.spans,
        numbers=context.numbers,
        log_prob=compute_log_prob,
    )
    if isinstance(collector, ServedCollector):
        collector.client, collector.sends_raw = cast(InferenceClient, network), is_raw_on_device
    if policy.lagrangian is not None:
        assert env.meter is not None
        collector.objective = Penalties(policy.lagrangian, env.meter, context.numbers, run.has_replay)
    if not run.waits_or_is_expensive and CompiledSteps.covers(collector, network):
        collector.compiled = CompiledSteps(collector, cast(Compiled, network))
    return collector
