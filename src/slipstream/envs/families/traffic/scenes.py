"""Maps `sumo:NAME` to a built-in scenario, and `sumo:FILE` to the scenario of the user's files."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

from slipstream.config.values import Json
from slipstream.envs.families.traffic import user_files
from slipstream.envs.families.traffic.builtin import SCENES as SCENES
from slipstream.envs.families.traffic.options import check_number
from slipstream.envs.families.traffic.scene import Scene
from slipstream.envs.families.traffic.tools import find_sumo_home as find_sumo_home
from slipstream.errors import ConfigError, nearest

PREFIX = "sumo:"


def owns(env: object) -> bool:
    """Whether an environment is one of SUMO's, by its name."""
    return isinstance(env, str) and env.startswith(PREFIX)


def find(env: str) -> str:
    """Look a scenario up before anything is started; returns its name, with the absolute path of a file.

    Raises:
        ConfigError: SUMO is not installed, or there is no such scenario or file.
    """
    find_sumo_home()
    name = env.removeprefix(PREFIX)
    if name in SCENES:
        return env
    if not name.endswith(user_files.SUFFIXES):
        near = nearest(name, SCENES) or list(SCENES)
        raise ConfigError(
            f"env: no scene {name!r}. Did you mean {' or '.join(PREFIX + n for n in near)}? Files end in .net.xml or "
            ".sumocfg"
        )
    if not Path(name).expanduser().is_file():
        raise ConfigError(f"env: there is no file {name}")
    return PREFIX + os.path.abspath(Path(name).expanduser())


def list_scenario_options(env: str) -> list[str]:
    """The `env_kwargs` that a scenario takes besides those of every simulation."""
    name = env.removeprefix(PREFIX)
    return list(SCENES[name][1] if name in SCENES else user_files.OPTIONS)


def load(env: str, kwargs: dict[str, Any], has_details: bool = True) -> tuple[Scene, Json]:
    """The scenario of a name, and those of `kwargs` that are not its own options.

    Raises:
        ConfigError: as `find`; SUMO rejects a file; an option is out of range.
    """
    name = find(env).removeprefix(PREFIX)
    rest = {key: value for key, value in kwargs.items() if key not in list_scenario_options(env)}
    if name not in SCENES:
        return user_files.load(name, kwargs, has_details), rest
    build, known = SCENES[name]
    return build(
        **{key: check_number(key, kwargs.get(key, usual), *ends) for key, (usual, *ends) in known.items()}
    ), rest
