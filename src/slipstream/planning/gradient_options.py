"""The options that only an algorithm with a loss can follow."""

from __future__ import annotations

from slipstream.config.run import Run
from slipstream.config.values import Json
from slipstream.errors import ConfigError
from slipstream.planning.plan import list_values

ONLY_FOR_GRADIENTS = (
    "split.",
    "rule.",
    "explore",
    "correlated_noise",
    "stagger",
    "autoreset",
    "normalize_rewards",
    "normalize_horizon",
    "critic_steps",
    "reward_scale",
    "population",
    "self_play",
    "compile",
    "precision",
)
NEED_GRADIENTS = (*ONLY_FOR_GRADIENTS, "replay.", "update", "compress", "net.log_std", "net.critic")


def list_gradient_options(asked: Json, prefixes: tuple[str, ...] = NEED_GRADIENTS) -> list[str]:
    """List the options with these prefixes that differ from their defaults."""
    defaults = list_values(Run())
    changed = {name: value for name, value in asked.items() if value != defaults.get(name, value)}
    return [name for name, value in changed.items() if _needs_gradients(name, value, prefixes)]


def _needs_gradients(name: str, value: object, prefixes: tuple[str, ...]) -> bool:
    return name.startswith(prefixes) and (name, value) != ("compile", False)


def refuse_gradient_option(name: str, value: object, algorithm: str) -> None:
    """Raise ConfigError if a changed option is one of them."""
    if name.startswith(ONLY_FOR_GRADIENTS) or (name == "device" and value != "auto"):
        raise ConfigError(f"{name}: {value} is for algorithms with gradients, not for {algorithm!r}")
