"""The framing of TensorBoard's event files (TFRecord).

TensorBoard's own class imports all of its plugins and file systems, which takes a core from a run for half a second.
"""

from __future__ import annotations

import struct
from functools import cache

POLYNOMIAL, MASK_OFFSET, ALL_BITS = 0x82F63B78, 0xA282EAD8, 0xFFFFFFFF


def frame_record(data: bytes) -> bytes:
    """Return the length of the data and the data, each followed by its checksum."""
    length = struct.pack("<Q", len(data))
    return length + _compute_checksum(length) + data + _compute_checksum(data)


def _compute_checksum(data: bytes) -> bytes:
    """Compute the CRC-32C, rotated and offset as the format demands."""
    table = _make_table()
    crc = ALL_BITS
    for byte in data:
        crc = table[(crc ^ byte) & 0xFF] ^ (crc >> 8)
    crc ^= ALL_BITS
    return struct.pack("<I", ((crc >> 15 | crc << 17) + MASK_OFFSET) & ALL_BITS)


@cache
def _make_table() -> list[int]:
    table = list(range(256))
    for _ in range(8):
        table = [(entry >> 1) ^ (POLYNOMIAL * (entry & 1)) for entry in table]
    return table
