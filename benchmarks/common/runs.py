"""The options of a benchmark's run."""

from __future__ import annotations

from slipstream.config.files import run_from_dict
from slipstream.config.presets import find_preset
from slipstream.config.run import Run
from slipstream.planning.completion import complete_run


def run_of(env: str) -> Run:
    """The environment's preset, as trained by default."""
    return complete_run(run_from_dict({"env": env, **find_preset(env)}))
