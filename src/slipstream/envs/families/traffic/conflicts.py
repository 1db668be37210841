"""The right of way at a network's junctions without signals."""

from __future__ import annotations

from typing import Any

import numpy as np

from slipstream.rollout import Array


class Conflicts:
    """The lanes whose vehicles cross or merge with those of another road at the junction ahead.

    Attributes:
        lanes: their names; they are called approaches.
        exits: of each approach, the lanes beyond the junction.
        minor, major: `[pairs]`, indices of approaches; the first of each pair yields to the second.
    """

    def __init__(self, sumo: Any) -> None:
        lane, lights = sumo.lane, sumo.trafficlight
        signalled = {name for light in lights.getIDList() for name in lights.getControlledLanes(light)}
        exits = {
            name: [link[0] for link in lane.getLinks(name) if not link[0].startswith(":")]
            for name in lane.getIDList()
            if not name.startswith(":") and name not in signalled and "passenger" not in lane.getDisallowed(name)
        }
        found = {(name, foe) for name, own in exits.items() for to in own for foe in lane.getFoes(name, to)}
        pairs = sorted((a, b) for a, b in found if b in exits and lane.getEdgeID(a) != lane.getEdgeID(b))
        self.lanes = sorted({name for pair in pairs for name in pair})
        self.exits, place = [exits[name] for name in self.lanes], {name: i for i, name in enumerate(self.lanes)}
        self.minor, self.major = np.array([[place[name] for name in pair] for pair in pairs], int).reshape(-1, 2).T

    def select_nearest_foes(self, features: Array) -> Array:
        """Select the features `[approaches, F]` of each approach's nearest foes; the first feature is a distance.

        Returns:
            `[approaches, 2 * (F + 1)]`: of the foe that yields to it, then of the one that it yields to; each is
            followed by 1, or is all 0 where there is no such foe.
        """
        gathered = np.zeros((len(features), 2, features.shape[1] + 1))
        for k, (mine, theirs) in enumerate(((self.major, self.minor), (self.minor, self.major))):
            order = np.lexsort((features[theirs, 0], mine))
            rows, first = np.unique(mine[order], return_index=True)
            gathered[rows, k, :-1], gathered[rows, k, -1] = features[theirs[order[first]]], 1
        return gathered.reshape(len(features), -1)
