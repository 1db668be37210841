"""The layout of a run's store, its initial weights and the description of its parts.

The environment and network are created once for this, which also rejects options that do not fit them.
"""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Any, cast

import numpy as np
from gymnasium import spaces
from numpy.typing import NDArray

from slipstream.config.checks import list_unused_options
from slipstream.config.process_layout import Topology
from slipstream.config.registry import find_algorithm
from slipstream.config.run import Run, UserObjects
from slipstream.config.seeding import Role, derive_seeds
from slipstream.config.values import Json
from slipstream.envs import description, registry
from slipstream.envs.board_games import rows as boards
from slipstream.envs.board_games.programs import make_program
from slipstream.envs.core import instances, module_state
from slipstream.envs.core.fingerprint import compute_fingerprint
from slipstream.envs.core.goals import (
    REACHED,
    WANTED,
    GoalFunction,
    find_goals,
    find_needed_info,
    find_outermost_method,
)
from slipstream.envs.core.infos import KeptInfo
from slipstream.envs.core.kept_env import KEPT
from slipstream.envs.core.native_vector import UNDECLARED_MODE, FirstOfBatch, Native
from slipstream.envs.core.spaces import is_image, list_leaves
from slipstream.envs.core.sync_vector import Copies
from slipstream.envs.multi_agent import rows as agents
from slipstream.envs.space_changes import list_space_changes
from slipstream.envs.turn_based.alternating import Alternating
from slipstream.envs.turn_based.rows import Turns, count_players
from slipstream.envs.wrappers.hierarchy import Levels
from slipstream.errors import ConfigError, explain_read_errors, format_one_line
from slipstream.experience import inference_client
from slipstream.experience.logs.observation_check import check_observations
from slipstream.experience.replay_buffer import demonstrations
from slipstream.experience.replay_buffer.buffer import count_buffer_bytes as memory_size
from slipstream.experience.replay_buffer.buffer import describe
from slipstream.experience.rollout_queue import count_slot_bytes
from slipstream.nets.kernels.definitions import find_edited_update_path
from slipstream.nets.kernels.library import Library
from slipstream.rollout import Environment
from slipstream.store import checkpoint
from slipstream.store.layout import Layout
from slipstream.store.optimizer import get_state_layout
from slipstream.training.assembly import compute_path, low_level_policy
from slipstream.training.assembly.environment import describe_critics, make_environment
from slipstream.training.assembly.fine_tuning import source, transfer
from slipstream.training.assembly.initial_weights import initialize
from slipstream.training.assembly.network import AnyNetwork, make_flat_network, target_update
from slipstream.training.assembly.normalization import get_moment_sizes, uses_hindsight
from slipstream.training.assembly.pipeline import (
    describe_buffer_row,
    get_inference_shapes,
    get_ring_shapes,
    make_rollout_her,
)
from slipstream.training.assembly.updates import (
    count_exchanged_sums,
    get_weight_decay,
    make_compressor,
    make_kl_control,
)


def plan_store(
    run: Run, objects: UserObjects, directory: Path | None = None
) -> tuple[Layout, NDArray[np.float32], Json]:
    """Return the store's layout, the initial weights, and a description of the run's parts.

    `directory` is the run's, where it keeps its demonstrations.
    """
    if run.device != "cpu":
        from slipstream.nets import device

        device.check_device(run.device)
    with closing(make_environment(run, objects, 1, derive_seeds(run, Role.EVALUATION, 0), training=True)) as env:
        return _build_layout(run, objects, env, directory)


