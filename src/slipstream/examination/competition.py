"""Tells from the rewards of random play whether agents compete, and in which teams."""

from __future__ import annotations

import glob
from dataclasses import dataclass, field

import numpy as np

from slipstream.envs.description import Description
from slipstream.envs.families.multi_agent.policy_mapping import assign
from slipstream.envs.families.multi_agent.teams import ONE_TEAM
from slipstream.rollout import Array, Step

MIN_SAMPLES = 12  # so many of two independent agents fall below the next limit about once in 400 times
MAX_VARIANCE_RATIO = 0.25  # Var(sum of the teams) / sum of their variances: 0 in a zero-sum game, 1 if independent
MIN_EXACT_SAMPLES = 2
EXACT_RATIO = 1e-9


@dataclass
class AgentRewards:
    """The rewards of all agents in each step at which all were present, and their returns in each episode."""

    steps: list[Array] = field(default_factory=list)
    episodes: list[Array] = field(default_factory=list)

    def add_step(self, step: Step) -> None:
        """Add a step of one environment."""
        if not step.starts.any():
            self.steps.append(step.reward.astype(np.float64))
        if step.over:
            returns = {who: total for total, _, who, _ in step.over}
            self.episodes.append(np.array([returns.get(1 + agent, 0.0) for agent in range(len(step.reward))]))


def find_teams(env: Description, rewards: AgentRewards | None) -> tuple[str, bool]:
    """Return the value of `teams`, and whether the rewards leave it in doubt."""
    if env.two_players:
        return "per-agent", False
    if env.team is None or rewards is None or env.agents < 2:
        return "", False
    steps = np.reshape(rewards.steps, (-1, env.agents))
    episodes = np.reshape(rewards.episodes, (-1, env.agents))
    seen = episodes if env.turns else np.concatenate([steps, episodes])
    varies = len(np.unique(seen, axis=0)) > 2  # else it may be a cost of time, with all games drawn
    if varies and np.allclose(seen, seen[:, :1]):
        return ONE_TEAM, False
    agents = [str(agent) for agent in env.team.ids]
    changes = np.diff(steps, axis=0)  # slow rewards, such as distances, would correlate by chance
    for teams in _list_candidates(agents, seen):
        indices = np.array(assign(teams, agents)[1])
        if _do_teams_compete(changes, indices) or _do_teams_compete(np.diff(episodes, axis=0), indices):
            return teams, False
    if env.turns:
        return "per-agent", not (episodes.any() and np.allclose(episodes.sum(1), 0))
    return "", True


def _list_candidates(agents: list[str], seen: Array) -> list[str]:
    """List the teams that the names suggest, then those of agents with equal rewards, then every agent alone."""
    candidates = ["per-kind"] if 1 < len(assign("per-kind", agents)[0]) < len(agents) else []
    if np.count_nonzero(np.ptp(seen, axis=1)) >= MIN_SAMPLES and not set("".join(agents)) & set(",= "):
        firsts = [next(j for j, other in enumerate(seen.T) if np.allclose(own, other)) for own in seen.T]
        if 1 < len(set(firsts)) < len(agents) and all(firsts.count(first) > 1 for first in firsts):
            pairs = zip(firsts, agents, strict=True)
            candidates.append(",".join(f"team{first}={glob.escape(agent)}" for first, agent in pairs))
    return [*candidates, "per-agent"]


def _do_teams_compete(changes: Array, teams: Array) -> bool:
    """A game may give each member the team's whole reward, or a part of it."""
    sums = changes @ np.eye(teams.max() + 1)[teams]
    samples = np.count_nonzero(sums.any(1))
    if samples < MIN_EXACT_SAMPLES or not np.isfinite(sums).all():
        return False
    ratio = min(np.square(each.sum(1)).sum() / np.square(each).sum() for each in (sums, sums / np.bincount(teams)))
    return bool(ratio < (MAX_VARIANCE_RATIO if samples >= MIN_SAMPLES else EXACT_RATIO))
