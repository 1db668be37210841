"""The file in which `stress` leaves its losses, for the run's later tests."""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from slipstream.config.files import write_file
from slipstream.store.delivery import UNREADABLE
from slipstream.verdict.decision import KnownLoss
from slipstream.verdict.stored_form import decode, encode

FILE = "stress-losses.json"


def read_stored_losses(directory: Path) -> list[KnownLoss]:
    """Read those of all calls so far."""
    with suppress(*UNREADABLE):
        return decode(list[KnownLoss], json.loads((directory / FILE).read_bytes()))
    return []


def write_stored_losses(directory: Path, losses: Sequence[KnownLoss]) -> None:
    """On a full or read-only disk the file before stays."""
    with suppress(OSError):
        write_file(directory / FILE, json.dumps(encode(list(losses))).encode())
