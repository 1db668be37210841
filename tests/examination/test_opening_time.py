"""The time that an environment takes to open does not depend on the other programs of the machine."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from plants import Match

from slipstream.config.facts import SLOW_OPENING_SECONDS
from slipstream.examination import planning

RIVALS = 7
pytestmark = [
    pytest.mark.heavy,
    pytest.mark.skipif(not Path("/proc/thread-self/schedstat").exists(), reason="only Linux reports waits for a core"),
]


class Computes(Match):
    """Opens in a third of the time that counts as slow."""

    def __init__(self) -> None:
        super().__init__()
        end = time.thread_time() + SLOW_OPENING_SECONDS / 3
        while time.thread_time() < end:
            pass


class Connects(Match):
    """Waits while it opens."""

    def __init__(self) -> None:
        super().__init__()
        time.sleep(2 * SLOW_OPENING_SECONDS)


class Fragile(Connects):
    """Raises in every third step, and is then opened again."""

    steps = 0

    def step(self, action: object) -> object:
        self.steps += 1
        if self.steps == 3:
            raise RuntimeError("the solver has failed")
        return super().step(action)


def test_reopening_after_an_error_is_no_part_of_a_step() -> None:
    request, objects = planning.make_request(Fragile, None, {"total_steps": 20_000, "limits.max_env_failures": 1_000})
    facts = planning.make_plan(request, objects).facts
    assert "step_seconds" not in facts.unmeasured
    assert not facts.waits
    assert facts.step_seconds < SLOW_OPENING_SECONDS / 10


@pytest.fixture
def crowded_core() -> Iterator[None]:
    """Confine this thread, and what it starts, to one core that busy processes share."""
    allowed = os.sched_getaffinity(0)
    with ExitStack() as cleanup:
        cleanup.callback(os.sched_setaffinity, 0, allowed)
        os.sched_setaffinity(0, [min(allowed)])
        for _ in range(RIVALS):
            rival = cleanup.enter_context(subprocess.Popen([sys.executable, "-S", "-c", "while True: pass"]))
            cleanup.callback(rival.kill)
        yield


@pytest.mark.usefixtures("crowded_core")
@pytest.mark.parametrize(("env", "is_slow"), [(Computes, False), (Connects, True)])
@pytest.mark.quiet
def test_a_wait_for_a_core_is_no_part_of_the_opening(env: type, is_slow: bool) -> None:
    request, objects = planning.make_request(env, None, {"total_steps": 500, "backend": "thread"})
    facts = planning.make_plan(request, objects).facts
    assert facts is not None
    assert (facts.open_seconds > SLOW_OPENING_SECONDS) == is_slow
    assert (facts.copy_seconds > SLOW_OPENING_SECONDS) == is_slow
