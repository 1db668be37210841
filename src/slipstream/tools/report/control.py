"""Finding the process that trains in a run directory, and sending it requests."""

from __future__ import annotations

import signal
from pathlib import Path

from slipstream.errors import ConfigError
from slipstream.store.checkpoint import ask
from slipstream.store.run_lock import find_trainer, handles_sigterm
from slipstream.system.signals import send_signal


def _require_trainer(directory: Path) -> int:
    pid = find_trainer(directory)
    if pid is None:
        raise ConfigError(f"{directory}: no process trains there")
    return pid


def stop(directory: Path) -> int:
    """Ask the process that trains in a directory to save a checkpoint and end; returns its number.

    Raises:
        ConfigError: no process trains there, or it belongs to somebody else.
    """
    pid = _require_trainer(directory)
    if not handles_sigterm(directory, pid):
        raise ConfigError(f"{directory}: process {pid} is a program that SIGTERM would end at once; stop the run there")
    try:
        send_signal(pid, signal.SIGTERM, is_same=lambda: find_trainer(directory) == pid)
    except ProcessLookupError:
        raise ConfigError(f"{directory}: the run has just ended") from None
    except PermissionError:
        raise ConfigError(f"{directory}: process {pid} belongs to another user") from None
    return pid


def save(directory: Path) -> int:
    """Ask the process that trains in a directory for a checkpoint now; returns its number.

    Raises:
        ConfigError: no process trains there, or the directory cannot be written.
    """
    pid = _require_trainer(directory)
    try:
        ask(directory)
    except OSError as e:
        raise ConfigError(f"{directory}: {e.strerror}") from None
    return pid
