"""Plants with a controller for each form of `base`, and a user who follows the instructions of an export."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

import gymnasium as gym
import numpy as np
from exported import Act
from gymnasium import spaces
from plants import Masked, Valve


class Drawn(gym.Env):
    metadata = {"render_modes": ["rgb_array"]}  # noqa: RUF012

    def __init__(self, render_mode: str | None = None) -> None:
        super().__init__()
        self.render_mode = render_mode

    def render(self) -> np.ndarray:
        return np.zeros((16, 16, 3), np.uint8)


class Boiler(Drawn):
    """Hold 55 degrees against a demand that changes."""

    observation_space = spaces.Dict(temperature=spaces.Box(0, 200), demand=spaces.Box(0, 1))
    action_space = spaces.Box(0, 10)

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        self.temperature = self.np_random.uniform(45, 60)
        self.demand = self.np_random.random()
        self.time = 0
        return self.observe(), {}

    def step(self, action: Any) -> Any:
        self.temperature += 0.5 * float(action[0]) - 0.03 * (self.temperature - 15) - 2.5 * self.demand
        self.demand = self.np_random.random() if self.time % 10 == 9 else self.demand
        self.time += 1
        return self.observe(), -((self.temperature - 55) ** 2), False, self.time == 20, {}

    def observe(self) -> Any:
        return {"temperature": np.float32([self.temperature]), "demand": np.float32([self.demand])}


class Integrator:
    """It has a state, and leaves the clipping to the environment."""

    def __init__(self, gain: float = 1.0) -> None:
        self.gain = gain
        self.integral = 3.0

    def __call__(self, obs: Any) -> Any:
        error = 55 - obs["temperature"]
        self.integral += 0.05 * float(error[0])
        return self.integral + self.gain * error


class DrawnValve(Drawn, Valve):
    pass


class DrawnMasked(Drawn, Masked):
    pass


def open_too_far(obs: np.ndarray) -> float:
    return 62 + 40 * float(obs[1])


def open_exactly(obs: np.ndarray) -> float:
    return 50 + 40 * float(obs[1])


def close_valve(obs: np.ndarray) -> float:
    return 0.0


def take_last_allowed(obs: np.ndarray, action_mask: np.ndarray) -> int:
    return int(np.flatnonzero(action_mask)[-1])


@dataclass(frozen=True)
class Form:
    """A run. `wins` says whether its learned policy is delivered."""

    env: type[gym.Env]
    base: Any = None
    options: dict[str, Any] = field(default_factory=dict)
    wins: bool = True

    def begin_controller(self) -> Act:
        controller = self.base() if isinstance(self.base, type) else self.base
        return lambda obs, mask: controller(obs) if mask is None else controller(obs, mask)


LQR = {"algorithm": "lqr", "total_steps": 4_000}
FORMS = {
    "no controller": Form(Boiler, options=LQR),
    "output with a state and a limit": Form(Boiler, Integrator, LQR | {"residual.limit": 0.15}),
    "output of a masked choice": Form(DrawnMasked, take_last_allowed, {"total_steps": 8_000}),
    "input": Form(DrawnValve, open_too_far, {"residual.form": "input", "algorithm": "cmaes", "total_steps": 15_000}),
    "from scratch": Form(DrawnValve, close_valve, {"residual.form": "none", "total_steps": 1_000}),
    "unchanged after a correction": Form(DrawnValve, open_exactly, {"total_steps": 600}, wins=False),
    "unchanged after a start from scratch": Form(
        DrawnValve, open_exactly, {"residual.form": "none", "total_steps": 600}, wins=False
    ),
}


def follow_instructions(text: str, form: Form, network: Act) -> Act:
    """Combine the controller with an exported network, by no other steps than those that the text names."""
    if not text:
        return network
    assert re.search(r"reset \w+ when an episode starts", text)
    controller = form.begin_controller()
    env = form.env()
    actions = env.action_space

    def clip_if(words: str, action: Any) -> Any:
        action = np.reshape(np.float32(action), actions.shape)
        return np.clip(action, actions.low, actions.high) if words in text else action

    def extend(obs: Any, own: np.ndarray) -> Any:
        if "base_action is " in text:
            return obs | {"base_action": own}
        assert "the observation is followed by " in text
        return np.append(obs, own)

    def shift(obs: Any, mask: Any) -> Any:
        moved = obs + network(obs, None)
        if "move no number beyond its bounds" in text:
            moved = np.clip(moved, env.observation_space.low, env.observation_space.high)
        return clip_if("execute its action, clipped", controller(moved, mask))

    def overrule(obs: Any, mask: Any) -> Any:
        assert "action 0 keeps that choice, and action k + 1 means the environment's choice k" in text
        assert "a mask has a 1 before" in text
        own = controller(obs, mask)
        chosen = int(np.ravel(network(extend(obs, np.eye(actions.n, dtype=np.float32)[own]), np.append(True, mask)))[0])
        return chosen - 1 if chosen else own

    def add(obs: Any, mask: Any) -> Any:
        own = clip_if(", clipped to the bounds of the actions", controller(obs, mask))
        return clip_if("execute u + action, clipped", own + network(extend(obs, own), None))

    return shift if "action is a shift" in text else overrule if "one-hot" in text else add


def play_seeds(env: gym.Env, seeds: Any, begin_episode: Callable[[], Act]) -> list[float]:
    """Play in a plain loop, and return each episode's return."""
    returns = []
    for seed in seeds:
        obs, _ = env.reset(seed=seed)
        act = begin_episode()
        total, is_over = 0.0, False
        while not is_over:
            action = act(obs, env.action_masks() if hasattr(env, "action_masks") else None)
            action = np.reshape(action, env.action_space.shape).astype(env.action_space.dtype)[()]
            obs, reward, terminated, truncated, _ = env.step(action)
            total, is_over = total + reward, terminated or truncated
        returns.append(total)
    return returns
