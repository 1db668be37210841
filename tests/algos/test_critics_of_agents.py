"""SAC, TD3 and TQC for several agents: one network for all, or one each."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pytest
import store_tools as tools
from gymnasium import spaces

import slipstream as ss
from slipstream.store.optimizer import SharedOptimizer, get_state_layout
from slipstream.store.parameters import Store


class Aims:
    """Each agent is paid for acting as it is told; the second sees and does one number more."""

    metadata = {"render_modes": []}  # noqa: RUF012
    possible_agents = ["small", "large"]  # noqa: RUF012

    def __init__(self, alike: bool = False) -> None:
        self.sizes = {"small": 2 if alike else 1, "large": 2}

    def observation_space(self, agent: str) -> spaces.Space[Any]:
        return spaces.Box(-1, 1, (self.sizes[agent],), np.float32)

    def action_space(self, agent: str) -> spaces.Space[Any]:
        return spaces.Box(-2, 2, (self.sizes[agent],), np.float32)

    def reset(self, seed: int | None = None, options: Any = None) -> Any:
        if seed is not None:
            self.rng = np.random.default_rng(seed)
        self.agents, self.age = list(self.possible_agents), 0
        return self.see(), {agent: {} for agent in self.agents}

    def see(self) -> Any:
        self.told = {a: self.rng.uniform(-1, 1, n).astype(np.float32) for a, n in self.sizes.items()}
        return self.told

    def step(self, actions: dict[str, Any]) -> Any:
        paid = {a: -float(np.abs(2 * self.told[a] - actions[a]).mean()) for a in self.agents}
        self.age += 1
        over = self.age == 10
        none, ends = dict.fromkeys(self.agents, False), dict.fromkeys(self.agents, over)
        infos: Any = {agent: {} for agent in self.agents}
        self.agents = [] if over else self.agents
        return self.see(), paid, none, ends, infos

    def close(self) -> None:
        pass


SETTINGS: dict[str, Any] = {
    "workers": 1,
    "copies": 2,
    "seed": 3,
    "show": "none",
    "net": {"hidden": (32, 32), "activation": "relu"},
    "algo": {"random_steps": 200, "learning_rate": 3e-3, "gamma": 0.0, "tau": 0.05},
    "replay": {"kind": "uniform", "batch": 64, "start": 200, "updates_per_step": 0.5},
}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("algorithm", "policies"),
    [
        ("sac", "per-agent"),
        pytest.param("td3", "per-agent", marks=pytest.mark.slow),
        pytest.param("tqc", "shared", marks=pytest.mark.slow),
    ],
)
def test_each_agent_learns_its_own_task(algorithm: str, policies: str, tmp_path: Path) -> None:
    """Nothing learned is 12 below 0 each in ten steps; what one network learns does not disturb the other's."""
    kwargs = {"alike": policies == "shared"}
    settings = {"algorithm": algorithm, "policies": policies, "env_kwargs": kwargs, "total_steps": 1_200, **SETTINGS}
    run = ss.train(Aims, run=tmp_path / "r", **settings)
    assert ss.replay(tmp_path / "r", env=Aims).identical
    assert ss.evaluate(run, episodes=20, env=Aims).mean > -8


@pytest.mark.heavy
def test_actions_without_bounds_are_rejected(tmp_path: Path) -> None:
    class Free(Aims):
        def action_space(self, agent: str) -> spaces.Space[Any]:
            return spaces.Box(-np.inf, np.inf, (self.sizes[agent],), np.float32)

    with pytest.raises(ss.ConfigError, match="needs actions with finite bounds"):
        ss.train(Free, run=tmp_path / "r", algorithm="sac", policies="per-agent", total_steps=100, **SETTINGS)


@pytest.mark.parametrize("kind", ["adam", "rmsprop", "sgd"])
def test_spans_with_zero_gradient_are_not_updated(kind: Any) -> None:
    """Weights and what the optimizer remembers of them; the others step as if alone."""
    spans = ((0, 5), (9, 14))
    size, found = 20, {}
    for resting in (spans, ()):
        segment = tools.make(size, 1, 0, state=get_state_layout(kind, size), resting=resting)
        store = Store(segment.path, 0)
        slot, stepper = store.slots[0], SharedOptimizer(store, kind, 1e-8, 0.9)
        slot.weights[:] = np.arange(size)
        gradient = np.random.default_rng(1).standard_normal(size).astype(np.float32)
        stepper.step(slot, gradient, 0.1)
        kept = {name: a.copy() for name, a in {"weights": slot.weights, **slot.optimizer}.items()}
        gradient[slice(*spans[1])] = 0
        stepper.step(slot, gradient, 0.1)
        for name, before in kept.items():
            if name != "step":
                now = {"weights": slot.weights, **slot.optimizer}[name]
                still = now[slice(*spans[1])] == before[slice(*spans[1])]
                assert still.all() == (bool(resting) or (kind != "adam" and name == "weights"))
        found[bool(resting)] = slot.weights.copy()
        store.close()
        segment.close()
    others = np.r_[0:9, 14:20]
    np.testing.assert_array_equal(found[True][others], found[False][others])
