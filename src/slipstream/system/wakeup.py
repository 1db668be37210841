"""Wake-ups between processes, which are faster than polling with `sleep`.

A wake-up is a hint and may be lost, so the waiter rechecks its condition. On Linux it is an empty datagram to an
abstract socket, which leaves nothing behind after a kill. On Windows it is a named event. On macOS the waiter sleeps.
"""

from __future__ import annotations

import os
import select
import socket
import struct
import sys
from contextlib import suppress
from time import perf_counter, sleep

MAX_WAIT_SECONDS = (
    5e-3  # the longest wait in seconds, for events without a wake-up (stop, pause, dead worker) and for lost ones
)
MIN_SLEEP_SECONDS, MAX_SLEEP_SECONDS = 50e-6, 2e-3  # without bells: a tenth of the time without work, within these
MIN_POLL_SECONDS, MAX_POLL_SECONDS = 200e-6, 0.05


def choose_sleep_seconds(waited: float) -> float:
    """Poll less often in a long wait, or many waiting processes would take the cores of those that they wait for."""
    return min(MAX_POLL_SECONDS, max(MIN_POLL_SECONDS, waited / 10))


class SocketBell:
    """The wake-up socket of one process or thread, which can also wake the others at the same store."""

    def __init__(self, fd: int, mine: int) -> None:
        """`fd` is any descriptor of the store: all who ring each other have opened the same file."""
        status = os.fstat(fd)
        self.name = f"\0slipstream-{status.st_dev}-{status.st_ino}-"
        self.seats: dict[int, bytes] = {}  # addresses of those that were rung
        self.socket: socket.socket | None = None
        self.idle_since = self.woken = 0.0
        if sys.platform != "linux":  # no abstract socket addresses
            return
        with suppress(OSError):  # another handle has this address
            self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
            # the kernel ends the wait: one call, where `poll` and then `recv` take half as long again
            self.socket.setsockopt(
                socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("@ll", 0, int(1e6 * MAX_WAIT_SECONDS))
            )
            self.socket.bind(self.name + str(mine))
            return
        if self.socket is not None:
            self.socket.close()
            self.socket = None

    def wait(self, longest: float | None = None) -> None:
        """Return when rung, and after a while anyway: after `longest` seconds where that is given, and to be kept."""
        if self.socket is None:
            if (now := perf_counter()) > self.woken + 4 * MIN_SLEEP_SECONDS:
                self.idle_since = now
            sleep(
                max(
                    MIN_SLEEP_SECONDS,
                    min((now - self.idle_since) / 10, longest or MAX_SLEEP_SECONDS, MAX_SLEEP_SECONDS),
                )
            )
            self.woken = perf_counter()
            return
        if longest is not None and not select.select([self.socket], [], [], longest)[0]:
            return
        with suppress(BlockingIOError):  # not rung
            self.socket.recv(1)

    def ring(self, seat: int) -> None:
        """Wake the process with this index, if there is one."""
        if self.socket is None:
            self.woken = 0.0
            return
        if seat not in self.seats:
            self.seats[seat] = f"{self.name}{seat}".encode()
        with suppress(OSError):  # no listener yet, or its socket is full
            self.socket.sendto(b"", socket.MSG_DONTWAIT, self.seats[seat])

    def close(self) -> None:
        """Close the socket and release its address."""
        if self.socket is not None:
            self.socket.close()
            self.socket = None


if sys.platform == "win32":
    from slipstream.system import windows

    class Bell:
        """The interface of `SocketBell` over the named events of Windows."""

        def __init__(self, fd: int, mine: int) -> None:
            status = os.fstat(fd)
            self.name, self.mine = f"slipstream-{status.st_dev}-{status.st_ino}-", mine
            self.events: dict[int, int] = {}

        def _get_event(self, seat: int) -> int:
            if seat not in self.events:
                self.events[seat] = windows.create_event(f"{self.name}{seat}")
            return self.events[seat]

        def wait(self, longest: float | None = None) -> None:
            """See `SocketBell.wait`. Only `sleep` keeps a time below the system's tick."""
            if longest is None or longest >= MAX_WAIT_SECONDS:
                windows.wait_for_event(self._get_event(self.mine), longest or MAX_WAIT_SECONDS)
            else:
                sleep(min(longest, 4 * MIN_SLEEP_SECONDS))

        def ring(self, seat: int) -> None:
            """Wake the process with this index."""
            windows.set_event(self._get_event(seat))

        def close(self) -> None:
            """Close the events."""
            while self.events:
                windows.close_handle(self.events.popitem()[1])
else:
    Bell = SocketBell
