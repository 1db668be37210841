"""The parts of a run that searches without gradients: its small policy, and the room that it needs in the store."""

from __future__ import annotations

import math
from dataclasses import dataclass

import numpy as np

from slipstream.assembly.tables import locate_network_tables
from slipstream.config.run import Run
from slipstream.envs.core.sync_vector import Copies
from slipstream.envs.description import Description
from slipstream.errors import ConfigError
from slipstream.evolution.space import count_moment_rows
from slipstream.evolution.state import count_main_policies
from slipstream.nets.small.blocks import Blocks
from slipstream.rollout import Environment

MAX_LINEAR_WEIGHTS = 5_000  # beyond them, a search needs more generations than a gradient needs updates
JOB_FIELDS, RESULT_FIELDS = 5, 5
MESSAGES = 16  # in each worker's ring buffer
MESSAGE_EPISODES = 128


def lay_out_blocks(run: Run, env: Description) -> Blocks:
    """Lay out the run's small policy.

    Raises:
        ConfigError: the environment does not suit one.
    """
    who = f"algorithm: {run.algorithm!r}"
    if env.team is not None or env.two_players:
        raise ConfigError(f"{who} is for a single agent; use ppo")
    if env.images or env.dtype == np.uint8:
        raise ConfigError(f"{who} searches for a small policy, which cannot read images; use ppo")
    blocks = Blocks(math.prod(env.shape), env.head, run.net, locate_network_tables(run, env))
    if blocks.count_weights(0) > MAX_LINEAR_WEIGHTS:
        raise ConfigError(
            f"{who} takes up to {MAX_LINEAR_WEIGHTS:,} linear weights, and these spaces need "
            f"{blocks.count_weights(0):,}; use ppo"
        )
    if run.net.averages and not len(blocks.plain):
        raise ConfigError("net.averages: the observation has no features outside its tables")
    return blocks


def require_copies(run: Run, env: Environment) -> Copies:
    """Return a batch whose environments can be reset one by one; raise ConfigError for any other."""
    if not isinstance(env, Copies):
        raise ConfigError(
            f"algorithm: {run.algorithm!r} gives each episode its own seed, so it needs a single agent's Gymnasium "
            f"environment, which {run.env} is not; use ppo"
        )
    return env


@dataclass(frozen=True)
class BoardShape:
    """The sizes of what the learner and the workers of a search exchange, in float64.

    Attributes:
        jobs: the most episodes that one worker is given at a time.
        main_policies: the first rows of weights; those of a test follow, and then one for each worker's audit.
    """

    workers: int
    jobs: int
    main_policies: int
    weights: int
    inputs: int

    @staticmethod
    def from_run(run: Run, blocks: Blocks) -> BoardShape:
        """A batch of environments has as many jobs in reserve; a single one has none, as it may be the slowest."""
        jobs = 2 * run.copies - 1
        return BoardShape(run.worker_count, jobs, count_main_policies(run), blocks.size, blocks.inputs)

    @property
    def policies(self) -> int:
        """The rows of weights."""
        return self.main_policies + 2 + self.workers

    @property
    def board_size(self) -> int:
        """The size of the jobs and their weights, which are float32."""
        return self.workers * self.jobs * JOB_FIELDS + self.policies * self.weights // 2

    @property
    def message_size(self) -> int:
        """The size of a count, of so many results, and of the moments of the last."""
        return 1 + MESSAGE_EPISODES * RESULT_FIELDS + count_moment_rows(self.inputs) * self.inputs
