"""The action masks without which a trained policy does not act."""

from __future__ import annotations

from typing import Any

from gymnasium import spaces

from slipstream.envs.core import infos
from slipstream.envs.core.spaces import Space
from slipstream.envs.description import Description
from slipstream.envs.families.multi_agent.rows import Agents
from slipstream.errors import ArgumentError
from slipstream.nets.distributions import Head
from slipstream.rollout import Array


def make_missing_mask_error(name: str = infos.MASK) -> ArgumentError:
    """Make the error of a policy that needs a mask and has got none."""
    return ArgumentError(
        f"{name} is missing: this policy was trained with the environment's action masks, and would take forbidden "
        "actions without one. Give it in each step; where all actions are allowed, give a mask of ones"
    )


def check_mask(mask: Array | None, head: Head, is_needed: bool, name: str = infos.MASK) -> None:
    """Raise ArgumentError if a mask `[..., outputs]` is needed and missing, or if a row of it allows no action."""
    if mask is None and is_needed:
        raise make_missing_mask_error(name)
    if mask is None or not head.choices:
        return
    rows = mask.reshape(-1, mask.shape[-1])
    if len(rows) == 1:
        if not infos.allows_an_action(rows[0], head):
            raise ArgumentError(f"{name} allows no action; do not ask for one after the episode's end")
        return
    is_empty = infos.find_rows_without_actions(rows, head)
    if is_empty.any():
        raise ArgumentError(
            f"{name} allows no action in row {is_empty.argmax()}; give a finished episode a row of ones"
        )


def check_team_masks(team: Agents, obs: object, masks: object, is_needed: bool) -> None:
    """Check the mask of each agent that is to act, which is in its observation or else in `masks`."""
    if not isinstance(masks, dict | None):
        raise ArgumentError(f"action_mask must be a dictionary of masks by agent, of {team.names[:8]}")
    for agent, encoder, decoder in zip(team.ids, team.encoders, team.decoders, strict=True):
        if not (isinstance(obs, dict) and agent in obs and decoder.head.choices):
            continue
        own = obs[agent]
        require_mask_entry(f"the observation of {agent!r}", own, encoder.space)
        mask: Any = (masks or {}).get(agent)
        if isinstance(own, dict):
            mask = own.get(infos.MASK, mask)
        if mask is not None:
            mask = infos.to_full_mask(mask, decoder.head, decoder.space)
        check_mask(mask, decoder.head, is_needed, f"the action_mask of {agent!r}")


def read_low_level_mask(env: Description, obs: object, mask: object, is_needed: bool) -> dict[object, Array | None]:
    """Check the mask of a hierarchical agent, which may be in its observation, and return it by its level's name."""
    assert env.team is not None
    head = env.groups[-1].head
    if not head.choices:
        return {}
    if mask is None and isinstance(obs, dict):
        mask = obs.get(infos.MASK)
    allowed = None if mask is None else infos.to_full_mask(mask, head, env.action_space)
    check_mask(allowed, head, is_needed)
    return {env.team.ids[-1]: allowed}


def require_mask_entry(name: str, obs: object, space: Space) -> None:
    """Name a missing mask, which would otherwise show as an observation that does not fit.

    `space` is that of PettingZoo's dictionary without the mask.
    """
    if isinstance(obs, dict) and obs.keys() == {"observation"} and not isinstance(space, spaces.Dict):
        raise ArgumentError(
            f"{name} lacks {infos.MASK!r}; add it, or pass its entry 'observation' and give action_mask="
        )