def _build_layout(
    run: Run, objects: UserObjects, env: Environment, directory: Path | None
) -> tuple[Layout, NDArray[np.float32], Json]:
    check_opponents(run, env)
    make_rollout_her(run, env)
    flat = make_flat_network(run, objects, env)
    policy, places, weights, traits = (
        flat.network,
        flat.pieces,
        flat.weights,
        initialize(run, flat, env, objects.torso is not None or "." in run.net.torso),
    )
    started, warnings = "", list(env.warnings) if isinstance(env, agents.Agents) else []
    if run.init:
        trained = source.read(run.init, directory)
        started = transfer.put_weights(trained, run, description.describe(env), flat)
        with explain_read_errors(f"init: {run.init} has no valid spaces"):
            before = description.read_description({"environment": trained.description})
        warnings += list_space_changes(before, description.describe(env)) if before is not None else []
        if directory is not None and not (directory / source.FILE).exists():
            trained.write(directory / source.FILE)
    if run.teacher == "log" and directory is not None and not checkpoint.list_checkpoints(directory):
        warnings += check_observations(checkpoint.read_part(directory / source.EXAMPLES_FILE)[1]["obs"], env, "init")
    if run.hierarchy.lower:
        level = low_level_policy.read(run, directory)
        low_level_policy.copy_into_weights(level, places, weights, run.hierarchy.lower)
        if directory is not None:
            low_level_policy.save_in_run(level, directory)
    notes = keep_info(run, env)
    if run.stagger and not isinstance(env, Copies):
        warnings.append(f"stagger: {run.stagger} changes nothing, as the environment is vectorized or multi-agent")
    taken, left = (format_one_line(", ".join(names)) for names in module_state.apply(objects.module_state))
    if taken:
        notes.append(f"the workers take {taken} from this program; only env_kwargs are stored with the run")
    if left:
        warnings.append(
            f"{left}: this program has another value than the workers, where the module's own code sets it; if it is "
            "a setting, pass it in env_kwargs"
        )
    if run.backend == "process" and objects.module_state and objects.module_state.edited:
        warnings.append(
            f"{', '.join(objects.module_state.edited)}: the file has changed since this program imported it. Workers "
            "train the new code, and this program evaluates the old; reload the module, or restart the program"
        )
    if isinstance(batch := env.batch if isinstance(env, FirstOfBatch) else env, Native) and not batch.declares_mode:
        warnings += [UNDECLARED_MODE] * registry.find_family(objects.env or run.env).wraps
    described = description.describe(env)
    goals = described.goals or bool(run.hierarchy.every)
    path = compute_path.choose(run, objects, described)
    if compute_path.is_modified(run):
        notes.append(compute_path.describe_compute_path(path))
    elif run.kernels and compute_path.get_kernels(run) is None:
        notes.append(f"this run is slower than it could be: {compute_path.describe_compute_path(path)}")
    if isinstance(path, Library) and (file := find_edited_update_path()):
        notes.append(f"every update is made in Python, as {file} has been edited")
    parts: Json = {
        "environment": described.to_dict(),
        "fingerprint": _fingerprint_environment(run, objects, env),
        "observations": {"shape": list(env.shape), "dtype": str(env.dtype)},
        "actions": {"kind": env.head.kind, "sizes": list(env.head.sizes)},
        "parameters": sum(int(np.prod(p.shape)) for p in places),
        "pieces": [[p.name, list(p.shape), p.offset] for p in places],
        "moment_sizes": get_moment_sizes(run, env),
        "kernels": compute_path.get_kernels(run) is not None,
        "compiled": isinstance(path, Library),
        "path": compute_path.describe_compute_path(path) + f"; torch learns on {run.device}" * (run.device != "cpu"),
        "init": started,
        "said": [*describe_scaling(run, described), *notes, *describe_shortened_episodes(run)],
        "ignored": [*list_unused_options(run, traits.mlp, env.head.deviations > 0, traits.images, goals), *warnings],
    }
    if isinstance(env, agents.Agents):
        parts["agents"] = env.names
        parts["networks"] = {
            p.name: [env.names[i] for i in np.flatnonzero(env.network == g)] for g, p in enumerate(env.parts)
        }
    replay = (0, 0)
    if run.has_replay:
        if run.replay.demonstrations:
            check_demonstrations(run, env)
            if directory is not None and not (directory / demonstrations.FILE).exists():
                arrays = demonstrations.load(run.replay.demonstrations, described.encoder, described.decoder)
                parts["ignored"] += check_observations(arrays["obs"], env, demonstrations.FIELD)
                demonstrations.keep(arrays, directory)
        row, stack = describe_buffer_row(run, env, policy)
        rows = run.replay_rows // env.agents
        if rows < run.least_rows:
            least = run.least_rows * env.agents * run.worker_count * run.copies
            raise ConfigError(
                f"replay.capacity: {run.replay.capacity} is too small for {env.agents} agents in each of {run.copies} "
                f"copies of {run.worker_count} actors: the minimum is {least}"
            )
        replay = rows, memory_size(row, run.worker_count, rows, sum(get_moment_sizes(run, env)))
        parts["memory"] = describe(row, stack)
    replicas = run.worker_count if run.update_rule.replicated else 0
    networks, projected = policy.beginnings, (critics := describe_critics(run)) is not None and critics.support
    made = Layout(
        weights=len(weights),
        optimizer=get_state_layout(
            run.algo.optimizer,
            len(weights),
            run.rule_options,
            target_update(run) is not None,
            replicas,
            by_kl=make_kl_control(run) is not None,
        ),
        moments=sum(get_moment_sizes(run, env)),
        workers=run.worker_count + len(run.processes.hubs),
        offers=run.update_rule.meets,
        in_place=run.update_rule.in_place,
        checksums=run.check_reads,
        uplink=_plan_uplink(run, len(weights)),
        rollouts=_plan_ring(run, env, policy),
        replay=replay,
        questions=run.halves * inference_client.count_mailbox_bytes(get_inference_shapes(run, env, policy))
        if run.split.inference == "server"
        else 0,
        pieces=tuple(p.offset for p in places) if len(places) <= 1000 else (),
        learners=run.replay.learners,
        replicas=replicas,
        resting=policy.resting,
        decaying=traits.decaying if get_weight_decay(run) else (),
        kept=run.slots_per_actor if run.processes.topology is Topology.ROUNDS else 0,
        sums=count_exchanged_sums(run, len(networks)),
        networks=networks if len(networks) > 1 else (),
        unit_columns=tuple(
            (p.offset, *p.shape) for p in places if projected and p.name.split(".")[-2:-1] == ["weights"]
        ),
    )
    return made, weights, parts


