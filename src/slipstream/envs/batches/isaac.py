"""A `gymnasium.Env` that is a batch, as those of Isaac Lab are: it has `num_envs`, and takes and returns tensors."""

from __future__ import annotations

import sys
from typing import Any

from slipstream.envs.batches.adapter import Adapter, Reset, Stepped
from slipstream.envs.core.layers import list_layers
from slipstream.envs.core.rows import map_leaves
from slipstream.errors import ConfigError

SPACES = ("single_observation_space", "single_action_space")


def _find_attribute(env: object, name: str) -> Any:
    """Gymnasium's wrappers do not pass attributes on."""
    return next((getattr(layer, name) for layer in list_layers(env) if hasattr(layer, name)), None)


def count_copies(env: object) -> int:
    """Count the copies of an environment in this style; 0 for any other."""
    copies = _find_attribute(env, "num_envs")
    if not isinstance(copies, int):
        return 0
    is_declared = _find_attribute(env, "is_vector_env") is True or _find_attribute(env, SPACES[0]) is not None
    return copies if is_declared or _find_attribute(env, "observation_space") is None else 0


class IsaacBatch(Adapter):
    """Unless `info` has `final_obs`, the last observation of an episode is lost."""

    def __init__(self, env: Any) -> None:
        """Raises ConfigError if the spaces of one copy are not declared."""
        observations, actions = (_find_attribute(env, name) for name in SPACES)
        if observations is None or actions is None:
            raise ConfigError(
                f"env: {type(env).__name__} has num_envs, so it is a vectorized environment; it needs "
                f"{' and '.join(SPACES)}, and the five results of Gymnasium's step. Give Isaac Lab's environment "
                "without the wrapper of another library"
            )
        super().__init__(env, count_copies(env), observations, actions)
        self.metadata |= getattr(env, "metadata", {})  # its own autoreset mode, if it declares one
        self.device = _find_attribute(env, "device")

    def reset(self, *, seed: int | None = None, options: dict[str, Any] | None = None) -> Reset:
        """Begin an episode in every copy."""
        obs, info = self.env.reset(seed=seed, **({} if options is None else {"options": options}))
        return obs, info

    def step(self, actions: Any) -> Stepped:
        """Step every copy. Without a `device`, `Native` finds out whether it takes tensors."""
        if self.device is not None and "torch" in sys.modules:
            actions = map_leaves(lambda leaf: sys.modules["torch"].as_tensor(leaf, device=self.device), actions)
        result: Stepped = self.env.step(actions)
        return result
