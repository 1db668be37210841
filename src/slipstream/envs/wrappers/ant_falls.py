"""Termination on falls for ants in mazes.

Gymnasium-Robotics accepts `terminate_when_unhealthy` and `healthy_z_range` in a maze but ignores them. An ant on its
back cannot recover, so most of the data would be of fallen ants.
"""

from __future__ import annotations

from typing import Any

import gymnasium as gym

ASKED = "terminate_when_unhealthy"


class Falls(gym.Wrapper[Any, Any, Any, Any]):
    """Ends the episode of an ant that is not healthy."""

    def step(self, action: object) -> tuple[Any, Any, bool, bool, dict[str, Any]]:
        """As the environment, which says where the goal is reached."""
        obs, reward, terminated, truncated, info = self.env.step(action)
        ant: Any = self.env.unwrapped
        return obs, reward, bool(terminated or not ant.ant_env.is_healthy), truncated, info


def add_fall_termination(env: gym.Env[Any, Any], kwargs: dict[str, Any]) -> gym.Env[Any, Any]:
    """The environment, with falls that end it if its arguments ask for that and it does not do so by itself."""
    return Falls(env) if kwargs.get(ASKED) and hasattr(env.unwrapped, "ant_env") else env
