"""A reward for states that have seldom been visited (Tang et al. 2017, arXiv 1611.04717), at most once in an episode.

The counts are those of all workers. They lie in the parameter store beside the statistics that observations are
normalized by, and come and go with the weights, so that a run can be executed again.

Who acts by the values of actions, and learns from replay, is not rewarded. Each action is hoped to be worth more the
less it was tried where it is to be taken, both when an action is chosen and in what a value is learned from (Rashid et
al. 2020, arXiv 2002.12174): a network does not know by itself that it knows nothing of an action.
"""

from __future__ import annotations

from typing import Any

import numpy as np
from numpy.typing import NDArray

from slipstream.envs.core.spaces import Observations
from slipstream.exploration.places import PLACES, Places

Array = NDArray[Any]


class Counts:
    """How often each place was visited, or each action tried there, and what the next time is worth."""

    def __init__(self, encoder: Observations, width: int, bonus: float, actions: int = 0) -> None:
        """`width`: see `Places`; `bonus`: what a first visit is worth; `actions`: of each place, if these are counted.

        Combinations of places and actions are told apart if they are no more than places are at most.
        """
        self.bonus, self.places = np.float32(bonus), Places(encoder, width)
        self.actions, size = np.arange(actions), self.places.size * max(1, actions)
        self.shared = size > PLACES
        if self.shared:
            self.actions, size = np.random.default_rng(0).permutation(PLACES)[self.actions % PLACES], PLACES
        # even, which says that the numbers are added up; statistics of features have an odd length
        self.size = size + size % 2
        self.sizes = (self.size,)
        self.before, self.seen = np.zeros(self.size), np.zeros(self.size)

    def use(self, pulled: Array) -> None:
        """Go by these counts from now on."""
        self.before = pulled

    def reward(self, places: Array, valid: Array) -> NDArray[np.float32]:
        """What visits `[T, B]` of `places` are worth where they are `valid`; these are counted for `gather`."""
        self.seen = np.bincount(places[valid], minlength=self.size).astype(np.float64)
        return np.where(valid, self._worth(self.before[places] + self.seen[places]), np.float32(0))

    def tries(self, obs: Array) -> Array:
        """Where each action's count is, `[N, actions]`, for states `[N, ...]`."""
        places = self.places(obs)[:, None]
        return np.asarray(places ^ self.actions if self.shared else places * len(self.actions) + self.actions)

    def hope(self, tries: Array) -> NDArray[np.float32]:
        """What trying once more is worth, where `tries` says."""
        return np.asarray(self.bonus / np.sqrt(self.before.take(tries) + 1), np.float32)

    def worth(self, obs: Array) -> NDArray[np.float32]:
        """What one more visit of states `[N, ...]` is worth by now, without counting it."""
        return self._worth(self.before[self.places(obs)])

    def _worth(self, times: Array) -> NDArray[np.float32]:
        return np.asarray(self.bonus / np.sqrt(np.maximum(times, 1)), np.float32)

    def gather(self) -> Array:
        """Visits since the last time, to be added up."""
        return self.seen
