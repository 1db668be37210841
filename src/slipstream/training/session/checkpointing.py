"""Checkpoints of a run that goes on, and its end: every worker comes to the boundary of a rollout first."""

from __future__ import annotations

import time
from pathlib import Path
from typing import TYPE_CHECKING

from slipstream.config.files import run_to_dict
from slipstream.store import checkpoint
from slipstream.store.counters import Counter
from slipstream.store.layout import Header, Word, checksum

if TYPE_CHECKING:
    from slipstream.training.session.session import Session

PATIENCE = 30.0  # seconds that a checkpoint waits for a worker


class Checkpointing:
    """Pauses the workers of a session, and writes what they and the store have."""

    def __init__(self, session: Session) -> None:
        self.session, self.store, self.supervisor = session, session.store, session.supervisor
        self.requests = 0
        self.saved = time.monotonic()

    def _pause(self, patience: float, stopping: bool) -> bool:
        """Bring every worker to the boundary of a rollout, its state written; False if one did not come.

        `stopping`: the run is to end, so the wish to end it is no reason to wait no longer.
        """
        session, control, rows = self.session, self.store.control, self.store.rows
        self.requests += 1
        version, _ = self.store.progress()
        control[Word.PAUSE_STATE] = 1
        control[Word.PAUSE_TICK] = (version if self.store.layout.in_place else self.store.tick) + 1
        control[Word.PAUSE] = self.requests
        deadline = time.monotonic() + patience
        while time.monotonic() < deadline:
            waiting = [i for i in self.supervisor.running if rows[i, Counter.PAUSED] < self.requests]
            if not waiting:
                return True
            if session.hurry or (session.asked and not stopping) or (control[Word.DISK_FULL] and stopping):
                return False
            time.sleep(0.002)
            if session.versions is not None:  # a worker may be waiting for one
                session.versions.look()
            self.supervisor.tick(replace=self.supervisor.headless and not stopping)
        return False

    def checkpoint(self) -> Path | None:
        """A checkpoint in the middle of training: nothing in flight, nobody moves, then on."""
        whole = self._pause(PATIENCE, stopping=False)
        if not (whole or self.session.asked):
            self.session.log(
                "warning",
                f"a worker did not come to the checkpoint in {PATIENCE:g} s; its open episodes are not saved",
            )
        saved = None if self.session.asked else self.save(patience=0.0)
        self.store.control[Word.RESUME] = self.requests
        self.saved = time.monotonic()
        return saved

    def halt(self) -> None:
        """Stop the workers at the boundary of their rollouts; kill what does not come in time."""
        limit = self.session.options.limits.stop_seconds
        if self.supervisor.running and not self._pause(limit, stopping=True):
            late = [i for i in self.supervisor.running if self.store.rows[i, Counter.PAUSED] < self.requests]
            self.session.log("warning", f"workers {late} did not finish their rollouts in {limit} s")
        self.store.control[Word.STOP] = 1
        # who has paused leaves at once; an environment that exists once must be closed before it is opened again
        deadline = time.monotonic() + (limit if self.session.options.exclusive else 1.0)
        while self.supervisor.running and time.monotonic() < deadline and not self.session.hurry:
            time.sleep(0.005)
            self.supervisor.tick(replace=False)
        self.supervisor.deactivate()

    def save(self, patience: float) -> Path | None:
        """Write a checkpoint of the current slot; tries again for `patience` seconds where the disk is full."""
        session, rows = self.session, self.store.rows
        slot = self.store.slots[0] if self.store.layout.in_place else self.store.current
        version, steps = self.store.progress()
        header = slot.header.copy()
        if self.store.layout.in_place:  # the counts are in the workers' rows
            slot.header[: Header.ENTRIES] = version, version, steps
        states = sorted((session.directory / "workers").glob("*.state"))
        before = session.loaded.state["incarnations"] if session.loaded is not None else {}
        episodes = session.meter.episodes
        state = {
            "config": run_to_dict(session.options), "parts": session.parts,
            "incarnations": {
                **before, **{str(i): int(rows[i, Counter.INCARNATION]) for i in range(len(rows))},
            },
            "weights_checksum": checksum(slot.weights),
            "episodes": episodes.count, "returns": list(episodes.returns), "lengths": list(episodes.lengths),
            "solved_at": episodes.solved_at,
        }  # fmt: skip
        deadline = time.monotonic() + patience
        try:
            while True:
                try:
                    path = checkpoint.save_checkpoint(
                        session.directory, slot, state, states, session.options.watch.keep_checkpoints or 1
                    )
                    session.log("info", f"checkpoint {path.name}", version=version)
                    return path
                except OSError as e:
                    text = f"checkpoint not written ({e.strerror}); the previous one is kept"
                    session.log("error", text)
                    session.view.say(text)
                    if time.monotonic() >= deadline:
                        return None
                    time.sleep(0.5)
        finally:
            slot.header[:] = header
