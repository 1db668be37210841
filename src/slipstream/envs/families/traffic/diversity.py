"""Diverse traffic: the demand and the drivers' parameters, sampled for each episode."""

from __future__ import annotations

from typing import Any

import numpy as np

from slipstream.errors import ConfigError, abbreviate_value, unknown

Ranges = dict[str, tuple[float, float]]
USUAL: Ranges = {"demand": (0.85, 1.1), "speed": (0.85, 1.15), "headway": (1.0, 1.3), "imperfection": (0.2, 0.7)}
"""What `diversity: true` means. Imperfection is SUMO's `sigma`; the others are factors of the scenario's values."""
LIMITS: Ranges = {"demand": (0.01, 10), "speed": (0.1, 3), "headway": (0.1, 10), "imperfection": (0, 1)}


def parse_ranges(value: object) -> Ranges:
    """The ranges of `true`, `false`, or a mapping from names to a number or to `[low, high]`.

    Raises:
        ConfigError: it is none of these.
    """
    if isinstance(value, bool):
        return dict(USUAL) if value else {}
    if not isinstance(value, dict):
        raise ConfigError(
            f"env_kwargs: diversity: {abbreviate_value(value)} is not true, false or ranges, such as "
            f"{{speed: [0.8, 1]}}"
        )
    by_name = {}
    for name, given in value.items():
        if name not in LIMITS:
            raise unknown("env_kwargs: diversity", str(name), list(LIMITS))
        ends, (least, most) = list(given) if isinstance(given, list | tuple) else [given, given], LIMITS[name]
        numbers = len(ends) == 2 and all(isinstance(x, int | float) and not isinstance(x, bool) for x in ends)
        if not (numbers and least <= ends[0] <= ends[1] <= most):
            raise ConfigError(
                f"env_kwargs: diversity: {name}: {abbreviate_value(given)} is not a number or [low, high] "
                f"from {least:g} to {most:g}"
            )
        by_name[name] = float(ends[0]), float(ends[1])
    return by_name


class Draw:
    """The demand and the drivers of one episode, which depend on its seed alone."""

    def __init__(self, ranges: Ranges, seed: int) -> None:
        fractions = dict(zip(LIMITS, np.random.default_rng([seed, 1]).random(len(LIMITS)).tolist(), strict=True))
        self.drivers = {name: low + (high - low) * fractions[name] for name, (low, high) in ranges.items()}
        self.demand = self.drivers.pop("demand", 1.0)

    def apply(self, vehicle: Any, name: str, step: float) -> None:
        """Apply these driver parameters to one vehicle; `vehicle` is `libsumo.vehicle`."""
        if "speed" in self.drivers:
            vehicle.setSpeedFactor(name, vehicle.getSpeedFactor(name) * self.drivers["speed"])
        if "headway" in self.drivers:  # below the step length, SUMO's vehicles collide
            own = vehicle.getTau(name)
            vehicle.setTau(name, max(own * self.drivers["headway"], min(own, step)))
        if "imperfection" in self.drivers:
            vehicle.setImperfection(name, self.drivers["imperfection"])
