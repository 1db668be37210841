"""Environments written in JAX, `gymnax:NAME` and `jaxmarl:NAME`. Only the process that makes one imports JAX."""

from __future__ import annotations

from slipstream.config.machine import is_installed
from slipstream.errors import ConfigError

LIBRARIES = ("gymnax", "jaxmarl")


def owns(env: object) -> bool:
    """Whether an environment is one of these libraries', by its name."""
    return isinstance(env, str) and env.startswith(tuple(f"{library}:" for library in LIBRARIES))


def check(env: str) -> None:
    """Raise ConfigError if its library is not installed; the name is looked up when the environment is made."""
    if not is_installed(library := env.partition(":")[0]):
        raise ConfigError(f"env: {env} needs {library}. Install it with: pip install 'slipstream-rl[jax]'")
