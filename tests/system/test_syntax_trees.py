"""Source is parsed by several threads at once."""

from __future__ import annotations

import gc
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from slipstream.system.syntax_trees import parse_text


def test_threads_parse_although_a_collection_switches_between_them() -> None:
    start = threading.Barrier(3)

    def parse_below(frames: int) -> int:
        if frames:
            return parse_below(frames - 1)
        start.wait()
        return len(parse_text("x = [[f(a + b)]]\n" * 500).body)

    def switch_threads(phase: str, _: object) -> None:
        if phase == "start":
            time.sleep(0.001)

    gc.callbacks.append(switch_threads)
    try:
        with ThreadPoolExecutor(3) as threads:
            assert list(threads.map(parse_below, [0, 5, 10])) == [500] * 3
    finally:
        gc.callbacks.remove(switch_threads)
