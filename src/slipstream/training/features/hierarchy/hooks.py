"""The hooks of hierarchical RL."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np

from slipstream.assembly.features import Feature, Setup
from slipstream.envs.description import Description
from slipstream.envs.families.multi_agent.rows import Agents
from slipstream.envs.registry import BatchRequest, Wrapping
from slipstream.errors import ConfigError
from slipstream.experience.normalizer import Normalizer, Normalizers
from slipstream.nets.pieces import Piece
from slipstream.rollout import Array
from slipstream.training.features.hierarchy import levels, low_level_policy
from slipstream.training.features.hierarchy.relabelling import LOWER


class Hooks(Feature):
    """Turns an environment into one with two agents, and may take a trained low level. See `Feature` for each hook."""

    def check_options(self) -> None:
        if self.run.explore != "none":
            raise ConfigError(
                f"explore: {self.run.explore} needs a single-agent environment; it does not support a hierarchical "
                "agent (set hierarchy.every 0)"
            )

    def set_up(self, setup: Setup) -> None:
        if not self.run.hierarchy.lower:
            return
        level = low_level_policy.read(self.run, setup.directory)
        low_level_policy.copy_into_weights(level, setup.pieces, setup.weights, self.run.hierarchy.lower)
        if setup.directory is not None:
            low_level_policy.save_in_run(level, setup.directory)

    def make_initial_moments(self, sizes: tuple[int, ...], directory: Path | None) -> Array | None:
        if not self.run.hierarchy.lower:
            return None
        return low_level_policy.load_moments(low_level_policy.read(self.run, directory), sizes)

    def adapt_request(self, request: BatchRequest) -> BatchRequest:
        make = partial(levels.make, every=self.run.hierarchy.every, reach=self.run.hierarchy.reach)
        return replace(request, wrapping=Wrapping("hierarchy.every", make))

    def make_stand_in(self, env: Description) -> Agents:
        assert env.team is not None
        spaces: Any = SimpleNamespace(
            observation_space=env.observation_space, action_space=env.action_space, metadata={}
        )
        one = levels.TwoLevels(spaces, self.run.hierarchy.every, self.run.hierarchy.reach)
        stand_in = levels.Levels(lambda: one, 1, np.random.SeedSequence(0), 0, env.team.seen)
        stand_in.parts = env.team.groups
        stand_in.head = env.head
        return stand_in

    def adapt_normalizer(self, normalizer: Normalizer | Normalizers, env: Description) -> None:
        if isinstance(normalizer, Normalizers):
            normalizer.last_frozen = self.run.hierarchy.frozen

    def adjust_epsilons(self, epsilons: Array, rows: Array) -> Array:
        """Let the low level act at random only during the initial random steps.

        Otherwise noise would free it from walls, and the high level would learn to set subgoals behind them.
        """
        return np.where((rows % 2 == LOWER) & (epsilons < 1), np.float32(0), epsilons)

    def count_trainable_weights(self, pieces: list[Piece]) -> int | None:
        if not self.run.hierarchy.frozen:
            return None
        return low_level_policy.find_offset(pieces)
