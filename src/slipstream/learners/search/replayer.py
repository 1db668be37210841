"""The deterministic replay of a search without gradients: its batches are played again in their recorded order."""

from __future__ import annotations

import itertools
import math
from collections import deque

import numpy as np
from numpy.typing import NDArray

from slipstream.assembly import store_contents
from slipstream.assembly.recorded_run import RecordedRun
from slipstream.envs.description import describe
from slipstream.learners.search import state
from slipstream.learners.search.batches import PURPOSES, EpisodeBatch, Purpose, Results
from slipstream.learners.search.parts import make_director, share_steps
from slipstream.learners.search.workers.exchange import EpisodeJob
from slipstream.learners.search.workers.learner import fingerprint_results
from slipstream.learners.search.workers.player import PopulationPlayer
from slipstream.store import checkpoint
from slipstream.store.layout import compute_checksum
from slipstream.store.replay_result import ENVIRONMENT, Differs, Replay

CAUSE = f"The cause is {ENVIRONMENT}, or another version of NumPy or another kind of CPU"


def play_batch(player: PopulationPlayer, batch: EpisodeBatch) -> Results:
    """Play all episodes of a batch."""
    results = Results(batch)
    places = enumerate(itertools.product(batch.weights, batch.seeds.tolist()))
    waiting = deque(EpisodeJob(batch.identity, index, int(seed), weights) for index, (weights, seed) in places)
    while not results.is_complete:
        while waiting and player.has_room(waiting[0]):
            player.begin(waiting.popleft())
        for episode in player.step(math.inf):
            results.episodes[episode.index] = episode
    return results


class SearchReplayer:
    """Plays the batches in one process, and compares their returns and the incumbents."""

    def __init__(self, recorded: RecordedRun) -> None:
        self.recorded = recorded
        self.directory = recorded.directory
        self.player: PopulationPlayer | None = None
        self.checksums = 0
        self.checkpoints = 0

    def execute(self) -> Replay:
        """Replay the entries up to version `until`, from the beginning or from a checkpoint."""
        entries = self.recorded.entries
        until = self.recorded.until
        first = self.recorded.first
        begun = 0 if first is None else int(first.state["entries"])
        room = None if first is None else first.arrays[f"optimizer.{state.NAME}"]
        entries = entries[: max(begun, len(entries) if until is None else until)]  # each entry makes one version
        marks = checkpoint.index_by_record_length(self.directory)
        segment = self.recorded.find_segment(begun)
        try:
            self._open_segment(segment, room)
            for at in range(begun, len(entries)):
                if self.recorded.find_segment(at) != segment:
                    segment = self.recorded.find_segment(at)
                    state.save_state(self.director, self.room)
                    self._open_segment(segment, self.room)
                self._replay_entry(entries[at])
                if at + 1 in marks:
                    self._compare_weights(checkpoint.Loaded(marks[at + 1]).state["weights_checksum"], entries[at])
                    self.checkpoints += 1
        finally:
            if self.player is not None:
                self.player.env.close()
        return Replay(
            run=str(self.directory),
            identical=True,
            updates=len(entries),
            contributions=len(entries) - begun,
            checksums=self.checksums,
            workers=self.director.run.worker_count,
            final_checksum=self._compute_checksum(),
            compared_with_checkpoint=len(entries) in marks,
            steps=self.director.run.first_step + self.director.progress.steps,
            seconds=0.0,
            begun=begun,
            checkpoints=self.checkpoints,
            is_search=True,
            compared="batches of episodes; each return",
        )

    def _open_segment(self, index: int, room: NDArray[np.float32] | None) -> None:
        if self.player is not None:
            self.player.env.close()
            self.player = None
        run, objects = self.recorded.load_segment(index)
        layout, weights, parts = store_contents.plan_store(run, objects, self.directory)
        moments = store_contents.make_initial_moments(run, parts, self.directory)
        self.player = PopulationPlayer(run, objects, 0, weights, moments)
        self.network = self.player.network
        self.director = make_director(run, describe(self.player.env), weights)
        if room is not None:
            state.restore_state(self.director, room)
        share_steps(self.director, describe(self.player.env), self.directory)
        self.room = np.zeros(dict(layout.optimizer)[state.NAME], np.float32)

    def _replay_entry(self, entry: np.void) -> None:
        assert self.player is not None
        number, purpose = divmod(int(entry["rollout"]), PURPOSES)
        batches = self.director.list_batches()
        if purpose == Purpose.AUDIT:
            batches = list(filter(None, [self.director.make_audit(number, int(entry["norm"]))]))
        batch = next((each for each in batches if each.identity == entry["rollout"]), None)
        if batch is None:
            raise self._describe_difference(entry, "batch", number, batches[0].number)
        results = play_batch(self.player, batch)
        mean, checksum = fingerprint_results(results)
        if checksum != entry["fingerprint"]:
            raise self._describe_difference(entry, "mean return", float(entry["loss"]), mean)
        self.director.complete(results)
        if entry["checksum"]:
            self._compare_weights(int(entry["checksum"]), entry)
            self.checksums += 1

    def _compute_checksum(self) -> int:
        own = self.director.incumbent.weights
        self.network.weights[-len(own) :] = own
        return compute_checksum(self.network.weights)

    def _compare_weights(self, recorded: int, entry: np.void) -> None:
        if self._compute_checksum() != recorded:
            raise self._describe_difference(entry, "checksum of the weights", recorded, self._compute_checksum())

    def _describe_difference(self, entry: np.void, quantity: str, recorded: float, now: float) -> Differs:
        update = int(entry["version"])
        text = f"the replay differs at update {update}: the {quantity} was {recorded}, and is {now}. {CAUSE}"
        return Differs(text, worker=int(entry["worker"]), update=update, quantity=quantity, recorded=recorded, now=now)
