"""The Python calls and the wake-ups of a step are counted, so these tests measure no time."""

from __future__ import annotations

import sys
from contextlib import closing
from pathlib import Path

import pytest

import slipstream as ss
from benchmarks.system.lockstep import Lockstep
from slipstream.nets.kernels import library
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import Header

pytestmark = pytest.mark.skipif(not library.get_library(), reason="needs the kernels")
PACKAGE = str(Path(ss.__file__).parent)


def test_a_step_of_eight_environments_makes_few_python_calls():
    options = {"algorithm": "ppo", "split.schedule": "rounds", "copies": 8, "algo.rollout_steps": 100, "stagger": 0}
    calls = []
    with closing(Lockstep("Pendulum-v1", options)) as run:
        sys.setprofile(lambda frame, event, _: event == "call" and calls.append(frame.f_code.co_filename))
        try:
            run.collect()
        finally:
            sys.setprofile(None)
    assert sum(file.startswith(PACKAGE) for file in calls) / 800 < 2


@pytest.mark.heavy
def test_an_actor_and_a_learner_on_one_core_seldom_hand_over(monkeypatch):
    """As under the scheduler, the learner runs as soon as it is woken, and until it has made all allowed updates."""
    options = {"algorithm": "sac", "replay.start": 100, "replay.updates_per_step": 1.0, "replay.learners": 1}
    with closing(Lockstep("Pendulum-v1", options | {"total_steps": 6_000})) as run:
        slot, turns = run.store.current, []

        def learn(seat):
            turns.append(updates := max(0, int(run.sink.limiter.count_allowed_updates())))
            slot.header[Header.VERSION] += updates
            slot.header[Header.STEPS] = slot.applied[0] = run.sink.memory.steps[0]

        run.store.row[Counter.PHASE] = Phase.WAIT
        monkeypatch.setattr(run.stores[0].bell, "ring", learn)
        while slot.steps < 6_000:
            assert not run.sink.full()
            run.collect()
        assert len(turns) < 6_000 / 50
        assert max(turns[:20] + turns[-1:]) <= 8  # a young policy is renewed after each rollout, and no update is left
