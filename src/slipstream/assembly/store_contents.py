"""The layout of a run's store, its initial weights and the description of its parts.

The environment and network are created once for this, which also rejects options that do not fit them.
"""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from pathlib import Path
from zlib import crc32

import numpy as np
from gymnasium import spaces
from numpy.typing import NDArray

from slipstream.assembly import compute_path, setup_messages
from slipstream.assembly.environment import describe_critics, make_environment
from slipstream.assembly.features import Setup, list_features
from slipstream.assembly.fine_tuning import source, transfer
from slipstream.assembly.forgetting import plan_forgetting
from slipstream.assembly.initial_weights import Traits, initialize
from slipstream.assembly.network import AnyNetwork, FlatNetwork, can_shard, make_flat_network, target_update
from slipstream.assembly.normalization import get_moment_sizes
from slipstream.assembly.pipeline import (
    describe_buffer_row,
    get_inference_shapes,
    get_ring_shapes,
)
from slipstream.assembly.run_parts import RunParts
from slipstream.assembly.search import MESSAGES, BoardShape, count_state_floats, require_copies
from slipstream.assembly.updates import (
    count_exchanged_sums,
    get_weight_decay,
    make_compressor,
    make_kl_control,
)
from slipstream.config.process_layout import Topology
from slipstream.config.run import Run, UserObjects
from slipstream.config.seeding import Role, derive_seeds
from slipstream.envs import description, registry
from slipstream.envs.core.fingerprint import compute_fingerprint
from slipstream.envs.core.native_vector import Native
from slipstream.envs.core.sync_vector import Copies
from slipstream.envs.families.board_games import rows as boards
from slipstream.envs.families.multi_agent import rows as agents
from slipstream.envs.families.turn_based.rows import Turns
from slipstream.envs.space_changes import differs_in_rows, list_space_changes
from slipstream.errors import ConfigError, explain_read_errors
from slipstream.evolution import state as search_state
from slipstream.experience import inference_client
from slipstream.experience.logs.observation_check import check_observations
from slipstream.experience.replay_buffer import demonstrations
from slipstream.experience.replay_buffer.buffer import count_buffer_bytes as memory_size
from slipstream.experience.replay_buffer.buffer import describe
from slipstream.experience.rollout_queue import count_slot_bytes
from slipstream.nets.kernels.library import Library
from slipstream.nets.small.batched import SmallNetwork
from slipstream.planning.unused_options import Built, list_unused_options
from slipstream.rollout import Environment
from slipstream.store.layout import Layout, pad_to_cache_line
from slipstream.store.optimizer import get_state_layout

MAX_CHECKSUMMED_PIECES = 1_000  # for more parameters, a checksum of each would make the recording too large


def plan_store(
    run: Run, objects: UserObjects, directory: Path | None = None
) -> tuple[Layout, NDArray[np.float32], RunParts]:
    """Return the store's layout, the initial weights, and a description of the run's parts.

    `directory` is the run's, where it keeps its demonstrations.
    """
    if run.device != "cpu":
        from slipstream.nets import device

        device.check_device(run.device)
    with closing(make_environment(run, objects, 1, derive_seeds(run, Role.EVALUATION, 0), training=True)) as env:
        _check_turns(run, env)
        _check_groups(run, env)
        flat = make_flat_network(run, objects, env)
        if run.is_search:
            require_copies(run, env)
        traits = initialize(run, flat, env, own_torso=objects.torso is not None or "." in run.net.torso)
        setup = Setup(objects, directory, env, flat.pieces, flat.weights)
        if isinstance(env, agents.Agents):
            setup.warnings += env.warnings
        if run.init:
            _take_source_policy(run, setup, flat)
        for feature in list_features(run):
            feature.set_up(setup)
        if run.replay.demonstrations:
            _keep_demonstrations(run, setup)
        forgetting = plan_forgetting(run, objects, description.describe(env), flat.pieces)
        layout = replace(_plan_layout(run, env, flat, traits), forgetting=forgetting)
        return layout, flat.weights, _describe_parts(run, setup, flat.network, traits)


def _check_turns(run: Run, env: Environment) -> None:
    algorithm = run.traits
    if isinstance(env, Turns) and not (algorithm.TURNS or algorithm.REPLAY or algorithm.DEFAULTS_OF == "nstep_q"):
        raise ConfigError(
            f"algorithm: {run.algorithm!r} lacks `TURNS = True`, and players of {run.env} wait for their turn"
        )


def _check_groups(run: Run, env: Environment) -> None:
    if run.group_size > 1 and not isinstance(env, Copies):
        raise ConfigError(
            f"algo.group_size: {run.group_size} needs single-agent environments that are reset one by one with a seed, "
            f"and {run.env} is vectorized, multi-agent or external; use 1"
        )


