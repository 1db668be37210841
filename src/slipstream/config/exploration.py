"""The values of the option `explore`: the name of a method, or of a bonus of the user's."""

from __future__ import annotations

import re
from pathlib import Path

from slipstream.errors import ConfigError, unknown

WEIGHTS = {"none": 0.0, "counts": 0.1, "rnd": 0.5, "ucb": 1.0}  # the methods, with their default `explore_bonus`
OWN_WEIGHT = 1.0
OWN_BONUS = re.compile(r".+\.py|.+:[\w.]+|.+ \(given in Python\)")


def check_method(name: str) -> None:
    """Raise ConfigError if a value of `explore` names neither a method nor a bonus."""
    if name not in WEIGHTS and not OWN_BONUS.fullmatch(name):
        raise ConfigError(f"{unknown('explore', name, WEIGHTS)} Name a bonus of your own by its file, as in ./bonus.py")


def make_bonus_absolute(name: str) -> str:
    """Make the path of a bonus's file absolute, as later commands may run in another directory."""
    return re.sub(r"^.+\.py(?=:|$)", lambda path: str(Path(path[0]).expanduser().resolve()), name)
