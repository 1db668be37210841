"""The ranges that the Box entries of an observation have taken, beside those that their spaces declare."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np
from gymnasium import spaces

from slipstream.envs.core.spaces import count_features, fits_cnn, is_image, list_leaf_paths
from slipstream.envs.description import Description
from slipstream.rollout import Array


@dataclass
class ObservedRange:
    """A Box observation other than an image, with its statistics from random play.

    Attributes:
        name: such as `observation['speed']`.
        place: of its components among the floats of an encoded observation.
        low, high: of each component; NaN where none was finite.
    """

    name: str
    space: spaces.Box
    place: slice
    low: Array
    high: Array

    def describe_out_of_bounds(self) -> str:
        """The first component that was outside the space by more than rounding, in words; empty if none was."""
        low, high = (bound.ravel().astype(np.float64) for bound in (self.space.low, self.space.high))
        for i in np.flatnonzero((self.low < low - 1e-5 * np.abs(low)) | (self.high > high + 1e-5 * np.abs(high))):
            name = self.name if len(low) == 1 else f"{self.name}[{i}]"
            return f"{name} was {self.low[i]:g} to {self.high[i]:g}, outside its space's {low[i]:g} to {high[i]:g}"
        return ""


def list_observed_ranges(described: Description) -> list[ObservedRange]:
    """List the Boxes of a single agent's observations that are not images, as yet without statistics."""
    boxes, at = [], 0
    for path, leaf in list_leaf_paths(described.observation_space) if described.team is None else ():
        if described.images_apart and fits_cnn(leaf):
            continue
        place, at = slice(at, at + count_features(leaf)), at + count_features(leaf)
        if isinstance(leaf, spaces.Box) and not is_image(leaf):
            name = "observation" + "".join(f"[{key!r}]" for key in path)
            boxes.append(ObservedRange(name, leaf, place, *np.full((2, count_features(leaf)), np.nan)))
    return boxes
