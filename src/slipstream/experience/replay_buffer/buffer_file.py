"""A large replay buffer as a file: a line of JSON with the shapes, the arrays, and a checksum.

Safetensors would copy the whole buffer in memory. This file is written from the buffer itself, and read by mapping it.
"""

from __future__ import annotations

import json
import math
import os
from collections.abc import Callable, Iterator
from pathlib import Path
from zlib import crc32

import numpy as np

from slipstream.errors import explain_read_errors
from slipstream.rollout import Array
from slipstream.system.files import remove_file, replace_path

FILE = "replay-buffer.bin"  # in a checkpoint's directory
CHUNK_BYTES = 2**26
CHECKSUM_BYTES = 4


def write_buffer_file(path: Path, arrays: dict[str, Array], is_cancelled: Callable[[], bool]) -> bool:
    """Write the result of `ReplayBuffer.save` atomically; return False if that was cancelled. Raises OSError."""
    temporary = path.with_name(f".{path.name}.tmp")
    checksum = 0
    try:
        with temporary.open("wb") as file:
            for chunk in _split_into_chunks(arrays):
                if is_cancelled():
                    return False
                file.write(chunk)
                checksum = crc32(chunk, checksum)
            file.write(checksum.to_bytes(CHECKSUM_BYTES))
            file.flush()
            os.fsync(file.fileno())
        replace_path(temporary, path)
    finally:
        remove_file(temporary)
    return True


def _split_into_chunks(arrays: dict[str, Array]) -> Iterator[memoryview]:
    shapes = {name: (array.shape, str(array.dtype)) for name, array in arrays.items()}
    yield memoryview(f"{json.dumps(shapes)}\n".encode())
    for array in arrays.values():
        for ring in np.atleast_2d(array):  # only the rows of one actor are contiguous
            data = ring.reshape(-1).view(np.uint8).data
            for start in range(0, len(data), CHUNK_BYTES):
                yield data[start : start + CHUNK_BYTES]


def map_buffer_file(path: Path) -> dict[str, Array]:
    """Return the arrays of a file without copying them; raises ConfigError if it is damaged."""
    with explain_read_errors(f"{path} is damaged; delete it to resume with an empty replay buffer"):
        data = np.asarray(np.memmap(path, np.uint8, "r"))
        if crc32(data[:-CHECKSUM_BYTES].data).to_bytes(CHECKSUM_BYTES) != data[-CHECKSUM_BYTES:].tobytes():
            raise ValueError("its checksum differs")
        with path.open("rb") as file:
            header = file.readline()
    arrays: dict[str, Array] = {}
    offset = len(header)
    for name, (shape, dtype) in json.loads(header).items():
        arrays[name] = np.frombuffer(data, dtype, math.prod(shape), offset).reshape(shape)
        offset += arrays[name].nbytes
    return arrays
