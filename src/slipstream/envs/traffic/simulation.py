"""The simulation that this process holds: SUMO as a library, without a socket. There can be one in each process."""

from __future__ import annotations

import importlib
import weakref
from collections.abc import Sequence
from dataclasses import dataclass, field, fields, replace
from typing import Any, ClassVar

import numpy as np
from gymnasium import spaces

from slipstream.envs.core.spaces import Space
from slipstream.envs.traffic import scenes
from slipstream.envs.traffic.scenes import Scene
from slipstream.errors import ConfigError, unknown
from slipstream.rollout import Array

AGENTS = ("vehicles", "signals")
ACTIONS = ("acceleration", "speed")
STANDING = 0.1  # metres a second below which SUMO, too, says that a vehicle waits
RATES = ("speed", "flow", "delay", "waiting", "fuel", "co2", "gentle")  # reward terms; see docs/guides/traffic.md


@dataclass(frozen=True)
class Options:
    """What `env_kwargs` says of the simulation and of who acts in it."""

    agents: str = "vehicles"
    """vehicles, or signals: traffic lights."""
    seconds: float = 1800
    """Simulated time of an episode."""
    step: float = 1.0
    """Simulated time of a step of SUMO's."""
    reward: dict[str, float] = field(default_factory=dict)
    """Weights of what is rewarded; for vehicles usually delay, for signals waiting."""
    controlled: float = 1.0
    """Fraction of the vehicles that are agents; the others have SUMO's own drivers."""
    vehicles: int = 1600
    """Vehicles there are rows for; more are driven by SUMO."""
    lanes: bool = False
    """Vehicles change lanes, too."""
    action: str = "acceleration"
    """What a vehicle decides: its acceleration, or the speed that it drives at, at most."""
    choices: bool = False
    """Vehicles choose one of five accelerations or speeds, as DQN needs it."""
    every: float = 0.0
    """Seconds between decisions; 0: signals take 5, vehicles decide at each step."""
    yellow: float = 3.0
    """Signals: seconds of yellow before another phase."""
    least_green: float = 5.0
    """Signals: seconds that a phase lasts at least."""
    render_mode: str | None = None
    """`rgb_array`, as in Gymnasium."""


RANGES = {
    "seconds": (10, 1e6), "step": (0.05, 10), "controlled": (0, 1), "vehicles": (1, 20_000), "every": (0, 600),
    "yellow": (0, 60), "least_green": (0, 600),
}  # fmt: skip

OF = {"vehicles": ("vehicles", "controlled", "lanes", "action"), "signals": ("yellow", "least_green")}


def options(scene: Scene, provided: dict[str, Any]) -> Options:
    """The options of a scene with those given over them.

    Raises:
        ConfigError: there is no such option, or its value is not allowed.
    """
    known = {f.name: f for f in fields(Options)}
    for name in provided:
        if name not in known:
            raise unknown("env_kwargs", name, [*known, *scenes.OPTIONS])
    made = replace(Options(), agents=scene.agents)
    for name, value in {**scene.options, **provided}.items():
        usual = getattr(made, name)
        if name == "reward":
            value = _weights(value)
        elif name in RANGES:
            value = scenes.number(name, value, *RANGES[name])
            value = int(value) if isinstance(usual, int) else float(value)
        elif isinstance(usual, bool) and not isinstance(value, bool):
            raise ConfigError(f"env_kwargs: {name}: {value!r} is neither true nor false")
        elif name == "agents" and value not in AGENTS:
            raise unknown("env_kwargs: agents", str(value), list(AGENTS))
        elif name == "action" and value not in ACTIONS:
            raise unknown("env_kwargs: action", str(value), list(ACTIONS))
        made = replace(made, **{name: value})
    if made.agents == "signals" and not made.every:
        made = replace(made, every=5.0)
    for agents, names in OF.items():
        if made.agents != agents and (idle := next((n for n in provided if n in names), None)):
            raise ConfigError(f"env_kwargs: {idle} is for {agents} as agents, but the agents are {made.agents}")
    if made.agents == "signals" and "gentle" in made.reward:
        raise ConfigError("env_kwargs: reward: gentle is for vehicles, not for signals")
    if made.agents == "signals" and made.yellow >= made.every:
        raise ConfigError(f"env_kwargs: yellow: {made.yellow:g} s must be less than every, which is {made.every:g}")
    return made if made.reward else replace(made, reward={"delay" if made.agents == "vehicles" else "waiting": 1.0})


