"""Gathers what the files of the first formats lack from the other files of their run, for `Stored.related`."""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path

import yaml

from slipstream.migrations import Json


def read_for_config(directory: Path, config: Json) -> Json:
    """Read the shape of the observations, by which 0.1 chose its torso."""
    if config["format"] <= 4:
        with suppress(OSError, ValueError, LookupError, TypeError):  # the run has ended before its first step
            return {"shape": json.loads((directory / "parts.json").read_bytes())[-1]["parts"]["observations"]["shape"]}
    return {}


def read_for_checkpoint(directory: Path, state: Json) -> Json:
    """Read `env_kwargs` with the types of their keys, which only config.yaml had in formats 1 and 2."""
    if state["format"] not in (1, 2):
        return {}
    with suppress(OSError, yaml.YAMLError, LookupError, TypeError):
        return {"env_kwargs": yaml.safe_load((directory / "config.yaml").read_bytes())["env_kwargs"]}
    return {}
