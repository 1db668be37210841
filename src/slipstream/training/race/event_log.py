"""race.jsonl: all that the scheduler was told and has decided, from which its decisions can be repeated."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from slipstream.config.values import Json
from slipstream.migrations import FORMAT, lift_values
from slipstream.planning.race_profile import RaceProfile
from slipstream.training.race.ledger_file import decode_ledger
from slipstream.training.race.scheduling.messages import (
    Candidate,
    Decision,
    Event,
    Failed,
    Resized,
    Setting,
    Stopped,
    Trained,
    Validated,
)
from slipstream.training.race.scheduling.scheduler import Scheduler
from slipstream.training.race.scheduling.timetable import Strategy
from slipstream.watch.reader import stream_lines_backwards

FILE = "race.jsonl"
EVENTS = {kind.__name__: kind for kind in (Trained, Validated, Failed, Stopped, Resized)}


class LoggedScheduler:
    """Passes calls to a scheduler, and appends them to the log. Each call of `train` or `resume` has a first line."""

    def __init__(self, scheduler: Scheduler, directory: Path) -> None:
        self.scheduler = scheduler
        self.file = directory / FILE
        self._drop_torn_line()
        ledger = replace(scheduler.ledger, request={}, facts=None)
        self._append({"format": FORMAT, "ledger": ledger, "setting": scheduler.setting, "strategy": scheduler.strategy})

    def ask(self, now: float, idle_cores: int) -> Decision | None:
        """See `Scheduler.ask`."""
        decision = self.scheduler.ask(now, idle_cores)
        self._append({"now": now, "idle_cores": idle_cores, "decision": _encode_message(decision)})
        return decision

    def tell(self, now: float, event: Event) -> None:
        """See `Scheduler.tell`."""
        self._append({"now": now, "event": _encode_message(event)})
        self.scheduler.tell(now, event)

    def _drop_torn_line(self) -> None:
        with suppress(OSError):
            end, _ = next(stream_lines_backwards(self.file), (0, b""))
            os.truncate(self.file, end)

    def _append(self, line: Json) -> None:
        with suppress(OSError), self.file.open("a", encoding="utf-8") as file:  # the trials report a full disk
            file.write(json.dumps(line, default=vars) + "\n")


def repeat_decisions(directory: str | Path) -> Iterator[tuple[Json | None, Json | None]]:
    """Tell a race's events to a new scheduler, and yield each logged decision with the new one."""
    whole_lines = Path(directory, FILE).read_text(encoding="utf-8").split("\n")[:-1]
    for line in map(json.loads, whole_lines):
        if "ledger" in line:
            call = lift_values("race", line, directory)
            setting = decode_setting(call["setting"])
            scheduler = Scheduler(decode_ledger(call["ledger"]), setting, Strategy(**call["strategy"]))
        elif "event" in line:
            kind = EVENTS[line["event"].pop("kind")]
            scheduler.tell(line["now"], kind(**line["event"]))
        else:
            decision = scheduler.ask(line["now"], line["idle_cores"])
            yield line["decision"], json.loads(json.dumps(_encode_message(decision)))


def decode_setting(values: Json) -> Setting:
    """Make a setting from its JSON."""
    records: Json = {
        "candidates": [Candidate(**candidate) for candidate in values["candidates"]],
        "profiles": {name: RaceProfile(**profile) for name, profile in values["profiles"].items()},
        "refiner": values["refiner"] and Candidate(**values["refiner"]),
    }
    return Setting(**(values | records))


def _encode_message(message: Decision | Event | None) -> Json | None:
    return None if message is None else {"kind": type(message).__name__, **vars(message)}
