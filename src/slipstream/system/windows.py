"""The calls of the Windows API that the standard library lacks. Each raises OSError where it fails."""

from __future__ import annotations

import sys

assert sys.platform == "win32"

import ctypes
import msvcrt
import os
import struct
from collections.abc import Callable
from ctypes.wintypes import BOOL, DWORD, HANDLE, LPCWSTR, LPVOID

GENERIC_READ, GENERIC_WRITE, APPEND_ONLY = 0x80000000, 0x40000000, 0x100084  # append, read attributes, synchronize
SHARE_ALL, OPEN_EXISTING, OPEN_ALWAYS, ATTRIBUTE_NORMAL, ATTRIBUTE_TEMPORARY = 7, 3, 4, 0x80, 0x100
FAIL_IMMEDIATELY, EXCLUSIVE_LOCK, ERROR_LOCK_VIOLATION = 1, 2, 33
LOCKED_BYTE = 2**62  # beyond any data, because a lock also blocks reads and writes; c/system.c has the same
EVENT_MODIFY_STATE, INFINITE = 2, 0xFFFFFFFF
TERMINATE_AND_SET_QUOTA, EXTENDED_LIMITS, KILL_ON_JOB_CLOSE = 0x101, 9, 0x2000
OVERLAPPED, JOB_LIMITS = struct.Struct("<16xQ8x"), struct.Struct("<16xI124x")  # with the offset; with the flags

_kernel = ctypes.WinDLL("kernel32", use_last_error=True)


def _declare(name: str, result: type, *arguments: type, failure: int | None = 0) -> Callable[..., int]:
    function = _kernel[name]
    function.restype, function.argtypes = result, arguments

    def call(*values: object) -> int:
        if (returned := function(*values) or 0) == failure:
            raise ctypes.WinError(ctypes.get_last_error())
        return int(returned)

    return call


_create_file = _declare("CreateFileW", HANDLE, LPCWSTR, DWORD, DWORD, LPVOID, DWORD, DWORD, HANDLE, failure=2**64 - 1)
_lock = _declare("LockFileEx", BOOL, HANDLE, DWORD, DWORD, DWORD, DWORD, LPVOID)
_unlock = _declare("UnlockFileEx", BOOL, HANDLE, DWORD, DWORD, DWORD, LPVOID)
_create_event = _declare("CreateEventW", HANDLE, LPVOID, BOOL, BOOL, LPCWSTR)
_open_event = _declare("OpenEventW", HANDLE, DWORD, BOOL, LPCWSTR)
_wait = _declare("WaitForSingleObject", DWORD, HANDLE, DWORD, failure=INFINITE)
_create_job = _declare("CreateJobObjectW", HANDLE, LPVOID, LPCWSTR)
_limit_job = _declare("SetInformationJobObject", BOOL, HANDLE, ctypes.c_int, LPVOID, DWORD)
_assign_to_job = _declare("AssignProcessToJobObject", BOOL, HANDLE, HANDLE)
_open_process = _declare("OpenProcess", HANDLE, DWORD, BOOL, DWORD)
_peek_pipe = _declare("PeekNamedPipe", BOOL, HANDLE, LPVOID, DWORD, LPVOID, LPVOID, LPVOID)
set_attributes = _declare("SetFileAttributesW", BOOL, LPCWSTR, DWORD)
set_event = _declare("SetEvent", BOOL, HANDLE)
close_handle = _declare("CloseHandle", BOOL, HANDLE)


def open_shared(path: str, create: bool, append: bool) -> int:
    """Open a binary file that others may meanwhile write, rename and delete. Each append is atomic."""
    access = APPEND_ONLY if append else GENERIC_READ | GENERIC_WRITE
    disposition = OPEN_ALWAYS if create else OPEN_EXISTING
    try:
        handle = _create_file(path, access, SHARE_ALL, None, disposition, ATTRIBUTE_NORMAL, None)
    except OSError as error:
        error.filename = path
        raise
    return msvcrt.open_osfhandle(handle, os.O_NOINHERIT)


def lock_file(fd: int, shared: bool, wait: bool) -> None:
    """Lock a file until it is unlocked or closed; without `wait`, raise BlockingIOError if another handle has it."""
    flags = (0 if shared else EXCLUSIVE_LOCK) | (0 if wait else FAIL_IMMEDIATELY)
    try:
        _lock(msvcrt.get_osfhandle(fd), flags, 0, 1, 0, ctypes.create_string_buffer(OVERLAPPED.pack(LOCKED_BYTE)))
    except OSError as error:
        raise BlockingIOError(error.strerror) if error.winerror == ERROR_LOCK_VIOLATION else error from None


def unlock_file(fd: int) -> None:
    """Release a file's lock."""
    _unlock(msvcrt.get_osfhandle(fd), 0, 1, 0, ctypes.create_string_buffer(OVERLAPPED.pack(LOCKED_BYTE)))


def create_event(name: str) -> int:
    """Create or open a named event, which resets itself when it wakes a thread."""
    return _create_event(None, False, False, name)


def open_event(name: str) -> int:
    """Open a named event that exists."""
    return _open_event(EVENT_MODIFY_STATE, False, name)


def wait_for_event(event: int, seconds: float | None = None) -> bool:
    """Tell whether the event was set in time. Windows rounds the time up to its tick of about 16 ms."""
    return _wait(event, INFINITE if seconds is None else int(1000 * seconds)) == 0


def confine_to_job(pid: int) -> int:
    """Put a process and its future descendants into a job, which kills them when the returned handle is closed."""
    job, process = _create_job(None, None), _open_process(TERMINATE_AND_SET_QUOTA, False, pid)
    try:
        _limit_job(job, EXTENDED_LIMITS, JOB_LIMITS.pack(KILL_ON_JOB_CLOSE), JOB_LIMITS.size)
        _assign_to_job(job, process)
    finally:
        close_handle(process)
    return job


def is_pipe_readable(fd: int) -> bool:
    """Tell whether a read would return at once, with data or at the pipe's end."""
    available = DWORD()
    try:
        _peek_pipe(msvcrt.get_osfhandle(fd), None, 0, None, ctypes.byref(available), None)
    except OSError:
        return True
    return available.value > 0
