"""Hindsight experience replay (HER, Andrychowicz et al. 2017, arXiv 1707.01495): achieved goals replace desired ones.

Goals are replaced and rewards recomputed in the sampled batch, so nothing is stored twice.
"""

from __future__ import annotations

from collections.abc import Callable

import numpy as np

from slipstream.envs.core.goals import Goals
from slipstream.experience.replay_buffer.buffer import ReplayBuffer
from slipstream.experience.replay_buffer.flags import STARTS, VALID
from slipstream.rollout import Array, Batch

MAX_RESAMPLES = 3  # resampling attempts for an uninformative transition


class Hindsight:
    """Tracks episode boundaries, and relabels a fraction of each batch."""

    def __init__(self, memory: ReplayBuffer, goals: Goals, kind: str, share: float, scale: float, gamma: float) -> None:
        """`kind`: the goal selection strategy. `share`: the relabelled fraction. `scale`: the reward scale."""
        self.memory, self.goals, self.kind, self.share, self.scale = memory, goals, kind, share, np.float32(scale)
        self.gamma = gamma
        self.ending: bool | None = None  # whether reaching the goal terminates an episode; None: not yet known
        self.first = np.full(memory.cells, -1, np.int64)  # the row at which the episode of each cell began
        self.last = np.full(memory.cells, -1, np.int64)  # at that cell: the newest row of the episode
        self.begun = np.full((memory.actors, memory.columns), -1, np.int64)

    def index_rows(self, actor: int, start: int, stop: int) -> None:
        """Index an actor's new rows."""
        m = self.memory
        rows, columns = np.arange(max(start, stop - m.rows), stop)[:, None], np.arange(m.columns)
        cells = m.get_cell_index(actor, rows, columns)
        flags = m.flat["flags"][cells]
        begun = np.maximum.accumulate(np.where(flags & STARTS, rows, -1), 0)
        begun = np.maximum(begun, self.begun[actor])
        known = (flags & VALID > 0) & (begun >= 0)
        self.first[cells] = begun
        # of equal places the last counts, which is the newest row
        self.last[m.get_cell_index(actor, begun, columns)[known]] = np.broadcast_to(rows, known.shape)[known]
        if len(rows):
            self.begun[actor] = begun[-1]

    def find_unmoved(self, cells: Array, heads: Array) -> Array:
        """Mark the transitions of episodes whose achieved goal has not changed so far."""
        m = self.memory
        actor, row, column = m.locate_cells(cells, heads)
        first, last = self._find_episode_bounds(actor, row, column, cells)
        first = np.maximum(first, np.maximum(heads[actor] - m.rows + m.count_expiring_rows(1), 0))
        before, after = (self.goals.get_achieved(m.observations(actor, at, column)) for at in (first, last + 1))
        return self._is_goal_reached(before, after)

    def balance(self, cells: Array, heads: Array, rng: np.random.Generator) -> None:
        """Replace some sampled cells, where one kind of transition would be too rare."""

    def _find_episode_bounds(self, actor: Array, row: Array, column: Array, cells: Array) -> tuple[Array, Array]:
        """Find the first and last row of each cell's episode; an unknown bound is the cell's own row."""
        first = self.first[cells]
        last = self.last[self.memory.get_cell_index(actor, first, column)]
        # the place of an episode's first row may hold another's by now
        known = (first >= 0) & (last >= row) & (last < first + self.memory.rows)
        return np.where(first >= 0, first, row), np.where(known, last, row)

    def _sample_goal_steps(
        self, actor: Array, row: Array, first: Array, last: Array, heads: Array, rng: np.random.Generator
    ) -> Array:
        """Sample steps of the same episodes, whose next achieved goals become the new goals."""
        m = self.memory
        if self.kind == "final":
            return last
        least = np.maximum(first, heads[actor] - m.rows + m.count_expiring_rows(1)) if self.kind == "episode" else row
        least = np.minimum(np.maximum(least, 0), row)
        return np.asarray(least + (rng.random(len(row)) * (last - least + 1)).astype(np.int64))

    def relabel(self, batch: Batch, cells: Array, heads: Array, rng: np.random.Generator) -> None:
        """Relabel some transitions of a batch, which begin at `cells`, with a goal achieved in their episode."""
        chosen = np.flatnonzero(rng.random(len(cells)) < self.share)
        self.give(batch, chosen, self._sample_achieved_goals(cells[chosen], heads, rng), cells)

    def filter(
        self, cells: Array, heads: Array, rng: np.random.Generator, redraw: Callable[[Array], None]
    ) -> tuple[Array, Array]:
        """Choose the transitions to relabel and their goals, so that few start at their goal.

        Filtered HER (Manela & Biess 2021, arXiv 1905.05498), except that some remain to teach the value at the goal.
        `redraw` resamples the cells at the given indices.
        """
        m, at = self.memory, np.arange(len(cells))
        chosen, seen = rng.random(len(cells)) < self.share, m.observations(*m.locate_cells(cells, heads))
        goals = self.goals.get_desired(seen).copy()
        for left in range(MAX_RESAMPLES, -1, -1):
            others = at[chosen[at]]
            goals[others] = self._sample_achieved_goals(cells[others], heads, rng)
            if not left or not len(at := at[self._is_goal_reached(self.goals.get_achieved(seen), goals[at])]):
                break
            redraw(at)
            seen = m.observations(*m.locate_cells(cells[at], heads))
            goals[at] = self.goals.get_desired(seen)
        return np.flatnonzero(chosen), goals[chosen]

    def _is_goal_reached(self, reached: Array, goals: Array) -> Array:
        """Mark the rows whose achieved goal already earns the reward of the desired goal."""
        return np.asarray(self.goals.compute_rewards(reached, goals) >= self.goals.compute_rewards(goals, goals))

    def _sample_achieved_goals(self, cells: Array, heads: Array, rng: np.random.Generator) -> Array:
        """Sample for each transition a goal that was achieved in its episode."""
        actor, row, column = self.memory.locate_cells(cells, heads)
        first, last = self._find_episode_bounds(actor, row, column, cells)
        drawn = self._sample_goal_steps(actor, row, first, last, heads, rng)
        return self.goals.get_achieved(self.memory.observations(actor, drawn + 1, column))

    def give(self, batch: Batch, chosen: Array, goals: Array, cells: Array | None = None) -> None:
        """Relabel the `chosen` transitions of a batch, which begins at `cells`: goals, rewards and terminations."""
        reached, kept = self.goals.get_achieved(batch.next_obs)[chosen], self.memory.flat.get("kept_info")
        info = None if kept is None or cells is None else kept[cells[chosen]]
        otherwise = self._find_other_terminations(batch, chosen, reached, info)
        for seen in batch.seen:
            self.goals.set_desired(seen, chosen, goals)
        batch.reward[chosen] = self.scale * self.goals.compute_rewards(reached, goals, info)
        if (over := self._compute_terminated(reached, goals, info)) is not None:
            batch.discount[chosen] = np.where(over | otherwise, 0, self.gamma)

    def _find_other_terminations(self, batch: Batch, rows: Array, reached: Array, info: Array | None = None) -> Array:
        """Mark the transitions that terminated for a reason other than their goal, and so terminate under any goal."""
        over: Array = batch.discount[rows] == 0
        wanted = self.goals.get_desired(batch.next_obs)[rows[over]]
        if (
            by_goal := self._compute_terminated(reached[over], wanted, None if info is None else info[over])
        ) is not None:
            over[over] = ~by_goal
        return over

    def _compute_terminated(self, reached: Array, goals: Array, info: Array | None = None) -> Array | None:
        """Whether each relabelled transition terminates; None if goals never terminate an episode.

        Without this the agent would learn to stay near a goal instead of entering it.
        """
        if self.ending is None and len(goals):
            over = self.goals.compute_terminated(goals[:1], goals[:1])
            self.ending = over is not None and bool(over.any())
        return self.goals.compute_terminated(reached, goals, info) if self.ending else None
