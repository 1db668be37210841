"""The traffic that approaches each link of the signals: vehicles, those that cannot enter yet, and pedestrians."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise

import numpy as np

from slipstream.envs.traffic.simulation import STANDING, Simulation
from slipstream.rollout import Array

RANGE = 200.0  # metres before its stop lines in which a signal observes vehicles


@dataclass(frozen=True)
class Users:
    """Road users whose next signal is an agent, each `[N]`.

    Attributes:
        link: `light * Approaches.width + index`.
        distance: to the stop line; infinite for a vehicle that cannot enter the network.
        share: its speed as a fraction of what it may drive.
        waited: seconds for which it has been standing.
        vehicles: names of the first of them, which are on the road.
    """

    link: Array
    distance: Array
    standing: Array
    share: Array
    waited: Array
    vehicles: list[str]


class Approaches:
    """Reads the traffic of some signals.

    Attributes:
        width: links of the signal that has the most.
        crossings: for each signal, its links for pedestrians.
    """

    def __init__(self, simulation: Simulation, lights: Sequence[str]) -> None:
        self.simulation, sumo = simulation, simulation.sumo
        self.width = max(len(sumo.trafficlight.getRedYellowGreenState(light)) for light in lights)
        self.first = {light: i * self.width for i, light in enumerate(lights)}
        self.movements: dict[tuple[str, str], int] = {}  # a link from one road to another
        self.exits: dict[int, str] = {}  # the lane that a link leads to
        self.crosswalks: dict[str, int] = {}
        self.outside: dict[str, int] = {}  # the first link of each vehicle that waits to enter
        for light in lights:
            for k, links in enumerate(sumo.trafficlight.getControlledLinks(light), self.first[light]):
                for before, after, _ in links:
                    roads = sumo.lane.getEdgeID(before), sumo.lane.getEdgeID(after)
                    if before.startswith(":"):
                        self.crosswalks |= dict.fromkeys((r for r in roads if "_c" in r[r.rfind("_") :]), k)
                    else:
                        self.movements.setdefault(roads, k)
                        self.exits[k] = after

    def read(self) -> Users:
        """The road users now. Vehicles beyond `RANGE` count only while they stand, and none at a scheduled stop."""
        sumo, first, stops = self.simulation.sumo, self.first, self.simulation.scene.users
        vehicle, names = sumo.vehicle, []
        found: list[tuple[float, ...]] = []
        for name in vehicle.getIDList():
            coming = vehicle.getNextTLS(name)
            if not coming or coming[0][0] not in first:
                continue
            (light, index, distance, _), speed = coming[0], vehicle.getSpeed(name)
            if speed >= STANDING and distance <= RANGE:
                found.append((first[light] + index, distance, 0, speed / max(vehicle.getAllowedSpeed(name), 0.1), 0))
            elif speed < STANDING and not (stops and vehicle.isStopped(name)):
                found.append((first[light] + index, distance, 1, 0, vehicle.getWaitingTime(name)))
            else:
                continue
            names.append(name)
        known = self.outside
        self.outside = {
            n: known[n] if n in known else self._first_link(n) for n in sumo.simulation.getPendingVehicles()
        }
        found += [(link, np.inf, 1, 0, 0) for link in self.outside.values() if link >= 0]
        for name in sumo.person.getIDList() if self.crosswalks else ():
            waited = sumo.person.getWaitingTime(name)
            if waited and (link := self.crosswalks.get(sumo.person.getNextEdge(name))) is not None:
                found.append((link, 0, 1, 0, waited))
        links, distance, standing, share, waited = np.array(found).reshape(-1, 5).T
        return Users(links.astype(int), distance, standing > 0, np.minimum(share, 1), waited, names)

    def _first_link(self, name: str) -> int:
        route = self.simulation.sumo.vehicle.getRoute(name)
        return next((self.movements[pair] for pair in pairwise(route) if pair in self.movements), -1)

    def blocked(self) -> Array:
        """Standing vehicles on the lane that each link leads to, `[lights * width]`."""
        halting = self.simulation.sumo.lane.getLastStepHaltingNumber
        counts, found = (
            {lane: halting(lane) for lane in set(self.exits.values())},
            np.zeros(len(self.first) * self.width),
        )
        found[list(self.exits)] = [counts[lane] for lane in self.exits.values()]
        return found
