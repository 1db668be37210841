"""Environments written in JAX. Only the process that makes one imports JAX."""

from __future__ import annotations

from slipstream.config.machine import is_installed
from slipstream.errors import ConfigError

LIBRARIES = {  # by prefix: the package, and its extra
    "gymnax": ("gymnax", "jax"),
    "jaxmarl": ("jaxmarl", "jax"),
    "playground": ("mujoco_playground", "playground"),
    "brax": ("brax", "brax"),
}


def owns(env: object) -> bool:
    """Whether an environment is one of these libraries', by its name."""
    return isinstance(env, str) and env.startswith(tuple(f"{prefix}:" for prefix in LIBRARIES))


def has_one_agent(env: object) -> bool:
    """Whether it is of a library of single agents."""
    return owns(env) and not str(env).startswith("jaxmarl:")


def check(env: str) -> None:
    """Raise ConfigError if its library is not installed; the name is looked up when the environment is made."""
    package, extra = LIBRARIES[env.partition(":")[0]]
    if not is_installed(package):
        raise ConfigError(f"env: {env} needs {package}. Install it with: pip install 'slipstream-rl[{extra}]'")
