"""The main loop of a learner."""

from __future__ import annotations

from pathlib import Path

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
    if not learner.context.run.stays_on_device:
        return HostUpdater(learner, store)
    from slipstream.workers.updates.device.updater import DeviceUpdater  # imports torch

    return DeviceUpdater(learner, store)


def learn(learner: Learner, store: Store, directory: Path) -> None:
    """Learn until the run's steps are used up or the parent says stop."""
    run = learner.context.run
    set_torch_threads(run.split.threads)
    updater = make_updater(learner, store)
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
    if isinstance(learner.source, RolloutQueue):
        store.row[Counter.ROLLOUTS_DROPPED] += learner.source.count_remaining()
    store.row[Counter.PHASE] = Phase.LEFT
