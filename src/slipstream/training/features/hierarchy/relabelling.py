"""HER for both levels of a hierarchical agent (Levy et al. 2019, arXiv 1712.00948), with relative subgoals.

The high level is relabelled with another goal, and half of the time also with the subgoal that the low level did reach,
which makes it less dependent on the low-level policy at collection time. The original subgoals teach it which ones are
unreachable. The low level is relabelled with another subgoal, half of the time with another step's offset, so that an
agent that hardly moves still learns the effect of each action.
"""

from __future__ import annotations

import numpy as np

from slipstream.envs.core.goals import REACHED, Goals
from slipstream.experience.replay_buffer.buffer import ReplayBuffer
from slipstream.rollout import Array, Batch
from slipstream.training.features.hierarchy.levels import TwoLevels
from slipstream.training.features.hierarchy.subgoals import DIRECT, Choices
from slipstream.training.features.hindsight.relabelling import Hindsight

UPPER, LOWER = 0, 1  # columns of each environment, and numbers of the networks
HIGH_LEVEL_FRACTION = 0.5  # the fraction of low-level samples replaced by their high-level step; see `balance`
SWAPPED_OFFSET_FRACTION = 0.5  # the fraction of relabelled low-level steps that get another step's offset
KEPT_SUBGOAL_FRACTION = 0.5  # the fraction of relabelled high-level steps that keep their subgoal


