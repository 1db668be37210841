"""The places of the plug-ins that lower layers load by name.

A lower layer defines an interface, and never names the package that implements it. The root of the package, which is
above all layers, declares these places before anything else is imported.
"""

from __future__ import annotations

import importlib
from pathlib import Path
from types import ModuleType

_PLACES: dict[str, str] = {}


def declare_places(**places: str) -> None:
    """Name the package or module of each group of plug-ins, relative to Slipstream."""
    _PLACES.update(places)


def locate_folder(group: str) -> Path:
    """Return the folder of a group, without importing it."""
    return Path(__file__).parent.joinpath(*_PLACES[group].split("."))


def load_module(group: str, *names: str) -> ModuleType:
    """Import the place of a group, or a module below it."""
    return importlib.import_module(".".join([__package__, _PLACES[group], *names]))