def _take_source_policy(run: Run, setup: Setup, flat: FlatNetwork) -> None:
    """Start from the weights that `init` names, and keep a copy of them in the run's directory."""
    trained = source.read(run.init, setup.directory)
    described = description.describe(setup.env)
    setup.start = transfer.put_weights(trained, run, described, flat)
    with explain_read_errors(f"init: {run.init} has no valid spaces"):
        before = description.read_description({"environment": trained.description})
    if before is not None and not (run.net.has_tables and differs_in_rows(before, described)):
        setup.warnings += list_space_changes(before, described)
    if setup.directory is not None and not (setup.directory / source.FILE).exists():
        trained.write(setup.directory / source.FILE)


def _keep_demonstrations(run: Run, setup: Setup) -> None:
    check_demonstrations(run, setup.env)
    if setup.directory is None or (setup.directory / demonstrations.FILE).exists():
        return
    described = description.describe(setup.env)
    arrays = demonstrations.load(run.replay.demonstrations, described.encoder, described.decoder)
    setup.warnings += check_observations(arrays["obs"], setup.env, demonstrations.FIELD)
    demonstrations.keep(arrays, setup.directory)


def _describe_parts(run: Run, setup: Setup, network: AnyNetwork, traits: Traits) -> RunParts:
    env = setup.env
    described = description.describe(env)
    path = compute_path.choose(run, setup.objects, described)
    setup_messages.add_module_messages(run, setup)
    has_goals = described.goals or described.has_levels
    built = Built(
        run,
        traits.mlp,
        env.head.deviations > 0,
        traits.images,
        has_goals,
        env.head.choices > 0,
        can_shard(run, network),
    )
    parts = RunParts(
        environment=described.to_dict(),
        fingerprint=_fingerprint_environment(run, setup.objects, env),
        observations={"shape": list(env.shape), "dtype": str(env.dtype)},
        actions={"kind": env.head.kind, "sizes": list(env.head.sizes)},
        parameters=sum(piece.end - piece.offset for piece in setup.pieces),
        pieces=[(piece.name, list(piece.shape), piece.offset) for piece in setup.pieces],
        moment_sizes=get_moment_sizes(run, env),
        kernels=compute_path.get_kernels(run) is not None,
        compiled=isinstance(path, Library),
        path=compute_path.describe_compute_path(path),
        init=setup.start,
        messages=[
            *setup_messages.describe_scaling(run, described),
            *setup.messages,
            *setup_messages.describe_unusual_compute_path(run, path),
            *setup_messages.describe_shortened_episodes(run),
        ],
        warnings=[
            *setup.warnings,
            *setup_messages.list_environment_warnings(run, setup.objects, env),
        ],
        unused=list_unused_options(built),
        initial_checksum=crc32(setup.weights.tobytes()),
    )
    if run.is_search and not run.net.base:
        parts.path = "computed by NumPy"
    if run.device != "cpu":
        parts.path += f"; torch learns on {run.device}"
    if isinstance(env, agents.Agents):
        parts.agents = env.names
        for number, group in enumerate(env.parts):
            parts.networks[group.name] = [env.names[agent] for agent in np.flatnonzero(env.network == number)]
    if run.has_replay:
        parts.memory = describe(*describe_buffer_row(run, env, network))
    return parts


def _plan_layout(run: Run, env: Environment, flat: FlatNetwork, traits: Traits) -> Layout:
    network = flat.network
    if isinstance(network, SmallNetwork):
        return _plan_search_layout(run, env, network)
    size = len(flat.weights)
    replicas = run.worker_count if run.update_rule.replicated else 0
    has_target = target_update(run) is not None
    by_kl = make_kl_control(run) is not None
    layout = Layout(
        weights=size,
        optimizer=get_state_layout(run.algo.optimizer, size, run.rule_options, has_target, replicas, by_kl=by_kl),
        moments=sum(get_moment_sizes(run, env)),
        workers=run.worker_count + len(run.processes.hubs),
        offers=run.update_rule.meets,
        in_place=run.update_rule.in_place,
        checksums=run.check_reads,
        uplink=_plan_uplink(run, size),
        rollouts=_plan_ring(run, env, network),
        replay=_plan_replay_buffer(run, env, network),
        learners=run.replay.learners,
        replicas=replicas,
        resting=network.resting,
        sums=count_exchanged_sums(run, len(network.beginnings)),
        unit_columns=_list_unit_columns(run, flat),
    )
    if run.split.inference == "server":
        mailbox = inference_client.count_mailbox_bytes(get_inference_shapes(run, env, network))
        layout = replace(layout, questions=run.halves * mailbox)
    if len(flat.pieces) <= MAX_CHECKSUMMED_PIECES:
        layout = replace(layout, pieces=tuple(piece.offset for piece in flat.pieces))
    if get_weight_decay(run):
        layout = replace(layout, decaying=traits.decaying)
    if run.processes.topology is Topology.ROUNDS:
        layout = replace(layout, kept=run.slots_per_actor)
    if len(network.beginnings) > 1:
        layout = replace(layout, networks=network.beginnings)
    return layout


