"""CartPole without velocities: a partially observable task for recurrent policies.

`slipstream/CartPoleHidden-v1` observes only the cart position and the pole angle. It has a vectorized version.
"""

from __future__ import annotations

from typing import Any

import gymnasium as gym
import numpy as np
from gymnasium.envs.classic_control.cartpole import CartPoleEnv, CartPoleVectorEnv
from numpy.typing import NDArray

from slipstream.config.values import Json

SEEN = [0, 2]  # cart position, pole angle


def _make_visible_space(space: Any) -> Any:
    return gym.spaces.Box(space.low[..., SEEN], space.high[..., SEEN], dtype=np.float32)


class HiddenCartPole(gym.ObservationWrapper[NDArray[np.float32], Any, NDArray[np.float32]]):
    """CartPole without the two velocities."""

    metadata = CartPoleEnv.metadata  # Gymnasium 1.1 reads it from the class

    def __init__(self, render_mode: str | None = None) -> None:
        super().__init__(CartPoleEnv(render_mode=render_mode))
        self.observation_space = _make_visible_space(self.env.observation_space)

    def observation(self, observation: NDArray[np.float32]) -> NDArray[np.float32]:
        """Keep the positions of an observation, and drop its velocities."""
        return observation[SEEN]


class HiddenCartPoleVector(CartPoleVectorEnv):
    """The vectorized environment of the same."""

    def __init__(self, num_envs: int = 1, max_episode_steps: int = 500, render_mode: str | None = None) -> None:
        super().__init__(num_envs, max_episode_steps, render_mode)
        self.single_observation_space = _make_visible_space(self.single_observation_space)
        self.observation_space = gym.vector.utils.batch_space(self.single_observation_space, num_envs)

    def step(self, action: Any) -> Any:
        """Step every environment."""
        obs, *rest = super().step(action)
        return obs[:, SEEN], *rest

    def reset(self, *, seed: int | None = None, options: Json | None = None) -> Any:
        """Begin an episode in every environment."""
        obs, info = super().reset(seed=seed, options=options)
        return obs[:, SEEN], info


if "slipstream/CartPoleHidden-v1" not in gym.registry:
    gym.register(
        "slipstream/CartPoleHidden-v1",
        entry_point="slipstream.envs.builtin.hidden_cartpole:HiddenCartPole",
        vector_entry_point="slipstream.envs.builtin.hidden_cartpole:HiddenCartPoleVector",
        max_episode_steps=500,
        reward_threshold=475.0,
    )
