"""Loads the policy of a run, a checkpoint or a policy file, without its environment."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import nullcontext, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np

from slipstream.assembly import store_contents
from slipstream.assembly.environment import find_spare_index
from slipstream.assembly.exploration import drop_exploration_networks
from slipstream.assembly.networks.network_source import NetworkSource, choose_own_code
from slipstream.assembly.policy_contents import BEHIND_VEC_NORMALIZE, restore_run
from slipstream.assembly.user_code.stored_program import restore_network_settings, restore_program
from slipstream.assembly.user_code.user_objects import drop_foreign_arguments, load_user_objects, override_env_kwargs
from slipstream.assembly.user_code.withheld_code import replace_environment, withhold_code
from slipstream.config.env_indices import assign_env_indices
from slipstream.config.files import run_from_dict
from slipstream.config.protection.named_code import Code
from slipstream.config.protection.trust import list_untrusted, make_trust_error, note_passed_code
from slipstream.config.run import Run
from slipstream.config.seeding import Role, derive_seeds
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.config.values import Json, match_name
from slipstream.envs import description
from slipstream.envs.controllers.controller import bind_controller, import_controller, is_controller
from slipstream.errors import ArgumentError, ConfigError, abbreviate_value, explain_read_errors, unknown
from slipstream.nets.pieces import lay_out_parameters
from slipstream.nets.stored import policy_file
from slipstream.policies.policy import Policy
from slipstream.store import checkpoint
from slipstream.store.delivery import read_stored_policy
from slipstream.store.run_lock import find_trainer


def seed_samples(policy: Policy) -> Policy:
    """Let a loaded policy sample by its run's seed, so that an evaluation can be repeated."""
    policy.rng = np.random.default_rng(derive_seeds(policy.run, Role.EVALUATION, 2))
    return policy


def load(
    run: str | os.PathLike[str],
    which: str = "",
    *,
    env: object = None,
    torso: Callable[..., Any] | None = None,
    env_kwargs: dict[str, Any] | None = None,
    base: Any = None,
    check_base: bool = True,
    network: object = None,
    forward: object = None,
) -> Policy:
    """Load the policy of a policy file, of a run's newest intact checkpoint, of a checkpoint, or of a pool member.

    Loading a policy file imports nothing that it names. Someone else's run imports its code only after `trust`.

    Args:
        run: a file of `Policy.save`; a run directory, a checkpoint or `pool/` file in it; or the result of `train`.
        which: `best` for that of the best evaluation (`evaluate_every`), `last` for the newest weights whatever
            the verdict, or the name of a checkpoint.
        env: an environment for evaluation, in the place of the run's environment; anything that `train` takes. It
            is not opened here, unless the run has not stored its spaces.
        torso: the torso's factory, for a run trained with a callable.
        network: the network of a run that had one, where it cannot be imported.
        forward: likewise, the run's function of that name.
        env_kwargs: arguments that override the run's, likewise.
        base: the controller, for a run with `base`. A run imports it by its name if it can; a policy file never does.
        check_base: ask that controller for its actions on some stored observations. False accepts a retuned one, for
            which the verdict does not hold.

    Raises:
        ConfigError: nothing there to load, it is damaged, the controller has changed, or it needs untrusted code.
    """
    note_passed_code(env, torso, network, forward, base)
    torso = choose_own_code(torso, network, forward)
    policy = read_policy(run, which, env, torso, env_kwargs, imports_base=check_base and base is None)
    if policy.run.is_behind_vec_normalize:
        raise ConfigError(f"{os.fspath(run)} {BEHIND_VEC_NORMALIZE}")
    if not policy.deterministic:  # else a program that loads it for each decision would always draw the same
        policy.rng = np.random.default_rng()
    if base is not None:
        if not policy.run.base:
            raise ConfigError(f"base: {os.fspath(run)} was trained without one, so it corrects no controller")
        if not is_controller(base):
            raise ConfigError(f"base: {abbreviate_value(base)} is not a controller")
        policy.objects = replace(policy.objects, base=bind_controller(import_controller(base), policy.objects.env))
    if check_base:
        _check_controller(policy)
    return policy


def _check_controller(policy: Policy) -> None:
    """The controller may read a setting that the run's program has made."""
    try:
        policy.kind.check_controller(policy.objects, policy.description, policy.usage)
    except ConfigError:
        restore_program(policy.run, policy.objects)
        policy.kind.check_controller(policy.objects, policy.description, policy.usage)


def load_beside_run(path: str | os.PathLike[str], objects: UserObjects, base: object, check_base: bool) -> Policy:
    """Load a teacher or an opponent. It has the run's network only if its own cannot be imported."""
    if isinstance(objects.torso, NetworkSource):
        with suppress(ConfigError):
            return load(path, base=base, check_base=check_base)
    return load(path, torso=objects.torso, base=base, check_base=check_base)


