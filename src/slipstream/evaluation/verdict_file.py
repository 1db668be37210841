"""verdict.json, which decides how a run's policy is loaded, and which scenarios its evaluations play."""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path

from slipstream.config.files import write_file
from slipstream.evaluation.protocol.scenarios import MAX_EPISODE_STEPS, Scenarios
from slipstream.evaluation.verdict import Verdict
from slipstream.store import checkpoint
from slipstream.watch.reader import read_json

OF_SEVERAL_RUNS = ("budget.json", "population.json")


def write_verdict(directory: Path, verdict: Verdict, version: int) -> None:
    """Leave the verdict of a version of the weights in the run's directory; on a full disk the one before stays."""
    with suppress(OSError):
        kept = verdict.to_dict() | {"version": version}
        write_file(directory / checkpoint.VERDICT_FILE, json.dumps(kept, indent=1).encode())


def read_scenarios(directory: Path, seed: int) -> Scenarios:
    """Return the scenarios of a run with this seed. The winner of several runs has another seed than the user's."""
    if any((directory / name).exists() for name in OF_SEVERAL_RUNS):
        with suppress(ValueError, LookupError, TypeError):
            verdict = read_json(directory / checkpoint.VERDICT_FILE)
            return Scenarios(int(verdict["seed"]), first_position=int(verdict["first_position"]))
    return Scenarios(seed)


def read_horizon(directory: Path, time_limit: int) -> int:
    """Return the steps after which the run's episodes are cut: its `time_limit`, if the verdict has seen none end."""
    is_endless = time_limit and read_json(directory / checkpoint.VERDICT_FILE).get("cut_at") == time_limit
    return time_limit if is_endless else MAX_EPISODE_STEPS
