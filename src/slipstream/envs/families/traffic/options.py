"""The `env_kwargs` of a traffic simulation, and their validation."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, fields, replace
from typing import Any

import numpy as np

from slipstream.config.values import fold_case, read_truth
from slipstream.envs.families.traffic import diversity as diversities
from slipstream.envs.families.traffic.scene import Scene
from slipstream.errors import ConfigError, abbreviate_value, unknown

AGENTS = ("vehicles", "signals", "leaders")
ACTIONS = ("acceleration", "speed")
RATES = ("speed", "flow", "delay", "waiting", "fuel", "co2", "gentle")  # reward terms; see docs/guides/traffic.md
YELLOW = 3.0  # seconds, where a plan has none


@dataclass(frozen=True)
class TrafficOptions:
    """The options of the simulation and of its agents."""

    agents: str = "vehicles"
    """vehicles, signals, or leaders: the first vehicle on each approach to a junction without signals."""
    seconds: float = 1800
    """Simulated time of an episode."""
    step: float = 1.0
    """Simulated time of a step of SUMO's."""
    reward: dict[str, float] = field(default_factory=dict)
    """Weights of the reward terms; by default delay."""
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
    """Seconds between decisions; 0: 5 for signals, 2 for leaders, and each step for vehicles."""
    yellow: float | None = None
    """Signals: seconds of yellow, instead of the plan's."""
    least_green: float = 5.0
    """Signals: seconds that a phase lasts at least."""
    diversity: diversities.Ranges = field(default_factory=dict)
    """Ranges from which the demand and the drivers' parameters are sampled for each episode."""
    render_mode: str | None = None
    """`rgb_array`, as in Gymnasium."""


RANGES = {
    "seconds": (10, 1e6),
    "step": (0.001, 10),
    "controlled": (0, 1),
    "vehicles": (1, 20_000),
    "every": (0, 600),
    "yellow": (0, 60),
    "least_green": (0, 600),
}

OF = {
    "vehicles": ("vehicles",),
    "controlled": ("vehicles", "leaders"),
    "lanes": ("vehicles",),
    "action": ("vehicles",),
    "yellow": ("signals",),
    "least_green": ("signals",),
}
EVERY = {"vehicles": 0.0, "signals": 5.0, "leaders": 2.0}


def parse_options(
    scene: Scene, provided: dict[str, Any], others: Sequence[str] = (), has_details: bool = True
) -> TrafficOptions:
    """The options of a scenario with those given over them.

    Args:
        others: the scenario's own options, for the message about an unknown one.
        has_details: see `Run.adapter_omits`.

    Raises:
        ConfigError: there is no such option, or its value is not allowed.
    """
    known = [f.name for f in fields(TrafficOptions)]
    for name in provided:
        if name not in known:
            raise unknown("env_kwargs", name, [*known, *others])
    made = replace(TrafficOptions(), agents=scene.agents, **scene.options)
    made = replace(made, **{name: _check_value(name, value) for name, value in provided.items()})
    for name in provided.keys() & OF.keys():
        if made.agents not in OF[name]:
            meant = " or ".join(OF[name])
            raise ConfigError(f"env_kwargs: {name} is for {meant} as agents, but the agents are {made.agents}")
    if made.agents != "vehicles" and "gentle" in made.reward:
        raise ConfigError(f"env_kwargs: reward: gentle is for vehicles, not for {made.agents}")
    by_lane = made.agents == "signals" and not has_details
    made = replace(
        made,
        every=made.every or EVERY[made.agents],
        reward=made.reward or {"waiting" if by_lane else "delay": 1.0},
        yellow=YELLOW if by_lane and made.yellow is None else made.yellow,
    )
    if by_lane and (made.yellow or 0) >= made.every:
        raise ConfigError(f"env_kwargs: yellow: {made.yellow:g} s must be less than every, which is {made.every:g}")
    return made


def _check_value(name: str, value: object) -> Any:
    value = read_truth(fold_case(value))
    if name == "reward":
        return _parse_reward_weights(value)
    if name == "diversity":
        return diversities.parse_ranges(value)
    if name in RANGES:
        return (int if name == "vehicles" else float)(check_number(name, value, *RANGES[name]))
    if isinstance(getattr(TrafficOptions, name), bool) and not isinstance(value, bool):
        raise ConfigError(f"env_kwargs: {name}: {abbreviate_value(value)} is neither true nor false")
    if (allowed := {"agents": AGENTS, "action": ACTIONS}.get(name)) and value not in allowed:
        raise unknown(f"env_kwargs: {name}", str(value), list(allowed))
    return value


def _parse_reward_weights(value: object) -> dict[str, float]:
    """Parse reward weights such as `speed` or `{speed: 1, gentle: 0.1}`."""
    weights = {value: 1.0} if isinstance(value, str) else value
    if not isinstance(weights, dict) or not weights:
        raise ConfigError(
            f"env_kwargs: reward: {abbreviate_value(value)} is not a name or weights, such as {{speed: 1, gentle: 0.1}}"
        )
    for name, weight in weights.items():
        if name not in RATES:
            raise unknown("env_kwargs: reward", str(name), list(RATES))
        if isinstance(weight, bool) or not isinstance(weight, int | float) or not np.isfinite(weight):
            raise ConfigError(f"env_kwargs: reward: the weight of {name} is {abbreviate_value(weight)}, not a number")
    return {name: float(weight) for name, weight in weights.items()}


def check_number(name: str, value: object, least: float, most: float) -> float:
    """A value of `env_kwargs`, if it is a number within bounds.

    Raises:
        ConfigError: it is not.
    """
    if isinstance(value, bool) or not isinstance(value, int | float) or not least <= value <= most:
        raise ConfigError(f"env_kwargs: {name}: {abbreviate_value(value)} is not a number from {least:g} to {most:g}")
    return value
