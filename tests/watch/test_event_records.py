"""Event files are framed as TensorBoard frames them."""

import io
import random

from tensorboard.summary.writer.record_writer import RecordWriter

from slipstream.watch.event_records import frame_record


def test_records_equal_those_of_tensorboard() -> None:
    rng = random.Random(0)
    for size in range(300):
        data = rng.randbytes(size)
        RecordWriter(expected := io.BytesIO()).write(data)
        assert frame_record(data) == expected.getvalue()
