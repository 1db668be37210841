"""The traffic that approaches each link of the signals: vehicles, those that cannot enter yet, and pedestrians."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise

import numpy as np

from slipstream.envs.families.traffic.simulation import HALTING_SPEED, Simulation
from slipstream.rollout import Array

SENSOR_RANGE = 200.0  # metres before its stop lines in which a signal observes vehicles
RAMP_ROADS = 5  # roads after a ramp meter within which its merge is looked for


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

    def __init__(self, simulation: Simulation, lights: Sequence[str], meters: Sequence[str] = ()) -> None:
        """`meters`: the ramp meters among the signals. Their last link stands for the main line that they protect."""
        self.simulation, sumo = simulation, simulation.sumo
        self.width = max(len(sumo.trafficlight.getRedYellowGreenState(light)) for light in lights) + bool(meters)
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
        self.main_lines: dict[str, tuple[int, float]] = {}  # by lane: a meter's last link, and the merge's position
        for light in meters:
            lanes = self._find_merge_lanes(sumo.trafficlight.getControlledLinks(light)[0][0][1])
            self.main_lines |= {lane: (self.first[light] + self.width - 1, at) for lane, at in lanes.items()}

    def _find_merge_lanes(self, ramp: str) -> dict[str, float]:
        """The lanes at the first junction after a ramp's lane that other roads enter, and its position on each."""
        sumo = self.simulation.sumo
        road = sumo.lane.getEdgeID(ramp)
        for _ in range(RAMP_ROADS):
            junction = sumo.edge.getToJunction(road)
            before, after = (
                [name for name in roads(junction) if not name.startswith(":")]
                for roads in (sumo.junction.getIncomingEdges, sumo.junction.getOutgoingEdges)
            )
            if len(before) > 1 or not after:
                break
            road = after[0]
        lanes = {f"{name}_{i}": name for name in before + after for i in range(sumo.edge.getLaneNumber(name))}
        return {lane: sumo.lane.getLength(lane) if name in before else 0.0 for lane, name in lanes.items()}

    def _find_next_link(self, name: str) -> tuple[int, float] | None:
        """The link for which a vehicle counts, and its distance from there."""
        vehicle = self.simulation.sumo.vehicle
        coming = vehicle.getNextTLS(name)
        own = (self.first[coming[0][0]] + coming[0][1], coming[0][2]) if coming and coming[0][0] in self.first else None
        if (
            self.main_lines
            and (own is None or own[1] > SENSOR_RANGE)
            and (main := self.main_lines.get(vehicle.getLaneID(name)))
        ):
            return main[0], abs(main[1] - vehicle.getLanePosition(name))
        return own

    def read(self) -> Users:
        """Read the road users. Vehicles beyond `SENSOR_RANGE` count only when halted, and none at a scheduled stop."""
        sumo, stops = self.simulation.sumo, self.simulation.scene.users
        vehicle, names = sumo.vehicle, []
        users: list[tuple[float, ...]] = []
        for name in vehicle.getIDList():
            if (ahead := self._find_next_link(name)) is None:
                continue
            (index, distance), speed = ahead, vehicle.getSpeed(name)
            if speed >= HALTING_SPEED and distance <= SENSOR_RANGE:
                users.append((index, distance, 0, speed / max(vehicle.getAllowedSpeed(name), 0.1), 0))
            elif speed < HALTING_SPEED and not (stops and vehicle.isStopped(name)):
                users.append((index, distance, 1, 0, vehicle.getWaitingTime(name)))
            else:
                continue
            names.append(name)
        known = self.outside
        self.outside = {
            n: known[n] if n in known else self._find_first_link(n) for n in sumo.simulation.getPendingVehicles()
        }
        users += [(link, np.inf, 1, 0, 0) for link in self.outside.values() if link >= 0]
        for name in sumo.person.getIDList() if self.crosswalks else ():
            waited = sumo.person.getWaitingTime(name)
            if waited and (link := self.crosswalks.get(sumo.person.getNextEdge(name))) is not None:
                users.append((link, 0, 1, 0, waited))
        links, distance, standing, share, waited = np.array(users).reshape(-1, 5).T
        return Users(links.astype(int), distance, standing > 0, np.minimum(share, 1), waited, names)

    def _find_first_link(self, name: str) -> int:
        route = self.simulation.sumo.vehicle.getRoute(name)
        link = next((self.movements[pair] for pair in pairwise(route) if pair in self.movements), -1)
        return link if link >= 0 else self.main_lines.get(f"{route[0]}_0", (-1, 0.0))[0]

    def count_blocking_vehicles(self) -> Array:
        """Standing vehicles on the lane that each link leads to, `[lights * width]`."""
        halting = self.simulation.sumo.lane.getLastStepHaltingNumber
        counts, found = (
            {lane: halting(lane) for lane in set(self.exits.values())},
            np.zeros(len(self.first) * self.width),
        )
        found[list(self.exits)] = [counts[lane] for lane in self.exits.values()]
        return found