def _fingerprint_environment(run: Run, objects: UserObjects, env: Environment) -> str | None:
    """The checksum of an environment that may be the user's own code."""
    if not registry.find_family(objects.env or run.env).wraps:
        return None
    own = [env.env] if isinstance(env, Native) else getattr(env, "envs", None)
    return compute_fingerprint(own[0], callable(objects.env)) if own else None


def keep_info(run: Run, env: Environment) -> list[str]:
    """Make an environment keep the `info` that HER passes to `compute_reward`, and return notes for the user.

    Raises:
        ConfigError: it has goals that HER cannot relabel.
    """
    if not uses_hindsight(run):
        return []
    if isinstance(env, Levels) and run.hindsight_info and find_needed_info(env.level.env):
        return ["compute_reward reads info, which is empty when HER relabels the steps of a hierarchical agent"]
    if isinstance(env, Copies) and find_goals(env) is not None and run.hindsight_info:
        shapes = find_needed_info(env.envs[0])
        env.kept_info = KeptInfo(shapes, env.copies) if shapes else None
    return []


def copy_reward_model(run: Run, objects: UserObjects) -> bytes:
    """A copy of a closed environment for learners to call `compute_reward` on, where the real one exists once.

    Raises:
        ConfigError: its `compute_reward` needs the open environment.
    """
    rows: Any = make_environment(run, objects, 1, derive_seeds(run, Role.EVALUATION, 0))
    with closing(rows):
        env = rows.level.env if isinstance(rows, Levels) else rows.envs[0]
        obs, _ = env.reset(seed=0)
        info = {key: np.zeros(shape) for key, shape in objects.description.info.items()}
        arguments = obs[REACHED], obs[WANTED], info
        expected = cast(GoalFunction, find_outermost_method(env, "compute_reward"))(*arguments)
    KEPT.close()
    try:
        data = instances.pickle_environment(env, hollow=True)
        if cast(GoalFunction, find_outermost_method(instances.copy_of(data), "compute_reward"))(*arguments) == expected:
            return data
        why = "it gives another reward"
    except Exception as e:
        why = f"{type(e).__name__}: {e}"
    raise ConfigError(
        f"hindsight: compute_reward does not work on a closed copy of the environment ({why}), and with workers=1, "
        "copies=1 no second one is opened. Give exclusive=False, or replay.hindsight none"
    )


