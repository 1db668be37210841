"""Traffic signals as agents: every few seconds each keeps its stage or changes to another.

Observations and actions are by stage, the current one first, so junctions of any shape can share a policy.
"""

from __future__ import annotations

import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
from gymnasium import spaces

from slipstream.envs.families.traffic import nema
from slipstream.envs.families.traffic.approaches import SENSOR_RANGE, Approaches, Users
from slipstream.envs.families.traffic.plans import SignalPhase, SignalPlan, Timed
from slipstream.envs.families.traffic.rows import Traffic
from slipstream.envs.families.traffic.simulation import Simulation
from slipstream.errors import ConfigError, explain_read_errors, format_one_line
from slipstream.rollout import Array

MIN_STAGES = 4  # in the spaces, so that a policy fits most other networks
BANDS = (40.0, 100.0, SENSOR_RANGE)  # metres; moving vehicles are counted in each
STOP_LINE_METRES = 12.0  # metres
OF_LINK = 8  # standing, standing at the line, three bands, minutes waited, backlog, standing beyond the junction
OF_STAGE = 3 * OF_LINK + 1  # over its links with priority, those that yield, and those that are red now; it exists
GREENS = (0.0, 10.0, 15.0, 20.0)  # the baselines' settings: seconds of minimum green, at least the scenario's
GAPS = (2.0, 3.0)  # seconds between vehicles that end an actuated green
FACTORS = (0.5, 0.75, 1.5)  # of the plan's green times
ONLINE = "online"  # SUMO's name of the program whose states are set from outside


def read_active_plans(sumo: Any, yellow: float | None, all_controllers: bool = True) -> dict[str, SignalPlan]:
    """The plans of the signals that have stages to choose from; `all_controllers`: see `Run.adapter_omits`."""
    plans, dual_rings = {}, None
    for light in sumo.trafficlight.getIDList():
        program = sumo.trafficlight.getProgram(light)
        logic = next((p for p in sumo.trafficlight.getAllProgramLogics(light) if p.programID == program), None)
        phases = [
            SignalPhase(p.state, p.duration, p.minDur, p.maxDur, p.next[0] if all_controllers and p.next else None)
            for p in (logic.phases if logic else ())
        ]
        if all_controllers and logic and logic.type == sumo.TRAFFICLIGHT_TYPE_NEMA:
            with explain_read_errors(f"env: the NEMA controller of signal {light!r} cannot be read"):
                files = ",".join(map(sumo.simulation.getOption, ("net-file", "additional-files"))).split(",")
                dual_rings = dual_rings or nema.read_programs(filter(None, map(str.strip, files)))
                phases = nema.build_cycle(dual_rings[light, program])
        links = enumerate(sumo.trafficlight.getControlledLinks(light))
        crossings = frozenset(k for k, own in links if own and own[0][0].startswith(":"))
        if len((plan := SignalPlan(phases, crossings, yellow, all_controllers)).stages) > 1:
            plans[light] = plan
    return plans


