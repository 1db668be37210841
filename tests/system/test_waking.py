"""How a thread of the shards waits. `make test-windows` runs this file too, so it uses nothing of the other tests."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor

import numpy as np
import pytest

from slipstream.nets.kernels import library

PAUSE = 0.1


@pytest.mark.quiet
def test_a_thread_that_has_waited_long_sleeps_and_wakes_at_once() -> None:
    kernels = library.get_library()
    if kernels is None:
        pytest.skip("the kernels are not built")
    signals = np.zeros((2, 8), np.int64)
    ended = np.array([[-1], [0]], np.int64)
    delays, cpu_seconds = [], []

    def wait_for_update() -> float:
        begun = time.thread_time()
        # Only `repeat` releases the GIL, and the second call stops it.
        kernels.repeat([(kernels.await_update, (signals, 1)), (kernels.await_update, (ended, 1))])
        cpu_seconds.append(time.thread_time() - begun)
        return time.perf_counter()

    with ThreadPoolExecutor(1) as pool:
        for _ in range(9):
            woken = pool.submit(wait_for_update)
            time.sleep(PAUSE)
            signalled = time.perf_counter()
            kernels.signal_update(signals, 0)
            delays.append(woken.result(10) - signalled)
            kernels.signal_update(signals, 1)
    assert 0 < np.median(delays) < 0.003
    assert np.median(cpu_seconds) < PAUSE / 2
