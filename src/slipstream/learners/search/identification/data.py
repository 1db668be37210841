"""The newest rows of all episodes, from which models are fitted."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np

from slipstream.rollout import Array

MAX_ROWS, MAX_NUMBERS = 40_000, 600_000


def count_kept_rows(width: int) -> int:
    """Count the most rows of this width that are kept."""
    return min(MAX_ROWS, MAX_NUMBERS // width)


@dataclass
class PlantData:
    """Whole episodes, one after another. The last number of a row is the cost of the step that has led to it."""

    rows: Array
    ages: Array
    is_excited: Array

    @staticmethod
    def make_empty(width: int) -> PlantData:
        """Make it without rows."""
        return PlantData(np.zeros((0, width), np.float32), np.zeros(0, np.int32), np.zeros(0, bool))

    def add(self, episodes: list[Array], is_excited: bool) -> None:
        """Add episodes. The oldest ones make room, first those without noise, which say little about the actions."""
        episodes = [rows for rows in episodes if len(rows) > 1]
        self.rows = np.concatenate([self.rows, *episodes], dtype=np.float32)
        self.ages = np.concatenate([self.ages, *(np.arange(len(rows)) for rows in episodes)], dtype=np.int32)
        self.is_excited = np.append(self.is_excited, np.full(len(self.ages) - len(self.is_excited), is_excited))
        most = count_kept_rows(self.rows.shape[1])
        self._drop_oldest(~self.is_excited, min(len(self.ages) - most, int((~self.is_excited).sum()) - most // 3))
        self._drop_oldest(np.ones(len(self.ages), bool), len(self.ages) - most)

    def prepend(self, episodes: list[Array]) -> PlantData:
        """Return these data after the newest of other episodes, of which they take at most as many rows."""
        room = min(len(self.ages), count_kept_rows(self.rows.shape[1]) - len(self.ages))
        taken = []
        for rows in reversed(episodes):
            if room > 1:
                taken.append(rows[:room])
            room -= len(rows)
        other = PlantData.make_empty(self.rows.shape[1])
        other.add(taken[::-1], is_excited=False)
        return PlantData(
            np.concatenate([other.rows, self.rows]),
            np.concatenate([other.ages, self.ages]),
            np.concatenate([other.is_excited, self.is_excited]),
        )

    def count_following_rows(self) -> Array:
        """Count the rows that follow each row in its episode."""
        ends = np.flatnonzero(np.append(self.ages[1:] == 0, True))
        return np.asarray(ends[np.cumsum(self.ages == 0) - 1] - np.arange(len(self.ages)))

    def _drop_oldest(self, among: Array, count: int) -> None:
        if count <= 0:
            return
        episodes = np.cumsum(self.ages == 0)
        last = episodes[np.flatnonzero(among)[count - 1]]
        kept = ~(among & (episodes <= last))
        self.rows = self.rows[kept]
        self.ages = self.ages[kept]
        self.is_excited = self.is_excited[kept]