class Signals:
    """Rows of traffic signals. Action k changes to the k-th next stage of the plan; 0 keeps the stage.

    Attributes:
        stage: of each signal, or the one it is changing to.
        green: seconds for which that has been shown.
        pending: of each signal, the intergreen phases that are left, with the time at which each ends.
    """

    baselines = ("fixed plan", "retimed plan", "actuated", "max-pressure")

    def __init__(self, simulation: Simulation, all_controllers: bool = True) -> None:
        simulation.begin(0)
        self.simulation, sumo = simulation, simulation.sumo
        plans = read_active_plans(sumo, simulation.options.yellow, all_controllers)
        if not plans:
            raise ConfigError("env: this network has no traffic light with phases to choose from")
        self.lights, self.plans = list(plans), list(plans.values())
        self.approaches = Approaches(simulation, self.lights, [name for name in plans if plans[name].meter])
        self.left_out = [light for light in sumo.trafficlight.getIDList() if light not in plans]
        self.counts = np.array([len(plan.stages) for plan in self.plans])
        n, most = len(plans), max(MIN_STAGES, int(self.counts.max()))
        self.serves = np.zeros((n, most, 2, self.approaches.width))  # links with priority, and links that yield
        self.least = np.full((n, most), simulation.options.least_green)
        for i, plan in enumerate(self.plans):
            for k, state in enumerate(plan.states):
                self.serves[i, k, :, : len(state)] = [[letter == kind for letter in state] for kind in "Gg"]
                self.least[i, k] = max(self.least[i, k], plan.get_min_green(k))
            if plan.meter:  # its red serves the main line
                self.serves[i, 1, 0, -1] = 1
        self.exists = np.arange(most) < self.counts[:, None]
        # a timetable of programs would take these back
        self.switched = [i for i, name in enumerate(plans) if len(sumo.trafficlight.getAllProgramLogics(name)) > 1]
        self.intergreens: dict[tuple[int, int, int], list[Timed]] = {}
        simulation.possible_agents = list(self.lights)
        simulation.observed = spaces.Box(0, np.inf, (most * OF_STAGE + 2,), np.float32)
        simulation.acted = spaces.Discrete(most)
        self.stage, self.green = np.zeros(n, int), np.zeros(n)
        self.pending: dict[int, list[Timed]] = {}
        self.pressure = np.zeros((n, most))
        self.departed, self.stood = 0, 0.0

    def join(self, rows: Traffic) -> None:
        """Attach the batch of rows, and mask the stages that a signal does not have."""
        self.rows = rows
        rows.fixed[:], rows.masked = self.exists, True
        if self.left_out:
            names = format_one_line(", ".join(self.left_out))
            rows.warnings = (f"signals with fewer than two stages are no agents, and keep their programs: {names}",)

    def begin(self, seed: int) -> None:
        """An episode begins, with the first stage of every signal."""
        self.stage[:], self.green[:], self.pending, self.departed, self.stood = 0, 0.0, {}, 0, 0.0
        for i in range(len(self.lights)):
            self._show(i)
        self._advance()
        self.rows.there = len(self.lights)
        self._update_observations(self.approaches.read())

    def list_baseline_candidates(self, baseline: str) -> list[Callable[[int], None]]:
        """See `Kind.list_baseline_candidates`."""
        least = self.simulation.options.least_green
        greens = sorted({max(least, green) for green in GREENS})
        if baseline == "max-pressure":
            return [partial(self._play_max_pressure, green) for green in greens]
        if baseline == "actuated":
            programs = [
                partial(SignalPlan.format_actuated_program, shortest=green, gap=gap)
                for green in greens[:2]
                for gap in GAPS
            ]
            return [partial(self._play_program, program) for program in programs]
        factors = FACTORS if baseline == "retimed plan" else ()
        programs = [partial(SignalPlan.format_retimed_program, factor=factor, shortest=least) for factor in factors]
        return [self.simulation.play, *(partial(self._play_program, program) for program in programs)]

    def _play_program(self, program: Callable[[SignalPlan, str], str], seed: int) -> None:
        with tempfile.TemporaryDirectory(prefix="slipstream-sumo-") as room:
            programs = "".join(map(program, self.plans, self.lights))
            (file := Path(room) / "baseline.add.xml").write_text(f"<additional>{programs}</additional>", "utf-8")
            self.simulation.play(seed, str(file))

    def _play_max_pressure(self, least_green: float, seed: int) -> None:
        self.simulation.begin(seed)
        self.begin(seed)
        while not self.simulation.over:
            best = np.where(self.rows.mask[0], self.pressure, -1).argmax(1)
            self.step(best * (self.green >= least_green - 1e-6))

    def _show(self, i: int) -> None:
        state = self.pending[i][0][0] if i in self.pending else self.plans[i].states[self.stage[i]]
        self.simulation.sumo.trafficlight.setRedYellowGreenState(self.lights[i], state)

    def _change_stage(self, i: int, new: int) -> None:
        key = i, int(self.stage[i]), new
        if key not in self.intergreens:
            self.intergreens[key] = self.plans[i].build_intergreen(*key[1:])
        self.stage[i], self.green[i], ends = new, 0.0, self.simulation.time
        if phases := [(state, ends := ends + seconds) for state, seconds in self.intergreens[key]]:
            self.pending[i] = phases
        self._show(i)

    def _advance(self) -> None:
        """Advance SUMO by one step, and switch the signals whose intergreen phase has ended."""
        simulation = self.simulation
        simulation.advance()
        self.departed += simulation.sumo.simulation.getDepartedNumber()
        self.rows.infos.add(0, simulation.measure_step_rates())
        self.green += simulation.options.step
        for i, phases in list(self.pending.items()):
            self.green[i] = 0.0
            if phases[0][1] <= simulation.time + 1e-6:
                del phases[0]
                if not phases:
                    del self.pending[i]
                self._show(i)
        for i in self.switched:
            if simulation.sumo.trafficlight.getProgram(self.lights[i]) != ONLINE:
                self._show(i)

    def step(self, raw: Array) -> tuple[Array, Array, Array]:
        """Begin the changes of stage, and simulate until the next decision."""
        simulation, n = self.simulation, len(self.lights)
        for i in np.flatnonzero((raw > 0) & self.rows.mask[0, np.arange(n), raw]).tolist():
            self._change_stage(i, int((self.stage[i] + raw[i]) % self.counts[i]))
        begun = simulation.time
        while simulation.time - begun < simulation.options.every - 1e-6 and not simulation.over:
            self._advance()
        users, elapsed = self.approaches.read(), simulation.time - begun
        self._update_observations(users)
        queue = int(np.count_nonzero(users.standing))
        self.stood += queue * elapsed
        self.rows.infos.add(0, {"queue": queue / n, "waiting_seconds": self.stood / max(1, self.departed)})
        nobody = np.zeros(n, bool)
        return (self._compute_reward_rates(users) * elapsed / 10).astype(np.float32), nobody, nobody

    def _update_observations(self, users: Users) -> None:
        n, width = len(self.lights), self.approaches.width
        near, band = users.distance <= SENSOR_RANGE, np.searchsorted(BANDS, users.distance)
        columns = [
            users.standing & near,
            users.standing & (users.distance < STOP_LINE_METRES),
            *(~users.standing & (band == k) for k in range(len(BANDS))),
            users.waited / 60,
            ~near,
        ]
        counted = [np.bincount(users.link, column, n * width) for column in columns]
        links = np.stack([*counted, self.approaches.count_blocking_vehicles()], -1).reshape(n, width, OF_LINK)
        lights, most = np.arange(n), self.exists.shape[1]
        serves = self.serves[lights[:, None], (self.stage[:, None] + np.arange(most)) % self.counts[:, None]]
        serves = serves * self.exists[:, :, None, None]
        green = serves.sum(2)
        gains = green * (1 - green[:, :1])
        gains[:, 0] = 1 - green[:, 0]  # for the current stage: all that it does not serve
        sums = np.einsum("lskw,lwf->lskf", np.concatenate([serves, gains[:, :, None]], 2), links).reshape(n, most, -1)
        features = self.rows.features
        features[:, :-2] = np.concatenate([np.sqrt(sums / 10), self.exists[:, :, None]], -1).reshape(n, -1)
        free = (self.green >= self.least[lights, self.stage] - 1e-6) & ~np.isin(lights, list(self.pending))
        features[:, -2], features[:, -1] = np.minimum(self.green / 60, 1), free
        self.rows.present[0], self.rows.mask[0] = True, self.exists & free[:, None]
        self.rows.mask[0, :, 0] = True
        # Varaiya 2013: the vehicles of each movement, less the queue that they would join
        excess = np.maximum(links[..., 0] + links[..., 2:5].sum(-1) + links[..., 6] - links[..., 7], 0)
        self.pressure = (green * excess[:, None]).sum(-1)

    def _compute_reward_rates(self, users: Users) -> Array:
        """The reward per second of each signal: the sum over the road users that approach it."""
        vehicle, n = self.simulation.sumo.vehicle, len(self.lights)
        light, total = users.link // self.approaches.width, np.zeros(n)
        for name, weight in self.simulation.options.reward.items():
            if name in ("fuel", "co2"):
                read, scale = (vehicle.getFuelConsumption, 1e3) if name == "fuel" else (vehicle.getCO2Emission, 3e3)
                rate = np.zeros(len(light))
                rate[: len(users.vehicles)] = -np.fromiter(map(read, users.vehicles), float) / scale
            else:
                rate = (
                    users.share - 1 if name == "delay" else -1.0 * users.standing if name == "waiting" else users.share
                )
            sums = np.bincount(light, rate, n)
            total += weight * (sums.mean() if name == "flow" else sums)
        return total
