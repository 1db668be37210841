"""The deterministic replay: each actor's steps with their recorded versions, and the rounds at their places."""

from __future__ import annotations

from collections.abc import Mapping
from zlib import crc32

import numpy as np

from slipstream.assembly import store_contents
from slipstream.assembly.recorded_run import RecordedRun
from slipstream.errors import ConfigError
from slipstream.learners.model_based.explorer import Explorer
from slipstream.learners.model_based.shared_steps import read_shared_steps
from slipstream.learners.model_based.trainer import Trainer
from slipstream.rollout import Array
from slipstream.store import checkpoint
from slipstream.store.layout import compute_checksum
from slipstream.store.recording import Kind, read_source
from slipstream.store.replay_result import ARITHMETIC, ENVIRONMENT, Differs, Replay
from slipstream.store.segments_file import find_environment_start


class Replayer:
    """Compares every step, and the policy after every round."""

    def __init__(self, recorded: RecordedRun) -> None:
        self.recorded = recorded
        self.explorers: dict[int, Explorer] = {}
        first = recorded.first
        self.begun = 0 if first is None else int(first.state["entries"])
        self.segment = recorded.find_segment(self.begun)
        if first is None:
            layout, weights, _ = store_contents.plan_store(*recorded.load_segment(0), recorded.directory)
            self._open_segment(weights, {name: np.zeros(size, np.float32) for name, size in layout.optimizer}, 0, 0)
        else:
            arrays = {name.removeprefix("optimizer."): array for name, array in first.arrays.items()}
            self._open_segment(arrays["weights"], arrays, first.state["steps"], first.state["version"])
        self.versions = {self.trainer.version: self.trainer.policy.weights.copy()}

    def execute(self) -> Replay:
        """Replay the entries up to version `until`; raises `Differs`."""
        recorded = self.recorded
        marks = checkpoint.index_by_record_length(recorded.directory)
        first_version = self.trainer.version
        checkpoints = 0
        at = self.begun
        try:
            while at < len(recorded.entries) and (recorded.until is None or self.trainer.version < recorded.until):
                self._replay_entry(at)
                at += 1
                if at in marks:
                    stored = checkpoint.Loaded(marks[at]).state["weights_checksum"]
                    now = compute_checksum(self.trainer.policy.weights)
                    _compare(recorded.entries[at - 1], "checkpoint's weights", stored, now, ARITHMETIC)
                    checkpoints += 1
        finally:
            for explorer in self.explorers.values():
                explorer.env.close()
        rounds = self.trainer.version - first_version
        return Replay(
            run=str(recorded.directory),
            identical=True,
            updates=self.trainer.version,
            contributions=rounds,
            checksums=rounds,
            workers=self.run.worker_count,
            final_checksum=compute_checksum(self.trainer.policy.weights),
            compared_with_checkpoint=at in marks,
            steps=self.trainer.steps,
            seconds=0.0,
            begun=first_version,
            checkpoints=checkpoints,
            compared="rounds; each step",
        )

    def _open_segment(self, weights: Array, arrays: Mapping[str, Array], steps: int, version: int) -> None:
        self.run, self.objects = self.recorded.load_segment(self.segment)
        env = self.objects.description
        assert env is not None
        start = find_environment_start(self.recorded.directory, steps)
        self.trainer: Trainer = Trainer(self.run, env, weights, arrays, steps, version, start)
        self.trainer.shared = read_shared_steps(self.recorded.directory, steps, env, self.trainer.run.algo.clone_base)
        for explorer in self.explorers.values():
            explorer.run = self.run

    def _replay_entry(self, at: int) -> None:
        entry = self.recorded.entries[at]
        if self.recorded.find_segment(at) != self.segment:
            self.segment = self.recorded.find_segment(at)
            last = self.trainer
            self._open_segment(last.policy.weights, last.state.arrays, last.steps, last.version)
        if entry["kind"] == Kind.TAKEN:
            self._replay_steps(entry)
        elif entry["kind"] == Kind.APPLIED:
            self.trainer.learn_round()
            weights = self.versions[self.trainer.version] = self.trainer.policy.weights.copy()
            _compare(entry, "weights", int(entry["fingerprint"]), crc32(weights.tobytes()), ARITHMETIC)

    def _replay_steps(self, entry: np.void) -> None:
        worker, incarnation, serial, version, fingerprint, count = read_source(entry)
        explorer = self.explorers.get(worker)
        if explorer is None or not serial:
            explorer = self._open_explorer(worker, incarnation, is_new=not serial)
        if version not in self.versions:
            raise ConfigError(f"from: worker {worker} had not paused at that checkpoint; replay from an earlier one")
        explorer.policy.weights[:] = self.versions[version]
        steps = np.repeat(explorer.transition, count)
        for index in range(count):
            explorer.step(version)
            steps[index] = explorer.transition[0]
        cause = f"{ENVIRONMENT}, or another version of NumPy or another kind of CPU"
        _compare(entry, "steps", fingerprint, crc32(steps.tobytes()), cause)
        self.trainer.add_steps(steps)

    def _open_explorer(self, worker: int, incarnation: int, is_new: bool) -> Explorer:
        if worker in self.explorers:
            self.explorers.pop(worker).env.close()
        explorer = self.explorers[worker] = Explorer(self.run, self.objects, worker, incarnation)
        first = self.recorded.first
        if not is_new and first is not None and worker in first.workers:
            try:
                explorer.restore(*checkpoint.read_part(first.workers[worker]))
            except ValueError as error:
                raise Differs(f"the open episode of worker {worker} cannot be restored: {error}") from None
        return explorer


def _compare(entry: np.void, what: str, recorded: int, now: int, cause: str) -> None:
    if recorded == now:
        return
    update = int(entry["version"])
    quantity = f"checksum of the {what}"
    text = f"the replay differs at update {update}: the {quantity} was {recorded}, and is {now}. The cause is {cause}"
    raise Differs(text, worker=int(entry["worker"]), update=update, quantity=quantity, recorded=recorded, now=now)
