"""The values of `split.schedule`: which of the actors' rollouts form a learner's next batch."""

from __future__ import annotations

from functools import cached_property

import numpy as np

from slipstream.config.process_layout import Topology
from slipstream.experience.rollout_queue import RolloutQueue
from slipstream.rollout import Array, Rollout
from slipstream.store.layout import Word
from slipstream.store.messages import find_active_senders

SPEED_WINDOW = 64  # rollouts of an average actor over which speeds are estimated
MAX_ACTOR_WEIGHT = 10.0  # the largest weight of a slow actor's steps


class RoundSchedule(RolloutQueue):
    """Batch n has rollout n of every actor, collected with the weights after batch n - 1 - `split.queue`.

    Learning overlaps collection, and timing decides nothing: a seed gives the same run.
    """

    def count_ready(self, version: int) -> int:
        """Count one rollout per actor once all have arrived, and 0 before."""
        self.poll()
        self.queue.sort(key=lambda rollout: (rollout[2], rollout[1]))
        actors = len(self.rings)
        return actors if len(self.queue) >= actors and self.queue[0][2] == self.queue[actors - 1][2] else 0

    def is_drained(self) -> bool:
        """Whether the actors have paused, and no whole batch is left."""
        return self.are_actors_paused() and not self.count_ready(0)

    def release(self) -> None:
        """Keep the weights for the actors' next rollouts, then free the slots of this batch."""
        if self.taken:
            self.store.keep(self.taken[0][1])
        super().release()


class Independent(RolloutQueue):
    """A batch has the rollouts that arrive first, as in variable experience rollout (Wijmans et al. 2022).

    No actor waits for another, so a fast one contributes more steps. The loss weights each step by the reciprocal of
    its actor's fraction of the recent rollouts, so that every environment counts the same.
    """

    @cached_property
    def recent(self) -> Array:
        """The exponentially decaying number of each actor's rollouts."""
        return np.zeros(len(self.rings))

    def count_ready(self, version: int) -> int:
        """Count a whole batch once it has arrived, or fewer rollouts after every actor has left."""
        self.poll()
        size = self.run.batch_rollouts
        return 0 if len(self.queue) < size and find_active_senders(self.store).any() else min(size, len(self.queue))

    def is_drained(self) -> bool:
        """Whether a pause is requested: the actors continue during a checkpoint, and their rollouts wait."""
        control = self.store.control
        return bool(control[Word.RESUME] < control[Word.PAUSE])

    def take(self, version: int, count: int) -> Rollout:
        """Take a batch, and set the `weight` of each actor's steps."""
        batch, recent = super().take(version, count), self.recent
        actors = [actor for actor, _ in self.taken]
        recent *= SPEED_WINDOW * len(recent) / (SPEED_WINDOW * len(recent) + count)
        recent += np.bincount(actors, minlength=len(recent))
        weights = np.minimum(recent[recent > 0].mean() / recent[actors], MAX_ACTOR_WEIGHT).astype(np.float32)
        steps, columns = batch.reward.shape
        batch.weight = np.tile(weights.repeat(columns // count), (steps, 1))
        return batch


SCHEDULES: dict[Topology, type[RolloutQueue]] = {
    Topology.QUEUE: RolloutQueue,
    Topology.ROUNDS: RoundSchedule,
    Topology.INDEPENDENT: Independent,
}
