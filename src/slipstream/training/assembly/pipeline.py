"""The data path of a run: collectors, the rollout queue or replay buffer, and transforms of experience."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import numpy as np

from slipstream.config.registry import find_algorithm, find_sampler
from slipstream.config.run import Run
from slipstream.config.seeding import Role, derive_seeds
from slipstream.envs.core.goals import find_goals, make_goals
from slipstream.envs.description import describe
from slipstream.envs.wrappers import hierarchy
from slipstream.errors import ConfigError
from slipstream.experience import inference_client
from slipstream.experience.collector import Collector, count_stacked_frames
from slipstream.experience.hindsight_rollouts import HindsightRollouts
from slipstream.experience.normalizer import Normalizer, Normalizers
from slipstream.experience.replay_buffer import demonstrations
from slipstream.experience.replay_buffer.batches import Inserter, ReplayBatches
from slipstream.experience.replay_buffer.buffer import ReplayBuffer, describe_row
from slipstream.experience.replay_buffer.demonstrations import Demonstrations
from slipstream.experience.replay_buffer.hindsight import Hindsight
from slipstream.experience.replay_buffer.hindsight_levels import LevelsHindsight
from slipstream.experience.replay_buffer.hindsight_sampling import HindsightSampling
from slipstream.experience.replay_buffer.transforms import Transform
from slipstream.experience.rollout_queue import RolloutQueue, RolloutRing
from slipstream.experience.schedules import SCHEDULES
from slipstream.rollout import Environment, Rollout, Shapes, allocate_aligned, get_rollout_shapes
from slipstream.store.parameters import Store
from slipstream.training.assembly.environment import Described
from slipstream.training.assembly.exploration import make_sampler, marks_revisits
from slipstream.training.assembly.network import AnyNetwork, Compiled
from slipstream.training.assembly.normalization import get_moment_sizes, uses_hindsight
from slipstream.training.assembly.policy_copy import PolicyCopy
from slipstream.training.assembly.worker_context import WorkerContext

RolloutTransform = Callable[[Rollout, np.random.Generator], Rollout]


def get_ring_shapes(run: Run, source: Described, policy: AnyNetwork) -> tuple[Shapes, int]:
    """The arrays of a rollout in an actor's ring, and the frames stacked in an observation."""
    env = describe(source)
    stack = count_stacked_frames(env, run.normalize_observations)
    dtype = np.float32 if run.normalize_observations else env.dtype
    behaviour = not run.has_replay
    columns = run.columns * env.agents
    made = get_rollout_shapes(
        env,
        run.algo.rollout_steps,
        columns,
        state=policy.state_size,
        stack=stack,
        dtype=dtype,
        behaviour=behaviour,
        again=marks_revisits(run, env),
    )
    return made, stack


def describe_buffer_row(run: Run, env: Described, policy: AnyNetwork) -> tuple[Shapes, int]:
    """Return the arrays of a replay buffer row, and the number of frames in an observation."""
    arrays, stack = get_ring_shapes(run, env, policy)
    return describe_row(arrays, stack, env.head.choices), stack


def get_inference_shapes(run: Run, env: Described, policy: AnyNetwork) -> Shapes:
    """Return the array shapes of a request to the inference server and of its response."""
    dtype = np.float32 if run.normalize_observations else env.dtype
    return inference_client.get_mailbox_shapes(describe(env), run.columns * env.agents, policy.state_size, dtype)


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
        planar = isinstance(policy, Compiled) or run.device != "cpu"
        memory = ReplayBuffer(store, *describe_buffer_row(run, env, policy), planar=planar)
        sampler = find_sampler(run.replay.kind).Sampler(memory.cells, run.replay)
        transforms = tuple(_make_batch_transforms(context, env, memory))
        return ReplayBatches(run, store, memory, sampler, rng, sizes=sizes, index=index, transforms=transforms)
    arrays, stack = get_ring_shapes(run, env, policy)
    return SCHEDULES[run.split.schedule](run, store, arrays, stack, env.shape, sizes=sizes, rng=rng)


def _make_batch_transforms(context: WorkerContext, env: Described, buffer: ReplayBuffer) -> Iterator[Transform]:
    """Make the transforms of batches from the replay buffer, in their order."""
    run, described = context.run, describe(env)
    if (her := make_her(run, env, buffer)) is not None:
        yield HindsightSampling(her, run.replay.moved, run.replay.filtered)
    if run.replay.demonstrations:
        yield Demonstrations(
            context.home / demonstrations.FILE,
            described.decoder,
            run.replay.demonstrated,
            steps=run.n_step,
            gamma=run.algo.gamma,
            scale=run.reward_scale,
            clip=described.reward_clip and bool(run.replay.clip_demonstrations),
        )


