"""PufferLib's native environments, and its vectorized ones. Each of their agents is a copy."""

from __future__ import annotations

from typing import Any

import numpy as np
from gymnasium.vector import AutoresetMode

from slipstream.envs.batches.adapter import Adapter, Reset, Stepped
from slipstream.errors import ConfigError
from slipstream.rollout import Array

EPISODES = "n"  # in a log: the number of episodes that it averages
MAX_SEED = 2**31
UNMARKED_ENDS = (
    "env: its log counts more episodes than its terminals and truncations mark, so returns would span several "
    "episodes; set those flags at every end of an episode, or let it log at every step (report_interval=1)"
)


def count_copies(env: object) -> int:
    """Count the agents of an environment of PufferLib; 0 for any other."""
    is_puffer = hasattr(env, "driver_env") and hasattr(env, "async_reset") and hasattr(env, "single_action_space")
    return int(env.num_agents) if is_puffer else 0  # type: ignore[attr-defined]


class PufferBatch(Adapter):
    """Some of these environments reset at their time limit without a flag. Their log shows that."""

    def __init__(self, env: Any) -> None:
        """Raises ConfigError for a pool that returns only a part of its agents."""
        copies = count_copies(env)
        if getattr(env, "agents_per_batch", copies) != copies:  # only PufferLib's vectorized classes have it
            raise ConfigError(
                f"env: this pool of PufferLib returns {env.agents_per_batch} of its {copies} agents in a step; "
                "leave out its batch_size"
            )
        super().__init__(env, copies, env.single_observation_space, env.single_action_space)
        if env.emulated:
            self.metadata["autoreset_mode"] = AutoresetMode.NEXT_STEP
        self.ages = np.zeros(copies, np.int64)
        self.marked_ends = 0  # since the last log
        self.unlogged_steps = 0

    def reset(self, *, seed: int | None = None, options: dict[str, Any] | None = None) -> Reset:
        """Begin an episode in every copy. The C code multiplies the seed by the number of copies."""
        obs, _ = self.env.reset(seed=(seed or 0) % (MAX_SEED // (self.num_envs + 1)))
        self.ages[:] = 0
        return obs.copy(), {}

    def step(self, actions: Any) -> Stepped:
        """Step every copy; the environment writes into the same arrays each time."""
        obs, reward, terminated, truncated, logs = self.env.step(actions)
        terminated = terminated.astype(bool)
        truncated = truncated.astype(bool)
        self.ages += 1
        if not self.env.emulated:
            truncated |= self._find_unmarked_ends(terminated | truncated, logs)
        self.ages[terminated | truncated] = 0
        info = {name: value for log in logs for name, value in log.items() if name != EPISODES}
        return obs.copy(), reward.copy(), terminated, truncated, info

    def _find_unmarked_ends(self, marked: Array, logs: list[dict[str, Any]]) -> Array:
        """Episodes that the log of one step counts beyond the marked ones are those that have lasted longest."""
        none = np.zeros_like(marked)
        self.marked_ends += int(marked.sum())
        self.unlogged_steps += 1
        if not logs:
            return none
        missing = round(sum(log.get(EPISODES, 0) for log in logs)) - self.marked_ends
        is_of_one_step = self.unlogged_steps == 1
        self.marked_ends = self.unlogged_steps = 0
        if missing <= 0:
            return none
        oldest = ~marked & (self.ages == self.ages.max())
        if is_of_one_step and np.count_nonzero(oldest) == missing:
            return np.asarray(oldest)
        raise ConfigError(UNMARKED_ENDS)