def _plan_search_layout(run: Run, env: Environment, network: SmallNetwork) -> Layout:
    described = description.describe(env)
    shape = BoardShape.from_run(run, described)
    return Layout(
        weights=len(network.weights),
        optimizer=((search_state.NAME, count_state_floats(run, described)),),
        moments=sum(get_moment_sizes(run, env)),
        workers=run.worker_count + 1,
        checksums=run.check_reads,
        rollouts=(MESSAGES, pad_to_cache_line(8 * shape.message_size)),
        pieces=tuple(piece.offset for piece in network.pieces),
        sums=shape.board_size,
    )


def _list_unit_columns(run: Run, flat: FlatNetwork) -> tuple[tuple[int, ...], ...]:
    """See `Layout.unit_columns`: the weights of categorical critics."""
    critics = describe_critics(run)
    if critics is None or not critics.support:
        return ()
    return tuple((piece.offset, *piece.shape) for piece in flat.pieces if piece.name.split(".")[-2:-1] == ["weights"])


def _plan_replay_buffer(run: Run, env: Environment, network: AnyNetwork) -> tuple[int, int]:
    """Return the rows of each actor in the replay buffer, and its bytes."""
    if not run.has_replay:
        return 0, 0
    rows = run.replay_rows // env.agents
    if rows < run.least_rows:
        least = run.least_rows * env.agents * run.worker_count * run.copies
        raise ConfigError(
            f"replay.capacity: {run.replay.capacity} is too small for {env.agents} agents in each of {run.copies} "
            f"copies of {run.worker_count} actors: the minimum is {least}"
        )
    row, _ = describe_buffer_row(run, env, network)
    return rows, memory_size(row, run.worker_count, rows, sum(get_moment_sizes(run, env)))


def _fingerprint_environment(run: Run, objects: UserObjects, env: Environment) -> str | None:
    """The checksum of an environment that may be the user's own code."""
    if not registry.find_family(objects.env or run.env).wraps:
        return None
    own = [env.env] if isinstance(env, Native) else getattr(env, "envs", None)
    return compute_fingerprint(own[0], callable(objects.env)) if own else None


def copy_reward_model(run: Run, objects: UserObjects) -> bytes:
    """Return `UserObjects.reward_model`, for objects that have the environment's description."""
    for feature in list_features(run):
        if model := feature.copy_reward_model(objects):
            return model
    return b""


def make_initial_moments(run: Run, parts: RunParts, directory: Path | None = None) -> NDArray[np.float64]:
    """Make the statistics that a run begins with, after `plan_store` has described its parts."""
    if run.init:
        networks = max(1, len(parts.networks))
        return transfer.transfer_moments(source.read(run.init, directory), run, list(parts.moment_sizes), networks)
    for feature in list_features(run):
        moments = feature.make_initial_moments(parts.moment_sizes, directory)
        if moments is not None:
            return moments
    return np.zeros(sum(parts.moment_sizes))


def check_demonstrations(run: Run, env: Environment) -> None:
    """Reject demonstrations unless the run learns from single transitions of one agent.

    Raises:
        ConfigError: says why not.
    """
    said = "replay.demonstrations: they are for "
    if run.chain is not None:
        raise ConfigError(f"{said}feed-forward networks, not for net.core: {run.net.core!r}")
    if isinstance(env, agents.Agents | boards.Boards) or not hasattr(env, "decoder"):
        raise ConfigError(f"{said}environments of Gymnasium with one agent, not for {run.env}")
    if isinstance(env.decoder.space, spaces.Dict | spaces.Tuple):
        raise ConfigError(f"{said}actions without parts, those of {run.env} are {env.decoder.space}")


def _plan_uplink(run: Run, size: int) -> tuple[int, int, int]:
    """Return a worker's limit of messages in flight, the bytes of a gradient, and the weights sent with it."""
    if not run.update_rule.served:
        return 0, 0, 0
    made = make_compressor(run, 0, 0, size)
    capacity = 4 * size if made is None else made.capacity
    options = run.rule_options
    return options.under_way(run.worker_count), capacity, size if options.delay_compensation != "none" else 0


def _plan_ring(run: Run, env: Environment, policy: AnyNetwork) -> tuple[int, int]:
    """Return the number of slots in an actor's ring, and the bytes of one."""
    if not run.processes.has_learner or run.has_replay:
        return 0, 0
    shapes, _ = get_ring_shapes(run, env, policy)
    return run.slots_per_actor, count_slot_bytes(shapes, sum(get_moment_sizes(run, env)))
