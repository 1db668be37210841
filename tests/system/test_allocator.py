"""Memory that a worker frees stays its own."""

from __future__ import annotations

import os
import platform
import subprocess
import sys

import pytest

UPDATES = """
import resource
from slipstream.system.allocator import keep_freed_memory

def update():
    tensors = [bytearray(b"x") * 2**20 for _ in range(16)]
    return resource.getrusage(resource.RUSAGE_SELF).ru_minflt

keep_freed_memory()
faults = [update() for _ in range(22)]
print(faults[-1] - faults[1])
"""


def page_faults(**variables: str) -> int:
    plain = {k: v for k, v in os.environ.items() if not k.startswith(("MALLOC_", "GLIBC_"))}
    return int(subprocess.check_output([sys.executable, "-c", UPDATES], env=plain | variables))


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="other libraries are left as they are")
def test_pages_are_not_fetched_again_unless_the_user_wants_that() -> None:
    assert page_faults() < 100
    assert page_faults(MALLOC_TRIM_THRESHOLD_="0") > 1000
    assert page_faults(GLIBC_TUNABLES="glibc.malloc.trim_threshold=0") > 1000
