"""SUMO's installation and programs, and the cache of what they have built or checked."""

from __future__ import annotations

import importlib
import importlib.util
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from slipstream.config.machine import locate_cache
from slipstream.errors import ConfigError
from slipstream.system.desktop import get_user_id

INSTALL = "Install it with: pip install 'slipstream-rl[sumo]'"
TIMEOUT_SECONDS = 300.0  # seconds for one of SUMO's programs
QUIET = (
    "--no-step-log",
    "true",
    "--no-warnings",
    "true",
    "--duration-log.disable",
    "true",
    "--verbose",
    "false",
    "--print-options",
    "false",
    "--xml-validation",
    "never",
    "--random",
    "false",
    "--remote-port",
    "0",
)
"""Arguments of every simulation, whatever its configuration says: no messages, no server, and our seed."""


def find_sumo_home() -> Path:
    """Find the directory in which SUMO is installed.

    Raises:
        ConfigError: it is not, or without the library.
    """
    for name in ("sumo", "libsumo"):
        if importlib.util.find_spec(name) is None:
            raise ConfigError(f"env: SUMO is not installed ({name}). {INSTALL}")
    place = Path(importlib.import_module("sumo").SUMO_HOME)
    os.environ["SUMO_HOME"] = str(place)  # libsumo looks for its schemas there
    return place


def get_cache_directory() -> Path:
    """The directory of generated scenarios and of what is known about users' files."""
    place = locate_cache("traffic")
    try:
        place.mkdir(parents=True, exist_ok=True)
    except OSError:  # no home that can be written to
        place = Path(tempfile.gettempdir()) / f"slipstream-traffic-{get_user_id()}"
        place.mkdir(parents=True, exist_ok=True)
    return place


def run(name: str | Path, *arguments: str) -> str:
    """Run a program, by its path in SUMO's installation or by an absolute one; returns its standard output.

    Raises:
        ConfigError: it failed; its error, in one line.
    """
    program = find_sumo_home() / name
    command = [sys.executable, str(program)] if program.suffix == ".py" else [str(program)]
    try:
        done = subprocess.run(
            [*command, *arguments],
            capture_output=True,
            text=True,
            errors="replace",
            timeout=TIMEOUT_SECONDS,
            check=False,
            cwd=get_cache_directory(),  # randomTrips.py leaves a file where it is run
        )
    except subprocess.TimeoutExpired:
        raise ConfigError(f"env: SUMO's {program.name} was not done after {TIMEOUT_SECONDS:g} s") from None
    if done.returncode:
        lines = [" ".join(line.split()) for line in (done.stderr or done.stdout).splitlines()]
        start = next((i for i, line in enumerate(lines) if line.startswith("Error")), max(0, len(lines) - 3))
        said = " ".join(line for line in lines[start:] if line and not line.startswith("Quitting"))
        raise ConfigError(f"env: SUMO: {said.removeprefix('Error: ') or f'exit code {done.returncode}'}")
    return done.stdout


def redirect_outputs(directory: str | Path) -> tuple[str, ...]:
    """Arguments that make SUMO write every output into `directory`, whichever file asks for it and by whatever path.

    SUMO puts the prefix between an output's directory and its name, and the parent of the root is the root.
    """
    return "--output-prefix", "../" * 64 + f"{os.path.realpath(directory).lstrip('/')}/"