def _weights(value: object) -> dict[str, float]:
    """`speed`, or `{speed: 1, gentle: 0.1}`."""
    weights = {value: 1.0} if isinstance(value, str) else value
    if not isinstance(weights, dict) or not weights:
        raise ConfigError(f"env_kwargs: reward: {value!r} is not a name or weights, such as {{speed: 1, gentle: 0.1}}")
    for name, weight in weights.items():
        if name not in RATES:
            raise unknown("env_kwargs: reward", str(name), list(RATES))
        if isinstance(weight, bool) or not isinstance(weight, int | float) or not np.isfinite(weight):
            raise ConfigError(f"env_kwargs: reward: the weight of {name} is {weight!r}, not a number")
    return {name: float(weight) for name, weight in weights.items()}


class Simulation:
    """Roads, and vehicles on them. It has the form of one of PettingZoo's environments, which `Agents` looks at.

    Attributes:
        sumo: the module libsumo.
        possible_agents: names of all rows.
        time: simulated seconds since the episode began.
    """

    metadata: ClassVar[dict[str, Any]] = {"render_modes": ["rgb_array"], "render_fps": 25}
    holder: ClassVar[weakref.ref[Simulation] | None] = None  # who has the one of this process

    def __init__(self, scene: Scene, options: Options) -> None:
        scenes.home()
        self.scene, self.options = scene, options
        self.render_mode = options.render_mode
        self.sumo: Any = importlib.import_module("libsumo")
        self.time = 0.0
        self.possible_agents: Sequence[str] = ()
        self.agents: Sequence[str] = ()
        self.observed: Space = spaces.Box(0, 1, (1,), np.float32)
        self.acted: Space = spaces.Discrete(2)
        self.drawing: Any = None
        Simulation.holder = weakref.ref(self)

    @classmethod
    def taken(cls) -> bool:
        """Whether this process has its simulation already."""
        return cls.holder is not None and cls.holder() is not None

    def observation_space(self, agent: str) -> Space:
        """What an agent observes."""
        return self.observed

    def action_space(self, agent: str) -> Space:
        """What an agent does."""
        return self.acted

    def begin(self, seed: int) -> None:
        """Start again with a seed.

        Raises:
            ConfigError: SUMO rejects its files.
        """
        arguments = [
            *self.scene.files, "--seed", str(seed), "--step-length", f"{self.options.step:g}", "--no-step-log", "true",
            "--no-warnings", "true", "--duration-log.disable", "true", "--xml-validation", "never",
        ]  # fmt: skip
        Simulation.holder = weakref.ref(self)
        try:
            if self.sumo.simulation.isLoaded():
                self.sumo.load(arguments)
            else:
                self.sumo.start(["sumo", *arguments])
        except self.sumo.TraCIException as e:
            raise ConfigError(f"env: SUMO: {' '.join(str(e).split())}") from None
        self.time = 0.0

    def advance(self) -> None:
        """One step of SUMO's."""
        self.sumo.simulationStep()
        self.time += self.options.step

    @property
    def over(self) -> bool:
        """Whether the episode's time is up, or nobody drives any more or will."""
        done = self.time >= self.options.seconds - 1e-6
        return done or self.sumo.simulation.getMinExpectedNumber() == 0

    def happened(self) -> dict[str, float]:
        """The result of the last step of SUMO's, as rates an hour."""
        s, hourly = self.sumo.simulation, 3600 / self.options.step
        return {
            "arrived_per_hour": s.getArrivedNumber() * hourly,
            "collisions_per_hour": s.getCollidingVehiclesNumber() * hourly,
            "teleports_per_hour": s.getStartingTeleportNumber() * hourly,
        }

    def render(self) -> Array:
        """The roads from above, and the vehicles coloured by their speed."""
        from slipstream.envs.traffic.drawing import Drawing

        if self.drawing is None:
            self.drawing = Drawing(self.sumo)
        return self.drawing.draw()  # type: ignore[no-any-return]

    def close(self) -> None:
        """End the simulation; another may have its place."""
        if Simulation.holder is not None and Simulation.holder() is self:
            Simulation.holder = None
            if self.sumo.simulation.isLoaded():
                self.sumo.close()
