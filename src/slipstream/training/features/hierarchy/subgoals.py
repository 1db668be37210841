"""Subgoals: the points that they are, the choice among them, and the two forms in which a low level observes one."""

from __future__ import annotations

import math
from itertools import product

import numpy as np
from gymnasium import spaces

from slipstream.config.values import Json
from slipstream.envs.core.goals import REACHED, WANTED, locate_entries
from slipstream.envs.core.spaces import count_features, decode_observations, make_observation_encoder
from slipstream.errors import ConfigError, format_one_line
from slipstream.rollout import Array

DIRECT = 0  # the choice of the subgoal that is nearest to the task's goal
MAX_DIAGONAL_AXES = 3  # the number of diagonals grows exponentially with that of the axes


class Points:
    """The space of `achieved_goal`, whose values are rows `[..., width]` of coordinates."""

    def __init__(self, observations: spaces.Dict) -> None:
        """Raise ConfigError if the goals have no coordinates."""
        space = observations[REACHED]
        self.low: Array | int
        self.high: Array | int
        if isinstance(space, spaces.Box):
            self.low, self.high = space.low.ravel(), space.high.ravel()
        elif isinstance(space, spaces.MultiDiscrete):
            self.low, self.high = space.start.ravel(), (space.start + space.nvec - 1).ravel()
        elif isinstance(space, spaces.MultiBinary):
            self.low, self.high = 0, 1
        else:
            raise ConfigError(
                f"hierarchy.every: the low level is rewarded by its distance to a subgoal, and {REACHED} is "
                f"{format_one_line(space)}, which has no distances; give the goals as coordinates in a Box"
            )
        self.space = space
        self.shape = space.shape or (1,)
        self.width = math.prod(self.shape)
        self.are_whole = np.dtype(space.dtype).kind != "f"
        self.encoder = make_observation_encoder(spaces.Dict({REACHED: space}))

    def confine(self, points: Array) -> Array:
        """Return the nearest points that are in the space."""
        return np.asarray(np.clip(np.rint(points) if self.are_whole else points, self.low, self.high), np.float32)

    def encode(self, points: Array) -> Array:
        """Return the features of points of the space, as an encoded observation has them."""
        lead = points.shape[:-1]
        return self.encoder.encode({REACHED: points.reshape(*lead, *self.shape)}, lead)

    def decode(self, features: Array) -> Array:
        """Return the points that have these features `[N, features]`."""
        return np.asarray(next(decode_observations(self.space, features)), np.float32).reshape(-1, self.width)


def require_equal_goals(observations: spaces.Dict) -> None:
    """Raise ConfigError unless the task's goal and a subgoal can take each other's place."""
    reached, wanted = observations[REACHED], observations[WANTED]
    if reached.shape != wanted.shape or count_features(reached) != count_features(wanted):
        raise ConfigError(
            f"hierarchy.every: a subgoal is a value of {REACHED}, which is {format_one_line(reached)}, so it cannot "
            f"stand for {WANTED}, which is {format_one_line(wanted)}; give both the same space"
        )


class Choices:
    """The subgoals of a high level with discrete actions: `DIRECT`, or one that is `reach` away in some direction."""

    def __init__(self, points: Points, reach: np.float32) -> None:
        self.points = points
        self.reach = reach
        if points.width <= MAX_DIAGONAL_AXES:
            directions = np.array([each for each in product((-1, 0, 1), repeat=points.width) if any(each)])
        else:
            directions = np.concatenate([np.eye(points.width), -np.eye(points.width)])
        self.offsets = reach * directions.astype(np.float32)
        self.count = 1 + len(directions)

    def locate_subgoal(self, choice: int, place: Array, wanted: Array) -> Array:
        """Return the subgoal of a choice for an agent at `place`, whose task's goal is `wanted`."""
        offset = np.clip(wanted - place, -self.reach, self.reach) if choice == DIRECT else self.offsets[choice - 1]
        return self.points.confine(place + offset)


class OffsetInputs:
    """A built-in low level observes all but the task's goal, and then the offset to the subgoal in units of `reach`."""

    def __init__(self, observations: spaces.Dict, points: Points, reach: np.float32) -> None:
        self.points = points
        self.reach = reach
        own = {name: part for name, part in observations.spaces.items() if name != WANTED}
        self.encoder = make_observation_encoder(spaces.Dict(own))
        self.place = locate_entries(self.encoder)[REACHED]
        self.size = self.encoder.shape[0] + points.width
        self.subgoal = slice(self.encoder.shape[0], self.size)

    def encode(self, obs: Json, place: Array, subgoal: Array) -> Array:
        """Return the low level's observation."""
        return np.concatenate([self.encoder.encode(obs), (subgoal - place) / self.reach])

    def read_places(self, rows: Array) -> Array:
        """Return the achieved goals of the low level's observations."""
        return self.points.decode(rows[:, self.place])

    def read_offsets(self, rows: Array) -> Array:
        """Return the offsets to their subgoals, in units of `reach`."""
        return rows[:, self.subgoal]

    def write_subgoals(self, rows: Array, chosen: Array, subgoals: Array) -> None:
        """Give the `chosen` observations other subgoals."""
        rows[chosen, self.subgoal] = (subgoals - self.read_places(rows[chosen])) / self.reach


class GoalInputs:
    """A network of the user's observes what it does without a hierarchy, with the subgoal as `desired_goal`.

    See `OffsetInputs` for the methods.
    """

    def __init__(self, observations: spaces.Dict, points: Points, reach: np.float32) -> None:
        self.points = points
        self.reach = reach
        self.encoder = make_observation_encoder(observations)
        entries = locate_entries(self.encoder)
        self.place = entries[REACHED]
        self.subgoal = entries[WANTED]
        self.size = self.encoder.shape[0]

    def encode(self, obs: Json, place: Array, subgoal: Array) -> Array:
        row = self.encoder.encode(obs)
        row[self.subgoal] = self.points.encode(subgoal)
        return row

    def read_places(self, rows: Array) -> Array:
        return self.points.decode(rows[:, self.place])

    def read_offsets(self, rows: Array) -> Array:
        return np.asarray((self.points.decode(rows[:, self.subgoal]) - self.read_places(rows)) / self.reach)

    def write_subgoals(self, rows: Array, chosen: Array, subgoals: Array) -> None:
        rows[chosen, self.subgoal] = self.points.encode(subgoals)