class LevelsHindsight(Hindsight):
    """As `Hindsight`, for the rows of two levels."""

    def __init__(
        self, memory: ReplayBuffer, goals: Goals, kind: str, share: float, scale: float, gamma: float, level: TwoLevels
    ) -> None:
        """`goals` locates the goals in the high level's rows."""
        super().__init__(memory, goals, kind, share, scale, gamma)
        self.every, self.reach = level.every, level.reach
        self.places = memory.flat["obs"][:, goals.parts[REACHED]]  # of the high level's rows: a view, no copy
        self.level = level

    def find_unmoved(self, cells: Array, heads: Array) -> Array:
        """Mark the transitions of episodes whose achieved goal has not changed so far."""
        return super().find_unmoved(cells - cells % 2, heads)

    def balance(self, cells: Array, heads: Array, rng: np.random.Generator) -> None:
        """Sample the high level as often as the low level, which acts far more often."""
        mine = np.flatnonzero((cells % 2 == LOWER) & (rng.random(len(cells)) < HIGH_LEVEL_FRACTION))
        m = self.memory
        actor, row, column = (a[mine] for a in m.locate_cells(cells, heads))
        first = self.first[cells[mine]]
        turn = first + (row - first) // self.every * self.every
        known = (
            (first >= 0)
            & (turn >= m.find_oldest_row(heads[actor], 2 * self.every))
            & (turn + self.every < heads[actor])
        )
        cells[mine[known]] = m.get_cell_index(actor, turn, column - LOWER)[known]

    def relabel(self, batch: Batch, cells: Array, heads: Array, rng: np.random.Generator) -> None:
        """Relabel some transitions of a batch, which begin at `cells`, with an achieved goal or subgoal."""
        chosen = rng.random(len(cells)) < self.share
        number = cells % 2
        for level, relabel in ((UPPER, self._relabel_high_level), (LOWER, self._relabel_low_level)):
            mine = np.flatnonzero(chosen & (number == level))
            if len(mine):
                actor, row, column = (a[mine] for a in self.memory.locate_cells(cells, heads))
                # the low level acts at each step, so its rows say how long an episode was
                column += LOWER - level
                first, last = self._find_episode_bounds(
                    actor, row, column, self.memory.get_cell_index(actor, row, column)
                )
                relabel(batch, mine, (actor, row, column - LOWER), first, last, heads, rng)

    def _get_achieved(self, actor: Array, row: Array, column: Array) -> Array:
        """Return the encoded achieved goals `[N, features]` from the high level's rows."""
        return np.asarray(self.places[self.memory.get_cell_index(actor, row, column)])

    def _relabel_high_level(
        self,
        batch: Batch,
        mine: Array,
        at: tuple[Array, Array, Array],
        first: Array,
        last: Array,
        heads: Array,
        rng: np.random.Generator,
    ) -> None:
        actor, row, column = at
        goals = self._get_achieved(actor, self._sample_goal_steps(actor, row, first, last, heads, rng) + 1, column)
        if self.level.choices is not None:
            self._keep_direct_subgoals(self.level.choices, batch, mine, goals)
        otherwise = self._find_other_terminations(batch, mine, self.goals.get_achieved(batch.next_obs)[mine])
        for seen in batch.seen:
            self.goals.set_desired(seen, mine, goals)
        then = np.minimum(row + self.every, last + 1)  # its next turn, or the end
        steps = row + 1 + np.arange(self.every)[:, None]
        n, counted = len(row), steps <= then
        places = self._get_achieved(*(np.broadcast_to(a, steps.shape)[counted] for a in (actor, steps, column)))
        wanted = np.broadcast_to(goals, (self.every, *goals.shape))[counted]
        earned, ended = np.zeros(steps.shape, np.float32), np.zeros(steps.shape, bool)
        earned[counted] = self.goals.compute_rewards(places, wanted)
        if (over := self._compute_terminated(places, wanted)) is not None:
            ended[counted] = over
            earned[1:][np.logical_or.accumulate(ended, 0)[:-1]] = 0  # the episode would have been over
            batch.discount[mine] = np.where(ended.any(0) | otherwise, 0, self.gamma)
        batch.reward[mine] = self.scale * earned.sum(0)
        if self.level.choices is not None:  # the place that was reached need not be among them
            return
        after, before = (self.level.points.decode(self._get_achieved(actor, step, column)) for step in (then, row))
        way = (after - before) / self.reach
        other = rng.random(n) >= KEPT_SUBGOAL_FRACTION
        batch.action[mine[other], : way.shape[1]] = np.clip(way, -1, 1)[other]

    def _keep_direct_subgoals(self, choices: Choices, batch: Batch, mine: Array, goals: Array) -> None:
        """The subgoal of `DIRECT` follows the task's goal, so it must be the new goal for the choice to stay true."""
        points = self.level.points
        is_direct = batch.action[mine].reshape(len(mine), -1)[:, -1] == DIRECT
        if is_direct.any():
            seen = batch.obs[mine[is_direct]]
            place, wanted = points.decode(self.goals.get_achieved(seen)), points.decode(self.goals.get_desired(seen))
            goals[is_direct] = points.encode(choices.locate_subgoal(DIRECT, place, wanted))

    def _relabel_low_level(
        self,
        batch: Batch,
        mine: Array,
        at: tuple[Array, Array, Array],
        first: Array,
        last: Array,
        heads: Array,
        rng: np.random.Generator,
    ) -> None:
        actor, row, column = at
        drawn = row + (rng.random(len(row)) * np.minimum(last - row + 1, self.every)).astype(np.int64)
        inputs = self.level.inputs
        goal = self.level.points.decode(self._get_achieved(actor, drawn + 1, column))
        place = inputs.read_places(batch.obs[mine])
        swapped = rng.random(len(row)) < SWAPPED_OFFSET_FRACTION
        others = place + self.reach * inputs.read_offsets(batch.obs[rng.permutation(mine)])
        goal[swapped] = self.level.confine(others[swapped])
        moved = (inputs.read_places(batch.next_obs[mine]) - place) / self.reach
        earned = -_measure_progress(inputs.read_offsets(batch.obs[mine]), moved)
        for seen in batch.seen:
            inputs.write_subgoals(seen, mine, goal)
        earned += _measure_progress(inputs.read_offsets(batch.obs[mine]), moved)
        batch.reward[mine] += self.scale * earned  # other rewards, such as for a fall, remain


def _measure_progress(way: Array, moved: Array) -> Array:
    """The progress that these moves make along the offsets `[N, width]`."""
    return np.asarray(np.linalg.norm(way, axis=1) - np.linalg.norm(way - moved, axis=1))
