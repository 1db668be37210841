"""The main loop of a learner."""

from __future__ import annotations

from pathlib import Path

from slipstream.assembly.pipeline import learns_in_place
from slipstream.config.machine import set_torch_threads
from slipstream.experience.rollout_queue import RolloutQueue
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import Word
from slipstream.store.parameters import Store
from slipstream.workers.learner import Learner
from slipstream.workers.lifecycle import pause, write_state
from slipstream.workers.updates.host import HostUpdater
from slipstream.workers.updates.interface import Updater


def make_updater(learner: Learner, store: Store) -> Updater:
    """Make the updater for the learner's device."""
    run = learner.context.run
    if not run.has_owner:
        return HostUpdater(learner, store)
    from slipstream.workers.device import eager_updater, resident_updater  # they import torch

    if learns_in_place(run, learner.env):
        return resident_updater.ResidentUpdater(learner, store)
    return eager_updater.EagerUpdater(learner, store)


def learn(learner: Learner, store: Store, directory: Path) -> None:
    """Learn until the run's steps are used up or the parent says stop."""
    set_torch_threads(learner.context.run.split.threads)
    updater = make_updater(learner, store)
    with updater.open():
        _make_updates(updater, learner, store, directory)
    if isinstance(learner.source, RolloutQueue):
        store.row[Counter.ROLLOUTS_DROPPED] += learner.source.count_remaining()
    store.row[Counter.PHASE] = Phase.LEFT


def _make_updates(updater: Updater, learner: Learner, store: Store, directory: Path) -> None:
    run = learner.context.run
    while not store.is_stopped():
        updater.pull()
        if learner.policy.snapshot.steps >= run.total_steps:
            updater.publish()
            write_state(learner, directory)
            break
        if store.control[Word.PAUSE] > store.row[Counter.PAUSED]:
            updater.publish()
            if learner.source.is_drained():
                pause(learner, store, directory)
                continue
        updater.learn_from_batch()
    updater.publish()
