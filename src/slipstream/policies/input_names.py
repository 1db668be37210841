"""The names by which a policy knows its inputs and actions: the keys of spaces, and the agents of a team."""

from __future__ import annotations

from slipstream.envs.core.spaces import Space, list_leaf_paths
from slipstream.envs.description import Description, Team
from slipstream.errors import ConfigError, format_one_line


def require_same_names(trained: Description, env: Description) -> None:
    """Raise ConfigError if the policy would take one entry or one agent of an environment for another."""
    ours = _list_names(trained)
    theirs = _list_names(env)
    for what in ours:
        if what in theirs and ours[what] != theirs[what]:
            now, before = (format_one_line(", ".join(each[what])) or "one array" for each in (theirs, ours))
            raise ConfigError(
                f"env: its {what} are {now}, but the policy was trained with {before}; give the environment those "
                "names in that order, or fine-tune the policy for it with init="
            )


def _list_names(env: Description) -> dict[str, list[str]]:
    team = env.team
    if team is None or team.levels:
        return {"observations": _list_keys(env.observation_space), "actions": _list_keys(env.action_space)}
    names = _list_team_names(team)
    for group in range(len(team.groups)):
        agent = team.network.index(group)
        observations, actions = team.spaces[agent]
        names[f"observations of network {group}"] = _list_keys(observations)
        names[f"actions of network {group}"] = _list_keys(actions)
    return names


def _list_team_names(team: Team) -> dict[str, list[str]]:
    """One shared network without the agent's index is the same for any agents."""
    if team.seen.agent_id:
        return {"agents": list(map(str, team.ids))}
    if len(team.groups) > 1:
        return {"agents' networks": [group.name for group in team.groups]}
    return {}


def _list_keys(space: Space) -> list[str]:
    return ["".join(f"[{key!r}]" for key in path) for path, _ in list_leaf_paths(space)]
