"""gymnax's wrapper for Gymnasium resets within `step`, and puts the last observation into `info`."""

from __future__ import annotations

from typing import Any

import gymnasium as gym

from slipstream.envs.core.layers import list_layers

KEY = "final_observation"


class FinalObservation(gym.Wrapper[Any, Any, Any, Any]):
    """Returns the true last observation of an episode."""

    def step(self, action: Any) -> tuple[Any, Any, bool, bool, dict[str, Any]]:
        """Step the environment."""
        obs, reward, terminated, truncated, info = self.env.step(action)
        return info.get(KEY, obs), reward, terminated, truncated, info


def recover_final_observations(env: Any) -> Any:
    """Put the wrapper below those of the user, which may change observations."""
    *wrappers, inner = [*list_layers(env)] or [None]
    if not any(kind.__name__ == "GymnaxToGymWrapper" for kind in type(inner).__mro__):
        return env
    if not wrappers:
        return FinalObservation(inner)
    if not isinstance(wrappers[-1], FinalObservation):
        wrappers[-1].env = FinalObservation(inner)
    return env
