"""Refuses a wrapper that rescales rewards or observations by running statistics."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from gymnasium.vector import AsyncVectorEnv

from slipstream.envs.core.instances import is_instance
from slipstream.envs.core.sync_vector import close
from slipstream.errors import ConfigError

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


def refuse_running_statistics(env: object) -> None:
    """Close an environment and raise ConfigError if it has such a wrapper, also around the copies within a batch."""
    if problem := _explain_running_statistics(env):
        close(env)
        raise ConfigError(f"env: {problem}")


def _explain_running_statistics(env: object) -> str:
    """Name such a wrapper, with the remedy; the text is empty if there is none."""
    for layer in _list_all_layers(env):
        if isinstance(layer, AsyncVectorEnv) and (problem := _explain_in_subprocesses(layer)):
            return problem
        if _list_inner(layer) and (problem := _explain_statistics(layer)):
            return f"the wrapper {type(layer).__name__} {problem}"
    return ""


def _list_all_layers(env: object) -> Iterator[Any]:
    waiting = [env]
    seen = set()
    while waiting:
        layer = waiting.pop()
        if id(layer) not in seen:
            seen.add(id(layer))
            waiting += _list_inner(layer)
            yield layer


def _list_inner(layer: object) -> list[object]:
    members = [getattr(layer, "__dict__", {}).get(name) for name in INNER_NAMES]  # one with slots has none
    candidates = [each for member in members for each in (member if isinstance(member, list) else [member])]
    return list(filter(is_instance, candidates))


def _explain_statistics(wrapper: object) -> str:
    """Frozen statistics of observations are a fixed part of the simulator."""
    own = vars(wrapper)
    if any(own.get(name) is not None for name in REWARD_STATISTICS) and own.get("norm_reward", True):
        return OF_REWARDS
    is_running = all(own.get(switch, True) for switch in ("_update_running_mean", "training", "norm_obs"))
    return OF_OBSERVATIONS if own.get(OBSERVATION_STATISTICS) is not None and is_running else ""


def _explain_in_subprocesses(batch: AsyncVectorEnv) -> str:
    def has_attribute(name: str) -> bool:
        return any(batch.call("has_wrapper_attr", name))

    if any(map(has_attribute, REWARD_STATISTICS)):
        return f"a wrapper in the AsyncVectorEnv, such as NormalizeReward, {OF_REWARDS}"
    if has_attribute(OBSERVATION_STATISTICS):
        can_freeze = all(batch.call("has_wrapper_attr", "update_running_mean"))
        if not can_freeze or any(batch.get_attr("update_running_mean")):
            return f"a wrapper in the AsyncVectorEnv, such as NormalizeObservation, {OF_OBSERVATIONS}"
    return ""
