"""Small games with PettingZoo's two APIs, and scripted players of them."""

from __future__ import annotations

from typing import Any

import numpy as np
from gymnasium import spaces
from pettingzoo import AECEnv, ParallelEnv


class Race(AECEnv):
    """Players add 1, 2 or 3 to a count, without passing 7; whoever reaches 7 wins.

    A random player begins, and adding 2 gives another move. With three players, adding 3 pays the next player 0.25, and
    player `c` leaves the game when it adds 1.
    """

    def __init__(self, players: int = 2, flaw: str = "", limit: int = 0, render_mode: str | None = None, **about: Any):
        self.metadata = {"name": "race", "render_modes": ["ansi"], "max_moves": 50, **about}
        self.possible_agents, self.flaw, self.limit, self.render_mode = list("abc"[:players]), flaw, limit, render_mode

    def observation_space(self, agent: str) -> spaces.Space:
        size = 9 if self.flaw == "spaces" and agent == "b" else 8
        return spaces.Dict(observation=spaces.Box(0, 1, (size,), np.float32), action_mask=spaces.MultiBinary(3))

    def action_space(self, agent: str) -> spaces.Space:
        return spaces.Discrete(3, start=1)

    def reset(self, seed: int | None = None, options: Any = None) -> None:
        self.agents, self.count, self.moves = list(self.possible_agents), 0, 0
        self.agent_selection = self.agents[np.random.default_rng(seed).integers(len(self.agents))]
        self.rewards, self._cumulative_rewards = dict.fromkeys(self.agents, 0.0), dict.fromkeys(self.agents, 0.0)
        self.terminations, self.truncations = dict.fromkeys(self.agents, False), dict.fromkeys(self.agents, False)
        self.infos = {agent: {} for agent in self.agents}

    def observe(self, agent: str) -> dict[str, Any]:
        size = 9 if self.flaw in ("spaces", "shape") and agent == "b" else 8
        mask = (self.count + np.arange(1, 4) <= 7) & (agent == self.agent_selection)
        mask &= not (self.flaw == "stuck" and agent == "b")
        return {"observation": np.eye(size, dtype=np.float32)[self.count], "action_mask": mask.astype(np.int8)}

    def step(self, action: int | None) -> None:
        mover = self.agent_selection
        if self.terminations[mover] or self.truncations[mover]:
            return self._was_dead_step(action)
        assert action is not None
        assert self.count + action <= 7
        following = self.agents[(self.agents.index(mover) + 1) % len(self.agents)]
        self.count, self.moves = self.count + action * (self.flaw != "endless"), self.moves + 1
        self.rewards = dict.fromkeys(self.agents, 0.0)
        if self.count == 7:
            self.rewards = {a: 1.0 if a == mover else 0.0 if self.flaw == "sum" else -1.0 for a in self.agents}
            self.terminations = dict.fromkeys(self.agents, True)
        elif self.moves == self.limit:
            self.truncations = dict.fromkeys(self.agents, True)
        elif len(self.possible_agents) == 3:
            self.rewards[following] = 0.25 * (action == 3)
            self.terminations[mover] = (mover, action) == ("c", 1)
        self.agent_selection = mover if action == 2 else following
        self._accumulate_rewards()
        self._deads_step_first()

    def render(self) -> str:
        return f"count {self.count}"


class DeclaredRace(Race):
    """The same for two players, on the faster path."""

    def __init__(self, flaw: str = "", render_mode: str | None = None):
        super().__init__(2, flaw, render_mode=render_mode, information="perfect", zero_sum=True)


class Duel(ParallelEnv):
    """Each agent shoots at one of three places, or holds fire. A shot costs a little, and a hit gives its team a point.

    An agent's team is its name's first letter. It gets `of_other` for each hit of another team.
    """

    def __init__(self, agents: tuple[str, ...] = ("red", "blue"), of_other: float = -1.0, cost: float = 0.02):
        self.metadata = {"name": "duel"}
        self.possible_agents, self.of_other, self.cost = list(agents), of_other, cost

    def observation_space(self, agent: str) -> spaces.Space:
        return spaces.Discrete(3)

    def action_space(self, agent: str) -> spaces.Space:
        return spaces.Discrete(4)

    def draw_targets(self) -> dict[str, int]:
        self.targets = {agent: int(self.rng.integers(3)) for agent in self.possible_agents}
        return dict(self.targets)

    def reset(self, seed: int | None = None, options: Any = None) -> tuple[dict, dict]:
        self.rng, self.agents, self.time = np.random.default_rng(seed), list(self.possible_agents), 0
        return self.draw_targets(), {agent: {} for agent in self.agents}

    def step(self, actions: dict[str, int]) -> tuple[dict, ...]:
        everyone = self.possible_agents
        hits = [agent[0] for agent in everyone if actions[agent] == self.targets[agent]]
        rewards = {
            agent: sum(1.0 if team == agent[0] else self.of_other for team in hits) - self.cost * (actions[agent] < 3)
            for agent in everyone
        }
        self.time += 1
        self.agents = everyone if self.time < 5 else []
        ends = dict.fromkeys(everyone, not self.agents)
        return self.draw_targets(), rewards, ends, dict.fromkeys(everyone, False), {agent: {} for agent in everyone}


def hit(obs: int) -> int:
    return obs


def shoot_left(obs: int) -> int:
    return 0


def add_one(obs: dict[str, Any]) -> int:
    assert obs["action_mask"][0]
    return 1