def read_policy(
    run: str | os.PathLike[str],
    which: str = "",
    env: object = None,
    torso: Callable[..., Any] | None = None,
    env_kwargs: dict[str, Any] | None = None,
    imports_base: bool = True,
) -> Policy:
    """Read a policy as `load` does, without checking what it needs in order to act."""
    if not isinstance(run, str | os.PathLike):
        raise ArgumentError(f"run: {type(run).__name__} is neither a run's directory nor the result of train")
    if policy_file.is_policy_file(Path(run)):
        if which:
            raise ConfigError(f"which: {which!r} names a checkpoint of a run, and {run} is a file of one policy")
        with (
            explain_read_errors(f"{run}: not a valid policy file") if torso is None else nullcontext()
        ):  # else it may be the user's
            return _from_file(Path(run), env, torso, env_kwargs)
    if Path(run).suffix == policy_file.SUFFIX and not Path(run).exists():
        raise ConfigError(f"{run}: no such file")
    loaded = read_stored_policy(_find_checkpoint(Path(run), which) if which else Path(run))
    directory = checkpoint.find_run_directory(Path(run))
    known: UserObjects = getattr(run, "given", None) or UserObjects()  # of the result of `train`
    untrusted = list_untrusted(directory)
    _refuse_needed_code(directory, untrusted, (torso or known.torso) is None, imports_base and known.base is None)
    stand_in = None
    if env is None and known.env is None:
        stand_in = replace_environment(directory, loaded.state["config"], untrusted)
    loaded.state["config"] = withhold_code(loaded.state["config"], untrusted)
    options = run_from_dict(loaded.state["config"])
    objects = load_user_objects(run, stand_in or env, torso, bool(options.exclusive))
    if find_trainer(directory) is not None:  # its own environments are open
        objects = replace(
            objects,
            first_index=assign_env_indices(options)["video" if Path(run).name == checkpoint.VIDEO_POLICY else "end"],
        )
    else:
        objects = replace(objects, spare_index=find_spare_index(options, directory))
    if env is not None:
        options = drop_foreign_arguments(options, objects)
    restore_network_settings(options, objects)
    return Policy(override_env_kwargs(options, objects, Path(run), env_kwargs), objects, loaded)


def _refuse_needed_code(directory: Path, untrusted: list[Code], imports_network: bool, imports_base: bool) -> None:
    """A policy acts without its environment, so that is refused only when it is to be made."""
    unneeded = {"env", "explore"}
    if not imports_network:
        unneeded |= {"network", "forward", "torso", "own_torso"}
    if not imports_base:
        unneeded.add("base")
    if any(each.option not in unneeded for each in untrusted):
        raise make_trust_error(directory, untrusted)


def _from_file(path: Path, env: object, torso: Callable[..., Any] | None, env_kwargs: dict[str, Any] | None) -> Policy:
    file = policy_file.read(path)
    run, objects = restore_run(file, path, env, torso)
    run = override_env_kwargs(run, objects, path, env_kwargs)
    if not file.usage.waits:
        objects = replace(objects, spare_index=file.usage.environments)
    pieces, size = lay_out_parameters((name, array.shape) for name, array in file.weights.items())
    weights = np.zeros(size, np.float32)
    for piece in pieces:
        piece.view_in(weights)[...] = file.weights[piece.name]
    state: Json = {"steps": file.steps, "version": file.version, "parts": {"environment": file.description}}
    state["usage"] = file.usage
    state["parts"]["network"] = {"signature": file.signature}
    if description.read_description(state["parts"]) is None:
        raise ConfigError(f"{path} has no spaces, so it only serves as `init` of a run")
    policy = Policy(run, objects, checkpoint.SavedPolicy(path, state, {"weights": weights, "moments": file.moments}))
    for ours, theirs in zip(policy._flat.pieces, pieces, strict=False):
        if ours != theirs and theirs.name != policy_file.FLAT:
            raise ConfigError(
                f"{path} has {theirs.name} {list(theirs.shape)}, the network {ours.name} {list(ours.shape)}"
            )
    policy.file = file
    return policy


def make_untrained_policy(run: Run, objects: UserObjects) -> Policy:
    """The policy that a run of these options begins with; its environment is made for a moment."""
    if run.has_own_bonus:  # it may be untrusted, or missing
        run = drop_exploration_networks(run)
    _, weights, parts = store_contents.plan_store(run, objects)
    arrays: checkpoint.Arrays = {"weights": weights, "moments": store_contents.make_initial_moments(run, parts)}
    state = {"steps": 0, "version": 0, "parts": parts.to_dict()}
    return Policy(run, objects, checkpoint.SavedPolicy(Path("untrained"), state, arrays))


def _find_checkpoint(run: Path, name: str) -> Path:
    """A checkpoint of a run by its name.

    Raises:
        ConfigError: there is none.
    """
    name = match_name(name, ["last", checkpoint.BEST])
    path = run / "checkpoints" / name
    if path.exists():
        return path
    if name == "last":
        return checkpoint.load_newest(run).path
    if name == checkpoint.BEST:
        raise ConfigError(f"{run}: no best policy is kept: it was trained without evaluate_every, or not for so long")
    raise unknown("checkpoint", name, [p.name for p in checkpoint.list_checkpoints(run)])
