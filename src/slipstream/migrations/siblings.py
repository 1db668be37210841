"""Gathers what the files of the first formats lack from the other files of their run, for `Stored.related`."""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path

import yaml

from slipstream.migrations import Json


def read_related(directory: Path, values: object) -> Json:
    """Read the `parts` with which the run has begun, and `env_kwargs` with the types of their keys."""
    related: Json = {}
    if not isinstance(values, dict) or values.get("format", 1) not in (1, 2, 3, 4):
        return related
    with suppress(OSError, ValueError, LookupError, TypeError):  # the run may have ended before its first step
        related["parts"] = json.loads((directory / "parts.json").read_bytes())[0]["parts"]
    if "config" in values and "machine" not in values and values.get("format", 1) < 3:  # a checkpoint or a segment
        with suppress(OSError, yaml.YAMLError, LookupError, TypeError):
            related["env_kwargs"] = yaml.safe_load((directory / "config.yaml").read_bytes())["env_kwargs"]
    return related
