"""The gradients from stored rollouts that remain after the gradient of a fresh one."""

from __future__ import annotations

import numpy as np

from slipstream.assembly.worker_context import WorkerContext
from slipstream.config.seeding import Role, derive_seeds
from slipstream.experience.rollout_replay import RolloutReplay
from slipstream.rollout import Array, Rollout


class Replays:
    """A worker's `algo.replays`.

    Attributes:
        left: the replays that remain of the last fresh rollout.
    """

    def __init__(self, context: WorkerContext) -> None:
        self.context = context
        run = context.run
        shares = -(-run.worker_count // run.batch_rollouts) if run.has_owner else 1  # it stores those of all workers
        self.buffer = RolloutReplay(run.algo.replay_rollouts * shares, run.replay)
        self.left = 0
        self.cells: Array | None = None  # of the replay whose gradient is being computed

    def sample(self) -> Rollout:
        """Sample the rollout of the next replay."""
        context = self.context
        key = context.index, context.incarnation, context.rollouts, self.left
        rng = np.random.Generator(np.random.PCG64(derive_seeds(context.run, Role.REPLAYS, *key)))
        self.cells, rollout = self.buffer.sample(rng)
        return rollout

    def advance(self, rollout: Rollout, finite: bool) -> None:
        """Take the rollout whose gradient has been computed: store a fresh one, or update a replay's priorities."""
        if self.cells is not None:
            self.buffer.update_priorities(self.cells, rollout)
            self.cells = None
            self.left -= 1
        elif finite:
            self.buffer.add(rollout)
            self.left = self.context.run.algo.replays
        if self.buffer.is_empty:
            self.left = 0
