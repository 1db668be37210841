"""What the user is told at the start of a run about its environment, its network and its options."""

from __future__ import annotations

import numpy as np
from gymnasium import spaces

from slipstream.assembly.builder import make_policy_kind
from slipstream.assembly.features import Setup
from slipstream.assembly.networks import compute_path
from slipstream.assembly.networks.own_network import get_findings
from slipstream.assembly.user_code.program_settings import name_setting
from slipstream.config.run import Run
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.envs.core.environment import Environment
from slipstream.envs.core.infos import has_action_mask
from slipstream.envs.core.spaces import is_image, list_leaves
from slipstream.envs.description import Description
from slipstream.envs.identity import module_state
from slipstream.errors import format_one_line
from slipstream.nets.kernels.definitions import find_edited_update_path
from slipstream.nets.kernels.library import Library
from slipstream.nets.torsos.board.sizes import has_clear_axes, put_planes_first
from slipstream.system.process_state import has_read_arguments


def add_module_messages(setup: Setup) -> None:
    """Say which settings of the environment's modules the workers share with the user's program."""
    if taken := module_state.apply(setup.objects.module_state):
        setup.messages.append(
            f"the workers take {format_one_line(', '.join(map(name_setting, taken)))} from this program"
        )
    if has_read_arguments():
        setup.messages.append("the workers read this program's command line, which the run does not store")


def list_environment_warnings(run: Run, env: Environment) -> list[str]:
    """List what a vectorized or multi-agent environment does not support."""
    warnings = _list_game_warnings(run, env)
    if run.stagger and not (env.abilities.single_agent and env.abilities.resets_one_copy):
        warnings.append(f"stagger: {run.stagger} changes nothing, as the environment is vectorized or multi-agent")
    return warnings


def _list_game_warnings(run: Run, env: Environment) -> list[str]:
    warnings = []
    if run.random_opening and not env.abilities.takes_turns:
        warnings.append(f"random_opening: {run.random_opening} changes nothing, as the environment is no game in turns")
    if run.net.torso == "board" and len(env.shape) == 3 and not has_clear_axes(env.shape):
        planes, height, width = put_planes_first(env.shape)
        warnings.append(
            f"net.torso: board reads observations {tuple(env.shape)} as {planes} planes of {height} x {width} cells; "
            "if that is wrong, make the planes the first axis"
        )
    if run.target_return is not None and run.teams not in ("", "one"):
        warnings.append(
            f"target_return: {run.target_return:g} is compared with the return of self-play, which says nothing of "
            "strength; evaluate_every with evaluate_patience ends a run by its matches"
        )
    return warnings


def describe_computation(run: Run, path: Library | str) -> str:
    """Say what computes the policy."""
    computed_by = make_policy_kind(run).traits.computed_by
    if run.is_served:
        return f"torch acts and learns on {run.device}"
    on_host = f"computed by {computed_by}" if computed_by else compute_path.describe_compute_path(path)
    return f"{on_host}; torch learns on {run.device}" if run.has_owner else on_host


def describe_unusual_compute_path(run: Run, path: Library | str) -> list[str]:
    """Say what computes the run, if code has been edited or the machine has no kernels."""
    lines = []
    if compute_path.is_modified(run) or run.network or run.has_owner:
        lines.append(describe_computation(run, path))
    elif run.kernels and compute_path.get_kernels(run) is None:
        lines.append(f"this run is slower than it could be: {compute_path.describe_compute_path(path)}")
    if isinstance(path, Library) and (file := find_edited_update_path()):
        lines.append(f"every step and every update is made in Python, as {file} has been edited")
    return lines


def describe_inputs(run: Run, objects: UserObjects, env: Description) -> list[str]:
    """Describe how observations are scaled for the network, if they are."""
    if run.network:
        return [get_findings(run, objects, env)["description"]]
    if env.dtype == np.uint8 and not run.normalize_observations and (objects.torso or "." in run.net.torso):
        return [f"observations {tuple(env.shape)} are bytes: your torso gets them as they are, from 0 to 255"]
    if run.net.torso == "codes":  # they are categories, as the plan has said
        return []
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
    if not run.time_limit:
        return []
    return [f"returns and successes are of episodes cut off after {run.time_limit} steps; evaluations play whole ones"]


def describe_masks(env: Description | None) -> str:
    """Say that training uses action masks, and what follows from that."""
    text = (
        "the environment masks actions, so the policy needs the masks wherever it acts: policy.act(obs, action_mask=)"
    )
    is_single = env is not None and env.team is None and not env.two_players
    if is_single and env is not None and has_action_mask(env.outer.observation_space, env.head):
        text = "the policy chooses among the actions that action_mask in its observation allows"
    return f"{text}; `--no-action-masks` (action_masks=False) ignores them" if is_single else text
