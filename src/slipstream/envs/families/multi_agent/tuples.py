"""A Gymnasium environment that holds several agents as tuples, with a reward for each, in PettingZoo's parallel API.

Level-based foraging, the robot warehouse and highway-env's multi-agent tasks are written so.
"""

from __future__ import annotations

import copy
import warnings
from typing import Any

import numpy as np
from gymnasium import spaces

from slipstream.envs.core.spaces import Space
from slipstream.errors import USER_ERRORS, ConfigError

Each = dict[str, Any]


def holds_agents(env: Any, may_step: bool) -> bool:
    """Whether both spaces are tuples of one length, and a step returns as many rewards.

    An environment that may not be stepped for this must have `n_agents`.
    """
    seen, done = env.observation_space, env.action_space
    if not (isinstance(seen, spaces.Tuple) and isinstance(done, spaces.Tuple) and len(seen) == len(done) > 1):
        return False
    if not may_step:
        while type(env).__module__ == "gymnasium.wrappers.common":  # any other wrapper may add the rewards up
            env = env.env
        return getattr(env, "n_agents", None) == len(seen)
    space = copy.deepcopy(done)
    space.seed(0)
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # Gymnasium's checker expects one reward
            env.reset(seed=0)
            return bool(np.shape(env.step(space.sample())[1]) == (len(seen),))
    except USER_ERRORS:  # it is raised again, and explained, when the environment is stepped as a single agent's
        return False


class TupleAgents:
    """The agents `agent_0`, `agent_1`, ... of such an environment. They act until its episode ends for all."""

    def __init__(self, env: Any) -> None:
        self.wrapped, self.metadata = env, getattr(env, "metadata", {})
        self.render_mode = getattr(env, "render_mode", None)
        self.possible_agents = [f"agent_{i}" for i in range(len(env.action_space))]
        self.agents: list[str] = []

    def observation_space(self, agent: str) -> Space:
        """Return an agent's observation space."""
        return self.wrapped.observation_space[self.possible_agents.index(agent)]  # type: ignore[no-any-return]

    def action_space(self, agent: str) -> Space:
        """Return an agent's action space."""
        return self.wrapped.action_space[self.possible_agents.index(agent)]  # type: ignore[no-any-return]

    def _key_by_agent(self, what: str, values: Any) -> Each:
        if len(values) != len(self.possible_agents):
            raise ConfigError(f"env: it returned {len(values)} {what} for {len(self.possible_agents)} agents")
        return dict(zip(self.possible_agents, values, strict=True))

    def _build_infos(self, info: Each) -> Each:
        """The first agent gets the environment's `info`, and each its own action mask."""
        per_agent: Each = {agent: {} for agent in self.possible_agents}
        per_agent["agent_0"] = {key: value for key, value in info.items() if key != "action_mask"}
        for agent, mask in (
            self._key_by_agent("action masks", info["action_mask"]).items() if "action_mask" in info else ()
        ):
            per_agent[agent]["action_mask"] = mask
        return per_agent

    def reset(self, seed: int | None = None, options: Each | None = None) -> tuple[Each, Each]:
        """Begin an episode."""
        obs, info = self.wrapped.reset(seed=seed)
        self.agents = list(self.possible_agents)
        return self._key_by_agent("observations", obs), self._build_infos(info)

    def step(self, actions: Each) -> tuple[Each, Each, Each, Each, Each]:
        """Step all agents. With flags for each agent, the episode ends when every agent has one."""
        with warnings.catch_warnings():
            warnings.filterwarnings("ignore", ".*(reward returned by|Expects `t)")  # of Gymnasium's checker
            obs, rewards, terminated, truncated, info = self.wrapped.step(tuple(actions[a] for a in self.agents))
        n = len(self.agents)
        rewards, terminated, truncated = (
            np.full(n, x) if np.ndim(x) == 0 else x for x in (rewards, terminated, truncated)
        )
        over = all(a or b for a, b in zip(terminated, truncated, strict=True))
        if over:
            self.agents = []
        flags = (
            self._key_by_agent("flags", [over and bool(flag) for flag in each]) for each in (terminated, truncated)
        )
        return (
            self._key_by_agent("observations", obs),
            self._key_by_agent("rewards", rewards),
            next(flags),
            next(flags),
            self._build_infos(info),
        )

    def render(self) -> Any:
        """Render the environment."""
        return self.wrapped.render()

    def close(self) -> None:
        """Close the environment."""
        self.wrapped.close()
