"""CartPole with configurable physics, `slipstream/CartPoleVaried-v1`, for heterogeneous devices.

It has a vectorized version.
"""

from __future__ import annotations

from typing import Any

import gymnasium as gym
from gymnasium.envs.classic_control.cartpole import CartPoleEnv, CartPoleVectorEnv

from slipstream.errors import ArgumentError


def _build(env: Any, gravity: float, length: float, pole_mass: float, force: float) -> None:
    """Set the physical parameters of an environment."""
    for name, value in (("gravity", gravity), ("length", length), ("pole_mass", pole_mass), ("force", force)):
        if not value > 0:
            raise ArgumentError(f"env_kwargs.{name}: {value} is not above 0")
    env.gravity, env.length, env.masspole, env.force_mag = gravity, length, pole_mass, force
    env.total_mass = env.masscart + pole_mass
    env.polemass_length = pole_mass * length


class VariedCartPole(CartPoleEnv):
    """CartPole with another body."""

    def __init__(
        self,
        gravity: float = 9.8,
        length: float = 0.5,
        pole_mass: float = 0.1,
        force: float = 10.0,
        render_mode: str | None = None,
    ) -> None:
        """`length` is half the pole's, as in Gymnasium; the rest are CartPole's numbers, too."""
        super().__init__(render_mode=render_mode)
        _build(self, gravity, length, pole_mass, force)


class VariedCartPoleVector(CartPoleVectorEnv):
    """The vectorized environment of the same."""

    def __init__(
        self,
        num_envs: int = 1,
        max_episode_steps: int = 500,
        gravity: float = 9.8,
        length: float = 0.5,
        pole_mass: float = 0.1,
        force: float = 10.0,
        render_mode: str | None = None,
    ) -> None:
        super().__init__(num_envs, max_episode_steps, render_mode)
        _build(self, gravity, length, pole_mass, force)


if "slipstream/CartPoleVaried-v1" not in gym.registry:
    gym.register(
        "slipstream/CartPoleVaried-v1",
        entry_point="slipstream.envs.builtin.varied_cartpole:VariedCartPole",
        vector_entry_point="slipstream.envs.builtin.varied_cartpole:VariedCartPoleVector",
        max_episode_steps=500,
        reward_threshold=475.0,
    )