def make_rollout_transforms(run: Run, env: Described, normalizer: Normalizer | Normalizers) -> list[RolloutTransform]:
    """Make the transforms that a rollout passes before its gradients are computed, in their order."""
    her = make_rollout_her(run, env)
    if her is None:
        return []

    def normalize_rollout(rollout: Rollout, rng: np.random.Generator) -> Rollout:  # goals are relabelled in raw units
        obs = rollout.obs.reshape(-1, *rollout.obs.shape[2:])
        normalizer.observations(obs, out=obs)
        return rollout

    return [her, normalize_rollout] if normalizer.obs else [her]


def make_her(run: Run, env: Described, memory: ReplayBuffer) -> Hindsight | None:
    """Make the replay buffer's HER, if the run uses it and the environment has goals."""
    kind = run.replay.hindsight
    if kind == "none":
        return None
    levels = env if isinstance(env, hierarchy.Levels) else None
    goals = find_goals(env) if levels is None else make_goals(levels.level.all, levels.level.env)
    if goals is None:
        if kind != "auto":
            raise ConfigError(
                f"replay.hindsight: {kind!r} is for goal-conditioned environments, whose observations are a Dict with "
                f"achieved_goal and desired_goal, not for {run.env}"
            )
        return None
    if run.n_step > 1 or run.chain is not None:
        what = f"algo.n_step: {run.n_step}" if run.n_step > 1 else f"net.core: {run.net.core!r}"
        raise ConfigError(f"{what} is incompatible with replay.hindsight: {kind}, whose goals are for single steps")
    options = "future" if kind == "auto" else kind, run.replay.relabelled, run.reward_scale, run.algo.gamma
    if levels is not None:
        if run.replay.filtered:
            raise ConfigError(
                "replay.filtered: true is for non-hierarchical agents, not with hierarchy.every "
                f"{run.hierarchy.every}; "
                "set it to false"
            )
        return LevelsHindsight(memory, goals, *options, levels.level)
    return Hindsight(memory, goals, *options)


def make_rollout_her(run: Run, env: Described) -> HindsightRollouts | None:
    """Make the HER for on-policy rollouts, if the algorithm uses it.

    Raises:
        ConfigError: the environment has none, or an option is incompatible with it.
    """
    times = 0 if run.has_replay else getattr(run.algo, "hindsight", 0)
    if not times:
        return None
    goals = find_goals(env)
    if goals is None:
        raise ConfigError(
            f"algo.hindsight: {times} is for goal-conditioned environments, whose observations are a Dict with "
            "achieved_goal "
            f"and desired_goal, not for {run.env}"
        )
    for name, value, plain in (
        ("normalize_rewards", run.normalize_rewards, False),
        ("net.core", run.net.core, "none"),
    ):
        if value != plain:
            raise ConfigError(f"{name}: {value} is incompatible with algo.hindsight, which changes the observations")
    return HindsightRollouts(goals, times, run.reward_scale)


def keeps_behaviour(run: Run) -> bool:
    """Whether rollouts hold the probabilities of the actions taken: they are learned from by another policy."""
    return not run.has_replay and (run.processes.has_learner or run.decoupled or getattr(run.algo, "hindsight", 0) > 0)


def normalizes_late(run: Run) -> bool:
    """Whether rollouts stay raw until the statistics of their whole batch are known; see `Normalizer.include`."""
    parts = run.processes.is_scheduled or (
        run.processes.joint_batch and find_algorithm(run.algorithm).prepare is not None
    )
    normalizes = run.unit_invariant and (run.normalize_observations or run.normalize_rewards)
    return (
        parts and normalizes and not uses_hindsight(run) and run.explore != "counts"
    )  # those add to normalized rewards


def make_collector(context: WorkerContext, policy: PolicyCopy, env: Environment, number: int = 0) -> Collector:
    """Make one of a worker's collectors; `number` distinguishes them."""
    run, network, envs = context.run, policy.network, env.copies * env.agents
    act, value = policy.flat.make_acting_functions()
    if run.explore == "ucb" and not isinstance(network, Compiled):  # the ensemble's members, too
        from slipstream.nets.acting import make_torch_forward

        act = make_torch_forward(network, whole=True)[0]
    key = (context.index, context.incarnation, *((number,) if number else ()))
    deferred = run.has_replay or uses_hindsight(run)  # the learner normalizes
    sampler = make_sampler(run, network, env.head, envs)
    selector = policy.exploration.selector(sampler, run.algo.rollout_steps, envs, deferred)
    return Collector(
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
        raw=deferred or normalizes_late(run),
        spans=context.spans,
        numbers=context.numbers,
        warn=lambda text: context.log("warning", text),
        log_prob=network.distribution.log_prob if isinstance(network, Compiled) else None,
    )
