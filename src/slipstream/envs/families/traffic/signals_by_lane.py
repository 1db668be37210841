"""Traffic signals as agents that observe lanes, without `traffic_details`; see `signals.py`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import numpy as np
from gymnasium import spaces

from slipstream.envs.families.traffic.rows import Traffic
from slipstream.envs.families.traffic.simulation import Simulation
from slipstream.errors import ConfigError
from slipstream.rollout import Array

OF_LANE = 3  # numbers for each lane: vehicles for its length, those standing (10), their time spent standing (100 s)
CAR = 7.5  # metres of a lane that a standing vehicle takes


class SignalsByLane:
    """Rows of traffic lights.

    Each observes the lanes that lead to it in the order of its links, three numbers a lane, then which phase it has and
    for how long.
    """

    baselines = ("fixed plan",)

    def __init__(self, simulation: Simulation) -> None:
        simulation.begin(0)
        self._survey_network(simulation.sumo)
        simulation.possible_agents = list(self.lights)
        most = max(map(len, self.greens))
        self.widest = max(map(len, self.lanes))
        simulation.observed = spaces.Box(0, np.inf, (OF_LANE * self.widest + most + 1,), np.float32)
        simulation.acted = spaces.Discrete(most)
        self.simulation = simulation
        n = len(self.lights)
        self.phase, self.green = np.zeros(n, int), np.zeros(n)  # which, and for how many seconds
        self.departed = 0
        self.stood = 0.0

    def join(self, rows: Traffic) -> None:
        """The rows are there; lights with fewer phases than others cannot choose the rest."""
        self.rows = rows
        for i, greens in enumerate(self.greens):
            rows.fixed[i, len(greens) : max(map(len, self.greens))] = False
        rows.masked = True

    def _survey_network(self, sumo: Any) -> None:
        """The lights that can choose between phases, their lanes, and the colours of these phases."""
        self.lights: list[str] = []
        self.lanes: list[list[str]] = []
        self.greens: list[list[str]] = []
        for light in sumo.trafficlight.getIDList():
            phases = [phase.state for phase in sumo.trafficlight.getAllProgramLogics(light)[0].phases]
            greens = [state for state in phases if "y" not in state.lower() and "g" in state.lower()]
            if len(greens) > 1:
                self.lights.append(light)
                self.greens.append(greens)
                self.lanes.append(list(dict.fromkeys(sumo.trafficlight.getControlledLanes(light))))
        if not self.lights:
            raise ConfigError("env: this network has no traffic light with phases to choose from")
        lanes = [lane for some in self.lanes for lane in some]
        self.columns = [(i, k) for i, some in enumerate(self.lanes) for k in range(len(some))]
        self.every_lane = lanes
        self.room = np.array([max(1.0, sumo.lane.getLength(lane) / CAR) for lane in lanes])
        self.limit = np.array([sumo.lane.getMaxSpeed(lane) for lane in lanes])

    def begin(self, seed: int) -> None:
        """An episode begins, with the first phase of every light."""
        self.phase[:], self.green[:], self.departed, self.stood = 0, 0.0, 0, 0.0
        light = self.simulation.sumo.trafficlight
        for name, greens in zip(self.lights, self.greens, strict=True):
            light.setRedYellowGreenState(name, greens[0])
        self.simulation.advance()
        self.rows.there = len(self.lights)
        self._update_observations()

    def list_baseline_candidates(self, baseline: str) -> list[Callable[[int], None]]:
        """An episode under the signals' own programs."""
        return [self.simulation.play]

    def _read(self) -> tuple[Array, Array, Array]:
        """Of all lanes: vehicles, how many stand, and how long those have stood together."""
        lane, n = self.simulation.sumo.lane, len(self.every_lane)
        getters = lane.getLastStepVehicleNumber, lane.getLastStepHaltingNumber, lane.getWaitingTime
        number, standing, waiting = (np.fromiter(map(get, self.every_lane), float, n) for get in getters)
        return number, standing, waiting

    def _update_observations(self) -> None:
        number, standing, waiting = self._read()
        self.rows.features[:] = 0
        light, lane = np.array(self.columns).T
        for k, column in enumerate((number / self.room, standing / 10, waiting / 100)):
            self.rows.features[light, OF_LANE * lane + k] = column
        rows, start = np.arange(len(self.lights)), OF_LANE * self.widest
        self.rows.features[rows, start + self.phase] = 1
        self.rows.features[:, -1] = np.minimum(self.green / 60, 1)
        self.rows.present[0], self.rows.mask[0] = True, self.rows.fixed
        young = np.flatnonzero(self.green < self.simulation.options.least_green)
        self.rows.mask[0, young] = False
        self.rows.mask[0, young, self.phase[young]] = True

    def step(self, raw: Array) -> tuple[Array, Array, Array]:
        """Set the phases, yellow first where one changes, and simulate until the next decision."""
        o, light = self.simulation.options, self.simulation.sumo.trafficlight
        assert o.yellow is not None
        chosen = np.where(self.rows.mask[0, np.arange(len(self.lights)), raw], raw, self.phase)
        changes = np.flatnonzero(chosen != self.phase).tolist()
        for i in changes:
            old, new = self.greens[i][self.phase[i]], self.greens[i][chosen[i]]
            yellow = "".join("y" if a in "gG" and b not in "gG" else a for a, b in zip(old, new, strict=True))
            light.setRedYellowGreenState(self.lights[i], yellow)
        reward = np.zeros(len(self.lights), np.float32)
        elapsed, yellow_over = 0.0, not changes
        while elapsed < o.every - 1e-6 and not self.simulation.over:
            if not yellow_over and elapsed >= o.yellow - 1e-6:
                self._turn_green(changes, chosen)
                yellow_over = True
            self.simulation.advance()
            elapsed += o.step
            reward += self._compute_rewards()
        if not yellow_over:
            self._turn_green(changes, chosen)
        self.green += elapsed
        self.green[changes] = max(0.0, elapsed - o.yellow)
        self.phase = chosen.astype(int)
        self._update_observations()
        nobody = np.zeros(len(self.lights), bool)
        return reward, nobody, nobody

    def _turn_green(self, changes: list[int], chosen: Array) -> None:
        for i in changes:
            self.simulation.sumo.trafficlight.setRedYellowGreenState(self.lights[i], self.greens[i][chosen[i]])

    def _compute_rewards(self) -> Array:
        """What the last second was worth to each light, for every ten vehicles, and the numbers for the metrics."""
        o, lane, n = self.simulation.options, self.simulation.sumo.lane, len(self.every_lane)
        standing = np.fromiter(map(lane.getLastStepHaltingNumber, self.every_lane), float, n)
        number = share = standing
        if o.reward.keys() & {"speed", "flow", "delay"}:
            number = np.fromiter(map(lane.getLastStepVehicleNumber, self.every_lane), float, n)
            speed = np.fromiter(map(lane.getLastStepMeanSpeed, self.every_lane), float, n)
            share = np.where(number > 0, np.minimum(speed / self.limit, 1), 1.0)
        total = np.zeros(n)
        for name, weight in o.reward.items():
            if name == "speed":
                rate = number * share
            elif name == "flow":
                rate = np.full(n, (number * share).sum() / n)
            elif name == "delay":
                rate = number * (share - 1)
            elif name == "waiting":
                rate = -standing
            else:
                read, scale = (lane.getFuelConsumption, 1e3) if name == "fuel" else (lane.getCO2Emission, 3e3)
                rate = -np.fromiter(map(read, self.every_lane), float, n) / scale
            total += weight * rate * o.step / 10
        self.departed += self.simulation.sumo.simulation.getDepartedNumber()
        self.stood += float(standing.sum()) * o.step
        self.rows.infos.add(
            0,
            {
                "queue": float(standing.sum()) / len(self.lights),
                "waiting_seconds": self.stood / max(1, self.departed),
                **self.simulation.measure_step_rates(),
            },
        )
        return np.bincount([i for i, _ in self.columns], total, len(self.lights)).astype(np.float32)