def make_initial_moments(run: Run, parts: Json, directory: Path | None = None) -> NDArray[np.float64]:
    """The statistics that a run begins with, after `plan_store` has described its parts."""
    if run.init:
        return transfer.transfer_moments(
            source.read(run.init, directory), run, parts["moment_sizes"], len(parts.get("networks", [0]))
        )
    sizes = tuple(parts["moment_sizes"])
    return (
        low_level_policy.load_moments(low_level_policy.read(run, directory), sizes)
        if run.hierarchy.lower
        else np.zeros(sum(sizes))
    )


def describe_scaling(run: Run, env: description.Description) -> list[str]:
    """Describe how observations are scaled for the network, if they are."""
    if env.images_apart:
        return ["images among the observations go through convolutions, the rest through an MLP"]
    if env.dtype == np.uint8:
        return [f"observations {tuple(env.shape)} are bytes: the network sees them divided by 255"]
    space = env.observation_space
    if env.team is None and isinstance(space, spaces.Dict | spaces.Tuple) and any(map(is_image, list_leaves(space))):
        return ["images among the observations are divided by 255, and joined to the rest as numbers"]
    if run.normalize_observations and not run.unit_invariant:  # else the derived configuration says so
        return ["observations are normalized by their running mean and deviation"]
    return []


def describe_shortened_episodes(run: Run) -> list[str]:
    """Explain that training returns do not cover whole episodes, if that is so."""
    said = f"returns and successes are of episodes cut off after {run.time_limit} steps; evaluations play whole ones"
    return [said] if run.time_limit else []


def check_opponents(run: Run, env: Environment) -> None:
    """Reject a pool where there is no opponent.

    Raises:
        ConfigError: the environment is no game, the policy is recurrent, or an anchor cannot play.
    """
    algorithm = find_algorithm(run.algorithm)
    if isinstance(env, Turns) and not (algorithm.TURNS or algorithm.REPLAY or algorithm.DEFAULTS_OF == "nstep_q"):
        raise ConfigError(
            f"algorithm: {run.algorithm!r} lacks `TURNS = True`, and players of {run.env} wait for their turn"
        )
    if run.self_play == "mirror":
        return
    if not isinstance(env, boards.Boards | Turns) or env.head.kind != "categorical" or count_players(env) < 2:
        raise ConfigError(
            f"self_play: {run.self_play!r} is for games of two players or more with discrete moves, "
            f"which {run.env} is not"
        )
    if run.net.core != "none":
        raise ConfigError(
            f"net.core: {run.net.core!r} is incompatible with self_play: {run.self_play}: opponents keep no hidden "
            "state; use none, or self_play: mirror"
        )
    for anchor in run.pool.anchors:
        if anchor == "random":
            continue
        if isinstance(env, Turns | Alternating):
            raise ConfigError(f"pool.anchors: {anchor!r} cannot play {run.env}; only random can")
        make_program(anchor, env.game, np.random.default_rng(0), "pool.anchors")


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
