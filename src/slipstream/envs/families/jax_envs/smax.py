"""SMAX, JaxMARL's version of the StarCraft II micromanagement benchmark: its maps, a battle's result, and its image."""

from __future__ import annotations

from typing import Any

import numpy as np

from slipstream.envs.families.jax_envs.library import import_library
from slipstream.errors import unknown
from slipstream.rollout import Array

PREFIX = "smax/"
SIZE = 640  # pixels of the map's longer side
GROUND, ALLY, ENEMY, LOST = (248, 248, 245), (40, 100, 200), (205, 50, 45), (205, 205, 200)


def _load_maps() -> dict[str, Any]:
    return import_library("jaxmarl.environments.smax.smax_env").MAP_NAME_TO_SCENARIO  # type: ignore[no-any-return]


def list_names() -> list[str]:
    """List the names `smax/MAP` of battles against the scripted enemy."""
    return [PREFIX + name for name in _load_maps()]


def translate_request(name: str, kwargs: dict[str, Any]) -> tuple[str, dict[str, Any]]:
    """Translate a name and its arguments for JaxMARL; a `scenario` may be a map's name."""
    if name.startswith(PREFIX):
        name, kwargs = "HeuristicEnemySMAX", {"scenario": name.removeprefix(PREFIX), **kwargs}
    if name.endswith("SMAX") and isinstance(scenario := kwargs.get("scenario"), str):
        if scenario not in _load_maps():
            raise unknown("env_kwargs: scenario", scenario, list(_load_maps()))
        kwargs = kwargs | {"scenario": _load_maps()[scenario]}
    return name, kwargs


def is_battle(env: object) -> bool:
    """Whether an environment is SMAX."""
    return type(env).__name__.endswith("SMAX")


def get_battle_result(env: Any, state: Any) -> tuple[Any, Any]:
    """Whether a team is destroyed, and whether the allies have won; if both are destroyed, it is a draw."""
    alive = getattr(state, "state", state).unit_alive
    allies, enemies = alive[: env.num_allies].any(), alive[env.num_allies :].any()
    return ~(allies & enemies), allies & ~enemies


def draw_battle(env: Any, state: Any) -> Array:
    """A battle from above: allies blue, enemies red, each filled as far as it has health, with lines for attacks."""
    units, scale = getattr(state, "state", state), SIZE / max(env.map_width, env.map_height)
    height, width = (int(side * scale) // 2 * 2 for side in (env.map_height, env.map_width))
    image, (y, x) = np.full((height, width, 3), GROUND, np.uint8), np.ogrid[:height, :width]
    places, kinds = units.unit_positions * scale, units.unit_types
    ranges, radii = (np.asarray(a)[kinds] * scale for a in (env.unit_type_attack_ranges, env.unit_type_radiuses))
    health, first = units.unit_health / np.asarray(env.unit_type_health)[kinds], env.num_movement_actions
    for i in np.flatnonzero(units.unit_alive).tolist():
        ally, k = i < env.num_allies, int(units.prev_attack_actions[i]) - first
        colour, target = (ALLY, env.num_allies + k) if ally else (ENEMY, env.num_allies - 1 - k)
        if k >= 0 and np.hypot(*(places[target] - places[i])) < ranges[i]:
            u, v = np.linspace(places[i], places[target], 200).astype(int).T
            image[v.clip(0, height - 1), u.clip(0, width - 1)] = colour
        distance, radius = np.hypot(x - places[i, 0], y - places[i, 1]), radii[i]
        image[distance <= radius] = colour
        image[(distance <= radius - 2) & (y > places[i, 1] + radius * (2 * health[i] - 1))] = LOST
    return image[::-1].copy()
