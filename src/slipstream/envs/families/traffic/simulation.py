"""The simulation that this process holds: SUMO as a library, without a socket. There can be one in each process."""

from __future__ import annotations

import importlib
import math
import shutil
import tempfile
import weakref
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, ClassVar

import numpy as np
from gymnasium import spaces

from slipstream.envs.core.spaces import Space
from slipstream.envs.families.traffic import tools
from slipstream.envs.families.traffic.diversity import Draw
from slipstream.envs.families.traffic.options import TrafficOptions
from slipstream.envs.families.traffic.scene import Scene
from slipstream.errors import ConfigError
from slipstream.rollout import Array

HALTING_SPEED = 0.1  # metres a second below which SUMO, too, says that a vehicle waits


class Simulation:
    """Roads, and vehicles on them. It has the form of one of PettingZoo's environments, which `Agents` looks at.

    Attributes:
        sumo: the module libsumo.
        possible_agents: names of all rows.
        time: simulated seconds since the episode began.
        outputs: where the outputs that the user's files ask for are kept, of the last whole episode; None: nowhere.
    """

    metadata: ClassVar[dict[str, Any]] = {"render_modes": ["rgb_array"], "render_fps": 25}
    holder: ClassVar[weakref.ref[Simulation] | None] = None  # who has the one of this process

    def __init__(self, scene: Scene, options: TrafficOptions, outputs: Path | None = None) -> None:
        tools.find_sumo_home()
        self.scene, self.options, self.outputs = scene, options, outputs
        self.render_mode = options.render_mode
        self.sumo: Any = importlib.import_module("libsumo")
        self.time = 0.0
        self.possible_agents: Sequence[str] = ()
        self.agents: Sequence[str] = ()
        self.observed: Space = spaces.Box(0, 1, (1,), np.float32)
        self.acted: Space = spaces.Discrete(2)
        self.drawing: Any = None
        self.draw = Draw({}, 0)
        self.room: tempfile.TemporaryDirectory[str] | None = None  # of the open episode's outputs
        self.has_whole = False  # outputs of a whole episode have been kept
        self.colliding: set[frozenset[str]] = set()
        self.new_collisions = self.collisions = self.teleports = self.most = 0
        Simulation.holder = weakref.ref(self)

    @classmethod
    def is_taken(cls) -> bool:
        """Whether this process has its simulation already."""
        return cls.holder is not None and cls.holder() is not None

    def observation_space(self, agent: str) -> Space:
        """Return an agent's observation space."""
        return self.observed

    def action_space(self, agent: str) -> Space:
        """Return an agent's action space."""
        return self.acted

    def begin(self, seed: int, *additional: str) -> None:
        """Start again with a seed, and with further additional files.

        Raises:
            ConfigError: SUMO rejects its files.
        """
        self._end()
        self.draw, scene = Draw(self.options.diversity, seed), self.scene
        arguments = [
            *scene.build_arguments(*additional),
            *tools.QUIET,
            "--seed",
            str(seed),
            "--step-length",
            f"{self.options.step:g}",
            "--duration-log.statistics",
            "true",
            "--scale",
            repr(scene.scale * self.draw.demand),
        ]
        if scene.users:
            self.room = tempfile.TemporaryDirectory(prefix="slipstream-sumo-")
            arguments += tools.redirect_outputs(self.room.name)
        Simulation.holder = weakref.ref(self)
        try:
            self.sumo.start(["sumo", *arguments])
            if scene.start > self.sumo.simulation.getTime():
                self.sumo.simulationStep(scene.start)
        except (self.sumo.TraCIException, self.sumo.FatalTraCIError) as e:
            raise _make_sumo_error(e) from None
        self.time, self.colliding = 0.0, set()
        self.new_collisions = self.collisions = self.teleports = self.most = 0

    def _end(self) -> None:
        """Close the open episode, which completes its outputs, and keep these."""
        whole = False
        if self.sumo.simulation.isLoaded():
            whole = self.over
            self.sumo.close()
        room, self.room = self.room, None
        if room is None:
            return
        with room:
            if self.outputs is not None and self.time and (whole or not self.has_whole):
                self.has_whole = whole
                for file in Path(room.name).iterdir():
                    self.outputs.mkdir(parents=True, exist_ok=True)
                    shutil.move(file, self.outputs / file.name)

    def advance(self, vary: bool = True) -> None:
        """Advance SUMO by one step. With `vary`, all departing vehicles get the episode's driver parameters.

        Raises:
            ConfigError: SUMO stops for an error in its files, such as a trip without a route.
        """
        s = self.sumo.simulation
        try:
            self.sumo.simulationStep()
        except (self.sumo.TraCIException, self.sumo.FatalTraCIError) as e:
            raise _make_sumo_error(e) from None
        self.time += self.options.step
        colliding = {frozenset((c.collider, c.victim)) for c in s.getCollisions()}  # one may last for several steps
        self.new_collisions, self.colliding = len(colliding - self.colliding), colliding
        self.collisions += self.new_collisions
        self.teleports += s.getStartingTeleportNumber()
        self.most = max(self.most, self.sumo.vehicle.getIDCount())
        if vary and self.draw.drivers:
            self.vary(self.list_departed())

    def list_departed(self) -> list[str]:
        """The vehicles that have entered the network in the last step and are still in it."""
        arrived = self.sumo.simulation.getArrivedIDList()
        return [name for name in self.sumo.simulation.getDepartedIDList() if name not in arrived]

    def vary(self, vehicles: Iterable[str]) -> None:
        """Apply the episode's driver parameters to vehicles."""
        for name in vehicles if self.draw.drivers else ():
            self.draw.apply(self.sumo.vehicle, name, self.options.step)

    def play(self, seed: int, *additional: str) -> None:
        """Simulate a whole episode without agents."""
        self.begin(seed, *additional)
        while not self.over:
            self.advance()

    @property
    def over(self) -> bool:
        """Whether the episode's time is up, or nobody drives any more or will."""
        done = self.time >= self.options.seconds - 1e-6
        return done or self.sumo.simulation.getMinExpectedNumber() == 0

    def measure_step_rates(self) -> dict[str, float]:
        """The result of the last step of SUMO's, as rates an hour."""
        s, hourly = self.sumo.simulation, 3600 / self.options.step
        return {
            "arrived_per_hour": s.getArrivedNumber() * hourly,
            "collisions_per_hour": self.new_collisions * hourly,
            "teleports_per_hour": s.getStartingTeleportNumber() * hourly,
        }

    def summarize_episode(self) -> dict[str, float]:
        """The episode so far, over the vehicles that have arrived, are on the road, or wait to enter.

        A vehicle's delay is SUMO's `timeLoss` plus its `departDelay`.
        """
        s, vehicle = self.sumo.simulation, self.sumo.vehicle
        arrived = np.zeros(5)  # count, and the sums of the four means
        for kind in ("vehicleTripStatistics", "bikeTripStatistics"):
            keys = "count", "timeLoss", "departDelay", "routeLength", "duration"
            count, *means = (float(s.getParameter("", f"device.tripinfo.{kind}.{key}")) for key in keys)
            arrived += count * np.array([1, *means])
        driving, pending, now = (
            {*vehicle.getIDList(), *vehicle.getTeleportingIDList()},
            s.getPendingVehicles(),
            s.getTime(),
        )
        count = arrived[0] + len(driving) + len(pending)
        delay = arrived[1] + arrived[2] + math.fsum(map(vehicle.getTimeLoss, driving))
        delay += math.fsum(map(vehicle.getDepartDelay, [*driving, *pending]))
        way = arrived[3] + math.fsum(max(0.0, vehicle.getDistance(name)) for name in driving)
        duration = arrived[4] + math.fsum(now - vehicle.getDeparture(name) for name in driving)
        return {
            "delay": float(delay / max(count, 1)),
            "speed": float(way / max(duration, 1e-9)),
            "vehicles": float(count),
            "not_entered": len(pending),
            "most_at_once": self.most,
            "collisions": self.collisions,
            "teleports": self.teleports,
        }

    def render(self) -> Array:
        """The roads from above, and the vehicles coloured by their speed."""
        from slipstream.envs.families.traffic.drawing import Drawing

        if self.drawing is None:
            self.drawing = Drawing(self.sumo)
        return self.drawing.draw()  # type: ignore[no-any-return]

    def close(self) -> None:
        """End the simulation; another may have its place."""
        if Simulation.holder is not None and Simulation.holder() is self:
            Simulation.holder = None
            self._end()


def _make_sumo_error(error: Exception) -> ConfigError:
    return ConfigError(f"env: SUMO: {' '.join(str(error).split())}")
