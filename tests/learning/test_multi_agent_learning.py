"""Agents that learn together what none could alone; seconds each."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest

import slipstream as ss


class Signal:
    """One sees a number and says a word; the other hears what was said last and must do that number.

    Both get 1 when it does. They see and do different things, so each has a network of its own.
    """

    metadata = {"render_modes": []}  # noqa: RUF012
    possible_agents = ["speaker", "hearer"]  # noqa: RUF012

    def observation_space(self, agent: str) -> gym.Space[Any]:
        return gym.spaces.Discrete(2) if agent == "speaker" else gym.spaces.Discrete(4)

    def action_space(self, agent: str) -> gym.Space[Any]:
        return gym.spaces.Discrete(3 if agent == "speaker" else 2)

    def reset(self, seed: int | None = None, options: Any = None) -> Any:
        self.agents, self.time = list(self.possible_agents), 0
        self.number = int(np.random.default_rng(seed).integers(2))
        return {"speaker": self.number, "hearer": 3}, {"speaker": {}, "hearer": {}}

    def step(self, actions: Any) -> Any:
        self.time += 1
        over = self.time == 2
        right = float(over and actions["hearer"] == self.number)
        told = {"speaker": self.number, "hearer": int(actions["speaker"])}
        if over:
            self.agents = []
        both = self.possible_agents
        return (
            told,
            dict.fromkeys(both, right),
            dict.fromkeys(both, over),
            dict.fromkeys(both, False),
            {a: {} for a in both},
        )

    def close(self) -> None: ...


@pytest.mark.slow
def test_two_different_agents_learn_to_communicate(tmp_path: Path) -> None:
    """Without a word from the other the hearer is right half of the time: a mean return of 1."""
    run = ss.train(
        Signal,
        policies="per-agent",
        workers=1,
        copies=32,
        total_steps=60_000,
        seed=1,
        run=tmp_path / "r",
        show="none",
        backend="thread",
        target_return=1.98,
        net={"hidden": (16,)},
        algo={"rollout_steps": 6, "learning_rate": 5e-3, "entropy": 0.02},
    )
    assert ss.evaluate(run, 200, env=Signal).mean >= 1.95


class Calls(Signal):
    """Each must call its own number; all see the same."""

    possible_agents = ["a", "b", "c"]  # noqa: RUF012

    def observation_space(self, agent: str) -> gym.Space[Any]:
        return gym.spaces.Box(0, 1, (1,), np.float32)

    def action_space(self, agent: str) -> gym.Space[Any]:
        return gym.spaces.Discrete(3)

    def reset(self, seed: int | None = None, options: Any = None) -> Any:
        self.agents = list(self.possible_agents)
        return {a: np.ones(1, np.float32) for a in self.agents}, {a: {} for a in self.agents}

    def step(self, actions: Any) -> Any:
        called, self.agents = self.agents, []
        right = {a: float(actions[a] == i) for i, a in enumerate(called)}
        return (
            {a: np.ones(1, np.float32) for a in called},
            right,
            dict.fromkeys(called, True),
            dict.fromkeys(called, False),
            {a: {} for a in called},
        )


@pytest.mark.trains
@pytest.mark.exhaustive(keep=1)
@pytest.mark.parametrize("agent_id", [True, False])
def test_one_network_can_tell_its_agents_apart_by_their_number(agent_id: bool, tmp_path: Path) -> None:
    run = ss.train(
        Calls,
        agent_id=agent_id,
        workers=1,
        copies=16,
        total_steps=15_000,
        run=tmp_path / "r",
        show="none",
        backend="thread",
        algo={"rollout_steps": 8, "learning_rate": 5e-3},
        net={"hidden": (16,)},
    )
    assert ss.evaluate(run, 20, env=Calls).mean == (3 if agent_id else 1)
