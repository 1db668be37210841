"""Switches off, or else refuses, a wrapper that rescales rewards or observations by running statistics."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import closing, suppress
from typing import Any, TypeVar

import gymnasium as gym
from gymnasium.vector import AsyncVectorEnv

from slipstream.envs.core.layers import BORROWED, is_instance, unwrap_environment
from slipstream.envs.core.sync_vector import close
from slipstream.envs.reward_probe import follows_earlier_rewards, may_change_rewards
from slipstream.errors import USER_ERRORS, ConfigError

Env = TypeVar("Env")
NORMALIZERS = (gym.wrappers.NormalizeReward, gym.wrappers.vector.NormalizeReward)
TRANSFORMS = (gym.wrappers.TransformReward, gym.wrappers.ClipReward)
SMALL_REWARDS = (-1.0, -0.3, 0.0, 0.01, 1.0)  # which a limit of normalized rewards leaves as they are
INNER_NAMES = ("env", "aec_env", "venv", "envs")
# As Gymnasium and Stable-Baselines3 name them, and so the wrappers that are modelled on theirs.
REWARD_STATISTICS = ("return_rms", "ret_rms")
OBSERVATION_STATISTICS = "obs_rms"
OF_REWARDS = (
    "rescales rewards by running statistics, so no return would be in the simulator's units; leave it out, as "
    "Slipstream normalizes rewards itself (normalize_rewards)"
)
OF_OBSERVATIONS = (
    "rescales observations by running statistics, which no policy stores, so a test and an export would give it other "
    "inputs than training did; leave it out, as Slipstream normalizes observations itself (normalize_observations)"
)


def remove_running_statistics(env: Env) -> Env:
    """Return an environment whose rewards are the simulator's own, also in the copies within a batch.

    Raises:
        ConfigError: it has such a wrapper that cannot be switched off. It is then closed.
    """
    if BORROWED not in getattr(unwrap_environment(env), "__dict__", ()):  # the user's own object stays as it is
        for layer, outer in _list_all_layers(env):
            if type(layer) in NORMALIZERS and layer.update_running_mean:
                _switch_off(layer, outer)
    if problem := _explain_running_statistics(env):
        close(env)
        raise ConfigError(f"env: {problem}")
    return env


def _switch_off(normalizer: Any, outer: tuple[Any, ...]) -> None:
    """The `outer` wrappers expect normalized rewards. One that clips them goes too, and any other is an obstacle."""
    changing = list(filter(may_change_rewards, outer))
    if not all(type(each) in TRANSFORMS and _keeps_small_rewards(each) for each in changing):
        return
    for each in changing:
        each.func = float
    normalizer.update_running_mean = False
    normalizer.return_rms.var = 1.0
    normalizer.epsilon = 0.0


def _keeps_small_rewards(transform: Any) -> bool:
    with suppress(*USER_ERRORS):  # it may read what only an episode has
        return all(transform.func(reward) == reward for reward in SMALL_REWARDS)
    return False


def _explain_running_statistics(env: object) -> str:
    """Name such a wrapper, with the remedy; the text is empty if there is none."""
    for layer, _ in _list_all_layers(env):
        if isinstance(layer, AsyncVectorEnv) and (problem := _explain_in_subprocesses(layer)):
            return problem
        if _list_inner(layer) and (problem := _explain_statistics(layer)):
            return f"the wrapper {type(layer).__name__} {problem}"
    return ""


def _list_all_layers(env: object) -> Iterator[tuple[Any, tuple[Any, ...]]]:
    """Each comes with those around it."""
    waiting: list[tuple[Any, tuple[Any, ...]]] = [(env, ())]
    seen = set()
    while waiting:
        layer, outer = waiting.pop()
        if id(layer) not in seen:
            seen.add(id(layer))
            waiting += [(inner, (*outer, layer)) for inner in _list_inner(layer)]
            yield layer, outer


def _list_inner(layer: object) -> list[object]:
    members = [getattr(layer, "__dict__", {}).get(name) for name in INNER_NAMES]  # one with slots has none
    candidates = [each for member in members for each in (member if isinstance(member, list) else [member])]
    return list(filter(is_instance, candidates))


def _explain_statistics(wrapper: object) -> str:
    """Frozen statistics are a fixed part of the simulator."""
    own = vars(wrapper)
    if not all(own.get(switch, True) for switch in ("_update_running_mean", "training")):
        return ""
    has_statistics = any(own.get(name) is not None for name in REWARD_STATISTICS) and own.get("norm_reward", True)
    if has_statistics or follows_earlier_rewards(wrapper):
        return OF_REWARDS
    return OF_OBSERVATIONS if own.get(OBSERVATION_STATISTICS) is not None and own.get("norm_obs", True) else ""


def _explain_in_subprocesses(batch: AsyncVectorEnv) -> str:
    def has_attribute(name: str) -> bool:
        return any(batch.call("has_wrapper_attr", name))

    if any(map(has_attribute, REWARD_STATISTICS)):
        return f"a wrapper in the AsyncVectorEnv, such as NormalizeReward, {OF_REWARDS}"
    if has_attribute(OBSERVATION_STATISTICS):
        can_freeze = all(batch.call("has_wrapper_attr", "update_running_mean"))
        if not can_freeze or any(batch.get_attr("update_running_mean")):
            return f"a wrapper in the AsyncVectorEnv, such as NormalizeObservation, {OF_OBSERVATIONS}"
    wrappers = re.findall(r"<(\w+)(?=<)", batch.call("__str__")[0])
    if all(name in gym.wrappers.__all__ and name != "TransformReward" for name in wrappers):
        return ""
    with suppress(*USER_ERRORS), closing(batch.env_fns[0]()) as example:  # as the batch has made one for its spaces
        return _explain_running_statistics(example)
    return ""
