"""Tuning of glibc's allocator, so that a worker keeps the freed memory that its next update needs."""

from __future__ import annotations

import ctypes
import os
import platform
import sys

M_TRIM_THRESHOLD, M_MMAP_THRESHOLD = -1, -3  # of malloc.h
MMAP_THRESHOLD_BYTES = 32 * 2**20  # bytes of a block that is kept: the most that glibc takes
TRIM_THRESHOLD_BYTES = 512 * 2**20  # free bytes beyond which they are given back


def keep_freed_memory() -> None:
    """Do so in this process, where the library is glibc and the user has not tuned it.

    Left alone it gives a batch's tensors back to the kernel after each update, and gets them again page by page.
    """
    if sys.platform != "linux":
        return
    tuned = {"MALLOC_TRIM_THRESHOLD_", "MALLOC_MMAP_THRESHOLD_"} & os.environ.keys()
    if tuned or "glibc.malloc" in os.environ.get("GLIBC_TUNABLES", "") or platform.libc_ver()[0] != "glibc":
        return
    mallopt = ctypes.CDLL(None).mallopt
    if mallopt(M_MMAP_THRESHOLD, MMAP_THRESHOLD_BYTES):
        mallopt(M_TRIM_THRESHOLD, TRIM_THRESHOLD_BYTES)


def return_freed_memory() -> None:
    """Give the heap's free pages back to the system, where the library is glibc."""
    if sys.platform == "linux" and hasattr(library := ctypes.CDLL(None), "malloc_trim"):
        library.malloc_trim(0)
