"""Environments of the package `gym`, which Shimmy converts to Gymnasium's interface."""

from __future__ import annotations

import functools
import importlib
import inspect
from typing import Any

from slipstream.config.machine import is_installed
from slipstream.errors import ConfigError


def convert_old_gym(env: Any) -> Any:
    """Wrap an environment whose spaces are those of `gym`; any other is returned as it is.

    Raises:
        ConfigError: Shimmy is missing.
    """
    if not any(kind.__module__ == "gym.core" for kind in type(env).__mro__):
        return env
    if not type(getattr(env, "observation_space", None)).__module__.startswith("gym."):
        return env
    if not (is_installed("shimmy") and is_installed("gym")):
        raise ConfigError(
            f"env: {type(env).__name__} is written for the old package gym; port it to Gymnasium, or have it converted "
            "with: pip install shimmy"
        )
    shimmy, seeded = importlib.import_module("shimmy"), "seed" in inspect.signature(env.unwrapped.reset).parameters
    if not (seeded or hasattr(env, "seed")):  # Shimmy calls it, and gym 0.26 has removed the default
        env.seed = lambda seed: None
    return _derive_adapter(shimmy.GymV26CompatibilityV0 if seeded else shimmy.GymV21CompatibilityV0)(env=env)


@functools.cache
def _derive_adapter(adapter: type) -> Any:
    """Let `unwrapped` be the user's own object. The name is part of a run's fingerprint."""
    members = {"unwrapped": property(lambda self: self.gym_env.unwrapped), "__module__": __name__}
    return type(adapter.__name__, (adapter,), members)
