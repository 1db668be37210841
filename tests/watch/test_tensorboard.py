"""What TensorBoard shows of the events that a run writes."""

from __future__ import annotations

from pathlib import Path

import numpy as np
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator

from slipstream.watch.tensorboard import Events


def read_curves(directory: Path) -> dict[str, list[tuple[int, float]]]:
    shown = EventAccumulator(str(directory / "tensorboard")).Reload()
    return {tag: [(point.step, point.value) for point in shown.Scalars(tag)] for tag in shown.Tags()["scalars"]}


def test_a_diagnostic_has_a_chart_from_its_first_value_other_than_zero(tmp_path: Path) -> None:
    events = Events(tmp_path, None)
    for step, clipped in enumerate([0.0, 0.0, 0.0, 0.5, 0.0], 1):
        events.write_scalars({"steps": step, "clipped_share": clipped, "staleness_mean": 0.0, "return": 0.0})
    events.close()
    assert read_curves(tmp_path) == {
        "gradient/clipped_share": [(1, 0.0), (3, 0.0), (4, 0.5), (5, 0.0)],
        "episode/return_window": [(step, 0.0) for step in range(1, 6)],
    }


def test_values_that_are_not_finite_are_counted_only_where_there_are_some(tmp_path: Path) -> None:
    events = Events(tmp_path, None)
    events.write_histogram("weights/sound", 1, np.array([1.0, 2.0]))
    events.write_histogram("weights/broken", 1, np.array([1.0, np.nan, np.inf]))
    events.close()
    assert read_curves(tmp_path) == {"weights/broken_not_finite": [(1, 2.0)]}
