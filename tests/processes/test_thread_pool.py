"""Workers as threads."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

POLL_BESIDE_FINALIZERS = """
import gc, pathlib, threading, time
from slipstream.processes.process_pool import ThreadPool

class Cycle:
    def __init__(self):
        self.own = self
    def __del__(self):
        time.sleep(1e-5)

def descend(depth, a={}, b={}, c={}, d={}):
    return descend(depth - 1) if depth else time.sleep(0)

def descend_lightly(depth):
    return descend_lightly(depth - 1) if depth else time.sleep(0)

def work():
    while True:
        descend(20)
        descend_lightly(30)

pool = ThreadPool(pathlib.Path())
threading.Thread(target=work, daemon=True).start()
gc.freeze()
gc.set_threshold(20)
for _ in range(2_000):
    Cycle()
    assert not pool.is_in_debugger(0)
    time.sleep(0)
assert gc.isenabled()
"""


def test_the_search_for_a_debugger_reads_no_frame_that_has_returned(tmp_path: Path) -> None:
    done = subprocess.run([sys.executable, "-c", POLL_BESIDE_FINALIZERS], cwd=tmp_path, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
