"""The layout of a run's store, its initial weights and the description of its parts.

The environment and network are created once for this, which also rejects options that do not fit them.
"""

from __future__ import annotations

from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path
from zlib import crc32

import numpy as np
from gymnasium import spaces
from numpy.typing import NDArray

from slipstream.assembly import setup_messages
from slipstream.assembly.builder import make_builder, make_policy_kind
from slipstream.assembly.environment import make_environment
from slipstream.assembly.features import Setup, list_features
from slipstream.assembly.fine_tuning import source, transfer
from slipstream.assembly.fine_tuning.statistics import Adaptation
from slipstream.assembly.flat_network import AnyNetwork, FlatNetwork, Traits
from slipstream.assembly.networks import compute_path
from slipstream.assembly.networks.forgetting import plan_forgetting
from slipstream.assembly.networks.hidden_matrices import warn_of_muon
from slipstream.assembly.networks.network import can_shard
from slipstream.assembly.networks.own_network import check_same_network, check_trainable, get_findings
from slipstream.assembly.normalization import get_moment_sizes
from slipstream.assembly.pipeline import has_probability_ratio
from slipstream.assembly.policy_contents import BEHIND_VEC_NORMALIZE, WHOLE
from slipstream.assembly.run_parts import RunParts
from slipstream.assembly.user_code.program_settings import describe_program_settings
from slipstream.config.run import Run
from slipstream.config.seeding import Role, derive_seeds
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.envs import description, registry
from slipstream.envs.core.environment import Environment, is_vectorized
from slipstream.envs.families.multi_agent import rows as agents
from slipstream.envs.identity.fingerprint import compute_fingerprint
from slipstream.envs.needs import require_abilities
from slipstream.envs.space_changes import differs_in_rows, list_space_changes
from slipstream.errors import USER_ERRORS, ConfigError, explain_read_errors
from slipstream.experience.logs.observation_check import check_observations
from slipstream.experience.logs.steps import collect_guesses
from slipstream.experience.replay_buffer import demonstrations
from slipstream.nets.kernels.library import Library
from slipstream.planning.learner_kind import find_learner
from slipstream.planning.unused_options import Built, list_unused_options
from slipstream.store.layout import Layout
from slipstream.system.forked_call import call_in_fork

DEVICE_CHECK_SECONDS = 30.0


def plan_store(
    run: Run, objects: UserObjects, directory: Path | None = None
) -> tuple[Layout, NDArray[np.float32], RunParts]:
    """Return the store's layout, the initial weights, and a description of the run's parts.

    `directory` is the run's, where it keeps its demonstrations.
    """
    if run.device != "cpu":
        _check_device(run.device)
    with closing(make_environment(run, objects, 1, derive_seeds(run, Role.EVALUATION, 0), training=True)) as env:
        _check_turns(run, env)
        if run.group_size > 1:
            require_abilities(env.abilities, run.env, "algo.group_size", value=run.group_size)
        builder = make_builder(run)
        policy = make_policy_kind(run)
        flat = policy.build(objects, description.describe(env), on_device=False)
        builder.check_environment(env)
        traits = policy.initialize(flat, env, own_torso=objects.torso is not None or "." in run.net.torso)
        setup = Setup(objects, directory, env, flat.pieces, flat.weights, has_state=flat.network.state_size > 0)
        setup.roles = flat.name_roles()
        if isinstance(env, agents.Agents):
            setup.warnings += env.warnings
        is_new = directory is not None and not (directory / source.FILE).exists()
        if run.init:
            _take_source_policy(run, setup, flat)
        for feature in list_features(run):
            feature.set_up(setup)
        if run.replay.demonstrations:
            _keep_demonstrations(run, setup)
        forgetting = plan_forgetting(run, objects, description.describe(env), flat)
        parts = _describe_parts(run, setup, flat.network, traits)
        parts.noise = [piece.name for piece in flat.list_changing_buffers()[1]]
        layout = builder.plan_layout(env, flat, traits, parts)
        parts.warnings += warn_of_muon(run, objects, description.describe(env), layout.matrices)
        if run.init and is_new:
            _adapt_source_statistics(run, setup, flat, parts)
        return replace(layout, forgetting=forgetting), flat.weights, parts


def _check_device(name: str) -> None:
    """A fork takes its CUDA context along, whereas this process may live on as an actor, or be the user's."""
    from slipstream.nets.device import check_device

    def check_and_confirm() -> bytes:
        check_device(name)
        return b"works"

    if not call_in_fork(check_and_confirm, DEVICE_CHECK_SECONDS):
        check_device(name)  # it raises the reason


def _check_turns(run: Run, env: Environment) -> None:
    algorithm = run.traits
    waits = env.abilities.takes_turns and env.abilities.multi_agent
    if waits and not (algorithm.TURNS or algorithm.REPLAY or algorithm.DEFAULTS_OF == "nstep_q"):
        raise ConfigError(
            f"algorithm: {run.algorithm!r} lacks `TURNS = True`, and players of {run.env} wait for their turn"
        )


def _take_source_policy(run: Run, setup: Setup, flat: FlatNetwork) -> None:
    """Start from the weights that `init` names, and keep a copy of them in the run's directory."""
    trained = source.read(run.init, setup.directory)
    described = description.describe(setup.env)
    if trained.options.get("is_behind_vec_normalize") and setup.objects.stand_in is None:
        raise ConfigError(f"init: {run.init} {BEHIND_VEC_NORMALIZE}")
    if trained.custom_torso.startswith(WHOLE) != bool(run.network):
        own = f"has the {trained.custom_torso}; give it as network="
        raise ConfigError(f"init: {run.init} {'has a built-in network; leave out network=' if run.network else own}")
    if run.network:
        check_same_network(trained.signature, get_findings(run, setup.objects, described))
    setup.start = transfer.put_weights(trained, run, described, flat)
    with explain_read_errors(f"init: {run.init} has no valid spaces"):
        before = description.read_description({"environment": trained.description})
    if before is not None and not (run.net.has_tables and differs_in_rows(before, described)):
        setup.warnings += list_space_changes(before, described)
    if setup.directory is not None and not (setup.directory / source.FILE).exists():
        trained.write(setup.directory / source.FILE)


