"""The option `teams`: which agents play together."""

from __future__ import annotations

from collections.abc import Sequence

from slipstream.envs.families.multi_agent.policy_mapping import assign
from slipstream.errors import ConfigError, unknown

ONE_TEAM = "one"
FORMS = (ONE_TEAM, "per-kind", "per-agent", "NAME=PATTERN,...")


def assign_teams(teams: str, agents: Sequence[str]) -> list[int]:
    """Return the index of each agent's team; raises ConfigError unless there are at least two teams."""
    if "=" not in teams and teams not in FORMS:
        raise unknown("teams", teams, FORMS)
    indices = assign(teams, agents, "teams")[1]
    if not any(indices):
        raise ConfigError(f"teams: {teams!r} leaves no opponent, as it makes one team of {', '.join(agents)}")
    return indices
