"""Vehicles that cooperate at junctions without signals: on each approach, the leading vehicle drives on or gives way.

As in Yan et al. 2022 (arXiv 2208.00268), the policy controls the heads of the platoons and observes those on the other
arms. A row is an approach: when its vehicle has passed, the next takes over, and the return continues. A return that
ended with the vehicle would never reward giving way.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable
from zlib import crc32

import numpy as np
from gymnasium import spaces

from slipstream.envs.families.traffic.conflicts import Conflicts
from slipstream.envs.families.traffic.rows import Traffic
from slipstream.envs.families.traffic.simulation import Simulation
from slipstream.errors import ConfigError
from slipstream.rollout import Array

DRIVE, GIVE_WAY = 0, 1
CONTROL_RANGE = 100.0  # metres before the junction in which vehicles are observed one by one, and controlled
MAX_FRONT_VEHICLES = 6  # the most vehicles of an approach that are read one by one
BRAKING = 3.5  # m/s², to give way
STOP_MARGIN = 2.0  # metres before the junction at which a vehicle that gives way stops
JAM_SPACING = 10.0  # metres of lane for each vehicle, below which a lane holds back those behind it
SPILLBACK_JUNCTIONS = 3  # junctions over which a queue is followed upstream
COUNT_DISTANCES = (25.0, 60.0)  # metres; vehicles are counted within each
# of an approach: distance and speed of its first vehicle, and of its leader; vehicles within each range, on the whole
# lane, standing, and in its backlog; whether it gave way
OF_APPROACH = 10


class Leaders:
    """Rows of the lanes that lead to a junction without signals where they conflict with other lanes.

    Each observes itself, the approaches that yield to it, those that it yields to, and the queue beyond the junction.

    Attributes:
        leader: of each approach, the first agent vehicle that can still stop; "" if none is within `CONTROL_RANGE`.
        held: the vehicles whose speed is set.
    """

    baselines = ("SUMO's drivers",)

    def __init__(self, simulation: Simulation) -> None:
        simulation.begin(0)
        self.simulation, sumo = simulation, simulation.sumo
        self.conflicts = Conflicts(sumo)
        self.lanes, n = self.conflicts.lanes, len(self.conflicts.lanes)
        if not n:
            raise ConfigError("env: this network has no junction without signals at which vehicles must give way")
        self.roads = [sumo.lane.getEdgeID(lane) for lane in self.lanes]
        self.junction = np.unique([sumo.edge.getToJunction(road) for road in self.roads], return_inverse=True)[1]
        self.length = [sumo.lane.getLength(lane) for lane in self.lanes]
        self.limit = np.array([sumo.lane.getMaxSpeed(lane) for lane in self.lanes])
        place = {lane: i for i, lane in enumerate(self.lanes)}
        feeds = [
            (i, place[to], 1 / len(own)) for i, own in enumerate(self.conflicts.exits) for to in own if to in place
        ]
        before, after, self.turning = np.array(feeds).reshape(-1, 3).T  # approaches that lead to others
        self.before, self.after = before.astype(int), after.astype(int)
        self.abreast = np.array([self.roads.count(road) for road in self.roads])
        simulation.possible_agents = list(self.lanes)
        simulation.observed = spaces.Box(0, np.inf, (3 * OF_APPROACH + 3,), np.float32)
        simulation.acted = spaces.Discrete(2)
        self.leader, self.gave_way = [""] * n, np.zeros(n, bool)
        self.held: set[str] = set()
        self.outside: dict[str, str] = {}  # the first road of each vehicle that waits to enter

    def join(self, rows: Traffic) -> None:
        """Attach the batch of rows after it has been made."""
        self.rows, rows.masked = rows, True

    def list_baseline_candidates(self, baseline: str) -> list[Callable[[int], None]]:
        """An episode in which every vehicle takes its right of way."""
        return [self.simulation.play]

    def begin(self, seed: int) -> None:
        """Begin an episode with a seed."""
        self.held, self.outside, self.gave_way[:] = set(), {}, False
        self.simulation.advance()
        self.rows.there = len(self.lanes)
        self._update_observations()

    def step(self, raw: Array) -> tuple[Array, Array, Array]:
        """Simulate until the next decision; leaders that give way brake so as to stop before the junction."""
        simulation, begun = self.simulation, self.simulation.time
        self.gave_way = (raw == GIVE_WAY) & self.rows.mask[0, :, GIVE_WAY]
        yielding = {self.leader[i]: i for i in np.flatnonzero(self.gave_way).tolist()}
        while simulation.time - begun < simulation.options.every - 1e-6 and not simulation.over:
            self._brake(yielding)
            simulation.advance()
            s = simulation.sumo.simulation
            for name in (*s.getArrivedIDList(), *s.getStartingTeleportIDList()):
                yielding.pop(name, None)
            self.held.difference_update(s.getArrivedIDList())
            self.rows.infos.add(0, simulation.measure_step_rates())
        rates, nobody = self._update_observations(), np.zeros(len(self.lanes), bool)
        reward = np.bincount(self.junction, rates)[self.junction] * (simulation.time - begun) / 10
        return reward.astype(np.float32), nobody, nobody

    def _brake(self, yielding: dict[str, int]) -> None:
        vehicle, change, held = self.simulation.sumo.vehicle, BRAKING * self.simulation.options.step, set()
        for name, i in yielding.items():
            if vehicle.getRoadID(name) == self.roads[i]:
                way = self.length[i] - STOP_MARGIN - vehicle.getLanePosition(name)
                most = math.sqrt(change * change + 2 * BRAKING * way) - change if way > 0 else 0.0
                vehicle.setSpeed(name, max(0.0, min(most, vehicle.getSpeed(name) - change)))
                held.add(name)
        for name in sorted(self.held - held):
            vehicle.setSpeed(name, -1)  # as its driver likes
        self.held = held

    def _is_agent(self, name: str) -> bool:
        controlled = self.simulation.options.controlled
        return controlled == 1 or crc32(name.encode()) < controlled * 2**32

    def _find_leader(self, i: int, names: tuple[str, ...]) -> list[float]:
        """Find the leader of an approach; returns the features of the vehicles near the junction."""
        vehicle, features = self.simulation.sumo.vehicle, [1.0, 0.0, 1.0, 0.0, 0.0, 0.0]
        self.leader[i] = ""
        for k, name in enumerate(names[: -MAX_FRONT_VEHICLES - 1 : -1]):
            way = max(0.0, self.length[i] - vehicle.getLanePosition(name))
            if way > CONTROL_RANGE:
                break
            features[4] += (way < COUNT_DISTANCES[0]) / 4
            features[5] += (way < COUNT_DISTANCES[1]) / 4
            if not self.leader[i]:
                speed = vehicle.getSpeed(name)
                if not k:
                    features[:2] = way / CONTROL_RANGE, speed / 10
                if speed * speed <= 2 * BRAKING * way and self._is_agent(name):
                    self.leader[i], features[2:4] = name, (way / CONTROL_RANGE, speed / 10)
        return features

    def _update_observations(self) -> Array:
        """Write the observations; returns the reward per second of each approach."""
        sumo, n = self.simulation.sumo, len(self.lanes)
        lane, known = sumo.lane, self.outside
        names = list(map(lane.getLastStepVehicleIDs, self.lanes))
        number = np.fromiter(map(len, names), float, n)
        standing = np.fromiter(map(lane.getLastStepHaltingNumber, self.lanes), float, n)
        self.outside = {v: known.get(v) or sumo.vehicle.getRoute(v)[0] for v in sumo.simulation.getPendingVehicles()}
        entering = Counter(self.outside.values())
        backlog = np.array([entering[road] for road in self.roads]) / self.abreast
        backlog = self._measure_spillback(backlog, number, standing)
        own = np.empty((n, OF_APPROACH))
        own[:, :6] = [self._find_leader(i, on) for i, on in enumerate(names)]
        own[:, 6:9], own[:, 9] = np.sqrt(np.stack([number, standing, backlog], -1) / 10), self.gave_way
        beyond = [max(map(lane.getLastStepHaltingNumber, exits), default=0) for exits in self.conflicts.exits]
        self.rows.features[:] = np.column_stack([own, self.conflicts.select_nearest_foes(own), np.sqrt(beyond) / 3])
        self.rows.present[0], self.rows.mask[0, :, GIVE_WAY] = True, [bool(name) for name in self.leader]
        self.rows.infos.add(0, {"vehicles": sumo.vehicle.getIDCount(), "queue": float((standing + backlog).mean())})
        return self._compute_reward_rates(number, standing, backlog)

    def _measure_spillback(self, outside: Array, number: Array, standing: Array) -> Array:
        """The backlog of each approach: vehicles outside the network, and if it is full, the queues that lead to it.

        Without these a full lane's cost would stop growing, and the policy would learn to leave it standing.
        """
        full, backlog = number * JAM_SPACING >= self.length, outside
        for _ in range(SPILLBACK_JUNCTIONS):
            queued = (standing + backlog)[self.before] * self.turning
            backlog = outside + full * np.bincount(self.after, queued, len(outside))
        return backlog

    def _compute_reward_rates(self, number: Array, standing: Array, backlog: Array) -> Array:
        lane, n = self.simulation.sumo.lane, len(self.lanes)
        moving = number * np.minimum(np.fromiter(map(lane.getLastStepMeanSpeed, self.lanes), float, n) / self.limit, 1)
        rates = {
            "speed": moving,
            "flow": moving.mean(),
            "delay": moving - number - backlog,
            "waiting": -standing - backlog,
        }
        total = np.zeros(n)
        for name, weight in self.simulation.options.reward.items():
            if name not in rates:
                read, scale = (lane.getFuelConsumption, 1e3) if name == "fuel" else (lane.getCO2Emission, 3e3)
                rates[name] = -np.fromiter(map(read, self.lanes), float, n) / scale
            total += weight * rates[name]
        return total