def _adapt_source_statistics(run: Run, setup: Setup, flat: FlatNetwork, parts: RunParts) -> None:
    """Adapt them in the run's copy of its source, so that a replay begins with the same ones."""
    may_play = not run.exclusive and setup.objects.stand_in is None and find_learner(run.algorithm).has_rollouts
    if setup.directory is None or not may_play:
        return
    moments = make_initial_moments(run, parts, setup.directory)
    adapted: list[str] = []
    with suppress(*USER_ERRORS):  # training reports a failing environment, or restarts it
        moments, adapted = Adaptation(run, setup.env, flat, moments).adapt_statistics()
    if adapted:
        trained = source.read(run.init, setup.directory)
        taken = transfer.count_taken_moments(trained, run, list(parts.moment_sizes), max(1, len(parts.networks)))
        trained.moments = np.concatenate([moments[:taken], trained.moments[taken:]])
        trained.write(setup.directory / source.FILE)
        parts.init += f"; the {' and '.join(adapted)} are of another level here, so their statistics are adapted"


def _keep_demonstrations(run: Run, setup: Setup) -> None:
    check_demonstrations(run, setup.env)
    if setup.directory is None or (setup.directory / demonstrations.FILE).exists():
        return
    described = description.describe(setup.env)
    with collect_guesses(setup.warnings):
        arrays = demonstrations.load(run.replay.demonstrations, described.encoder, described.decoder)
    setup.warnings += check_observations(arrays["obs"], setup.env, demonstrations.FIELD)
    demonstrations.keep(arrays, setup.directory)


def _describe_parts(run: Run, setup: Setup, network: AnyNetwork, traits: Traits) -> RunParts:
    env = setup.env
    described = description.describe(env)
    if setup.objects.stand_in is not None:  # its masks only reserve the place of those that the program may send
        described = replace(described, has_masks=False)
    path = compute_path.choose(run, setup.objects, described)
    setup_messages.add_module_messages(setup)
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
        path=setup_messages.describe_computation(run, path),
        init=setup.start,
        program=describe_program_settings(setup.objects, _list_own_environments(run, setup.objects, env)),
        messages=[
            *setup_messages.describe_inputs(run, setup.objects, described),
            *setup.messages,
            *setup_messages.describe_unusual_compute_path(run, path),
            *setup_messages.describe_shortened_episodes(run),
        ],
        warnings=[
            *setup.warnings,
            *setup_messages.list_environment_warnings(run, env),
        ],
        unused=list_unused_options(built, setup.objects.explicit),
        initial_checksum=crc32(setup.weights.tobytes()),
        may_be_real=_may_be_real(run, setup.objects),
    )
    if run.network:
        parts.network = get_findings(run, setup.objects, described)
        check_trainable(run, setup.objects, parts.network, has_probability_ratio(run))
        parts.warnings += parts.network["warnings"]
        parts.unused |= _list_options_without_layers(run, setup)
    if (team := description.describe(env).team) is not None:
        parts.agents = [str(agent) for agent in team.ids]
        for number, group in enumerate(team.groups):
            parts.networks[group.name] = [
                name for name, own in zip(parts.agents, team.network, strict=True) if own == number
            ]
    return parts


def _list_options_without_layers(run: Run, setup: Setup) -> dict[str, str]:
    """Say which options find nothing to act on in the user's network."""
    unused = {}
    has_noise = "log_std" in setup.roles.spread.biases or (setup.has_set_noise and setup.roles.spread.biases)
    has_high_level = description.describe(setup.env).has_levels  # which is built in
    if run.net.log_std and setup.env.head.deviations and not (has_noise or has_high_level):
        unused["net.log_std"] = "net.log_std changes nothing, as your network has its own standard deviation"
    if run.relative_noise and setup.env.head.deviations and not setup.roles.spread.biases:
        unused["relative_noise"] = "relative_noise changes nothing, as your network has a constant standard deviation"
    if run.forgets and not setup.roles.value.is_linear:
        unused["normalize_horizon"] = (
            f"normalize_horizon: {run.normalize_horizon} changes nothing, as the value of your network does not end "
            "with a linear layer of its own"
        )
    return unused


def _may_be_real(run: Run, objects: UserObjects) -> bool:
    """A machine exists once or a few times, and its steps wait for it."""
    env = objects.env or run.env
    if registry.is_known_simulator(env):
        return False
    return bool(run.exclusive or run.max_envs or run.waits) or registry.takes_index(env)


def _fingerprint_environment(run: Run, objects: UserObjects, env: Environment) -> str | None:
    """The checksum of an environment that may be the user's own code."""
    own = _list_own_environments(run, objects, env)
    return compute_fingerprint(own[0], callable(objects.env)) if own else None


def _list_own_environments(run: Run, objects: UserObjects, env: Environment) -> list[object]:
    if not registry.find_family(objects.env or run.env).abilities.takes_wrappers:
        return []
    return [env.whole.env] if is_vectorized(env) and env.abilities.whole_vector else list(env.list_copies())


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
    require_abilities(env.abilities, run.env, "replay.demonstrations")
    actions = description.describe(env).action_space
    if isinstance(actions, spaces.Dict | spaces.Tuple):
        raise ConfigError(f"{said}actions without parts, those of {run.env} are {actions}")
