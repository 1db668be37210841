"""Messages between a process and its launcher: eight bytes of length, then the message."""

from __future__ import annotations

import json
import os
import socket
import struct
from contextlib import suppress
from typing import Any

LENGTH = struct.Struct("<Q")


def framed(data: bytes) -> bytes:
    """A message as it is sent."""
    return LENGTH.pack(len(data)) + data


def say(channel: socket.socket, message: dict[str, Any]) -> None:
    """In a launcher: tell the process that is served; where it has ended, no process wants to know any more."""
    try:
        channel.sendall(framed(json.dumps(message).encode()))
    except ConnectionError:
        os._exit(1)


def receive(channel: socket.socket) -> bytes:
    """Wait for a message; none when the other side has ended."""
    head = exactly(channel, LENGTH.size)
    return exactly(channel, LENGTH.unpack(head)[0]) if head else b""


def exactly(channel: socket.socket, size: int) -> bytes:
    """So many bytes, or none when the other side has ended."""
    data = bytearray()
    while len(data) < size:
        part = b""
        with suppress(ConnectionError):  # the parent ended with answers unread
            part = channel.recv(size - len(data))
        if not part:
            return b""
        data += part
    return bytes(data)
