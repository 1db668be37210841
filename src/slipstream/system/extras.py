"""Refuses the extras that cannot work on this system."""

import sys

from slipstream.errors import ConfigError

NOT_ON_WINDOWS = ("cluster", "federated")  # both need Ray's clusters


def check_extra(extra: str) -> None:
    """Raise ConfigError if an extra cannot work on this system."""
    if sys.platform == "win32" and extra in NOT_ON_WINDOWS:
        raise ConfigError(f"the extra {extra} is not supported on Windows; use it in WSL2")
