"""Packages that register environments with Gymnasium once they are imported. Importing them takes half a second."""

from __future__ import annotations

import importlib
from contextlib import suppress

import gymnasium as gym

from slipstream.config.machine import is_installed

FAMILIES = {  # beginnings of ids -> the package that registers them
    "ALE/": "ale_py",  # first, as its older ids begin in no way of their own
    **dict.fromkeys(
        ("Fetch", "HandReach", "HandManipulate", "AdroitHand", "FrankaKitchen", "AntMaze_", "PointMaze_"),
        "gymnasium_robotics",
    ),
    "Panda": "panda_gym",
    "MiniGrid-": "minigrid",
    "BabyAI-": "minigrid",
}


def find_package(env_id: str) -> str:
    """The package that registers ids that begin like this one, in whatever case; else empty."""
    return next((package for start, package in FAMILIES.items() if env_id.lower().startswith(start.lower())), "")


def load(package: str, env_id: str = "") -> None:
    """Import a package, for the sake of `env_id`.

    Raises:
        ImportError: it is not installed, or something that it needs is not.
    """
    if package == "gymnasium_robotics" and not env_id.startswith("AdroitHand"):
        _silence_adroit_notice()
    importlib.import_module(package)


def load_all(wanted: str = "") -> None:
    """Import those that are here, so that Gymnasium knows all there is, or until it knows the id `wanted`."""
    for package in dict.fromkeys(FAMILIES.values()):
        if wanted in gym.registry:
            return
        if is_installed(package):
            with suppress(Exception):  # one that is broken keeps nobody from the others
                load(package)


def _silence_adroit_notice() -> None:
    """Silence the notice about Adroit hands that Gymnasium-Robotics prints in every process."""
    try:
        notifications = importlib.import_module("farama_notifications").notifications
    except ImportError:
        return
    notifications.pop("gymnasium_robotics", None)
