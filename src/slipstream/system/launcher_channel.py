"""Messages between a process and its launcher: eight bytes of length, then the message."""

from __future__ import annotations

import json
import os
import socket
import struct
from contextlib import suppress
from typing import Any

LENGTH = struct.Struct("<Q")


def frame_message(data: bytes) -> bytes:
    """A message as it is sent."""
    return LENGTH.pack(len(data)) + data


def send_message(channel: socket.socket, message: dict[str, Any]) -> None:
    """Send a message from a launcher to its client, ignoring a client that has ended."""
    try:
        channel.sendall(frame_message(json.dumps(message).encode()))
    except ConnectionError:
        os._exit(1)


def receive(channel: socket.socket) -> bytes:
    """Wait for a message; none when the other side has ended."""
    head = receive_exactly(channel, LENGTH.size)
    return receive_exactly(channel, LENGTH.unpack(head)[0]) if head else b""


def receive_exactly(channel: socket.socket, size: int) -> bytes:
    """Receive exactly `size` bytes, or none if the other side has ended."""
    data = bytearray()
    while len(data) < size:
        part = b""
        with suppress(ConnectionError):  # the parent ended with answers unread
            part = channel.recv(size - len(data))
        if not part:
            return b""
        data += part
    return bytes(data)
