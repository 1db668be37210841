"""A worker of a search keeps episodes of a test for the gaps between generations."""

import numpy as np
import pytest

from slipstream.learners.search.batches import Purpose
from slipstream.learners.search.workers.exchange import EpisodeJob
from slipstream.learners.search.workers.job_queue import JobQueue


@pytest.mark.parametrize(
    ("copies", "workers", "first", "expected"),
    [
        (48, 2, Purpose.GENERATION, [12, 4, 4, 4, 4, 0]),
        (48, 1, Purpose.GENERATION, [28, 0]),
        (1, 8, Purpose.GENERATION, [28, 0]),
        (48, 2, Purpose.EXCITATION, [28, 0]),
    ],
)
def test_every_job_becomes_due(copies: int, workers: int, first: Purpose, expected: list[int]) -> None:
    queue = JobQueue(copies, workers)
    queue.add([EpisodeJob(purpose, 0, 0, np.zeros(1)) for purpose in [first] * 8 + [Purpose.TEST] * 20])
    for count in expected:
        queue.fill_gap()
        assert len(queue.due) == count
        queue.due.clear()
