"""Stable-Baselines3's own helpers, which are used as they are where that library is installed."""

from __future__ import annotations

import importlib
import sys
from typing import Any

from slipstream.config.machine import is_installed
from slipstream.sb3.unsupported import Unsupported

PACKAGE = "stable_baselines3"
MODULES = (
    "common.vec_env",
    "common.monitor",
    "common.callbacks",
    "common.logger",
    "common.env_checker",
    "common.env_util",
    "common.utils",
    "common.noise",
    "common.atari_wrappers",
    "common.torch_layers",
    "common.envs",
    "common.policies",
    "common.type_aliases",
    "common.preprocessing",
    "common.vec_env.base_vec_env",
    "her",
    "ppo.policies",
    "common.results_plotter",
    "common",
)
OF_CONTRIB = ("common.wrappers", "common.maskable.utils", "common.maskable.callbacks", "common.envs")
VECTORIZED: list[type] = []  # our classes that count as its VecEnv


def import_helper(name: str) -> Any:
    """The class, function or module of this name.

    Raises:
        Unsupported: the library is not installed, or has no such helper.
    """
    if not is_installed(PACKAGE):
        raise Unsupported(f"{name} is a helper of Stable-Baselines3; install it with: pip install 'slipstream-rl[sb3]'")
    contrib = OF_CONTRIB if is_installed("sb3_contrib") else ()
    for path in (*(f"{PACKAGE}.{module}" for module in MODULES), *(f"sb3_contrib.{module}" for module in contrib)):
        if name in vars(module := importlib.import_module(path)):
            is_imported()
            return vars(module)[name]
    raise Unsupported(f"slipstream.sb3 has no {name}; the guide 'Coming from Stable-Baselines3' lists what it has")


def is_imported() -> bool:
    """Whether the script uses the library, whose import takes seconds. From then on it accepts our `VECTORIZED`."""
    if (module := sys.modules.get(f"{PACKAGE}.common.vec_env")) is not None:
        for kind in VECTORIZED:
            module.VecEnv.register(kind)
    return module is not None
