"""A pandas DataFrame as a temporary file of columns, which worker processes read without pandas."""

from __future__ import annotations

import atexit
import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Any

import numpy as np

from slipstream.config.values import Json
from slipstream.errors import ConfigError
from slipstream.experience.logs.column_names import ExpectedColumns
from slipstream.experience.logs.row_selection import are_units
from slipstream.rollout import Array

FILE = "DataFrame"


def is_data_frame(value: object) -> bool:
    """Tell whether a value is a DataFrame, without importing pandas."""
    pandas = sys.modules.get("pandas")
    return pandas is not None and isinstance(value, pandas.DataFrame)


def store_data_frame(frame: Any) -> Path:  # pandas is optional, and has no types here
    """Write the columns and the named index levels to a file that lasts as long as this program."""
    frame = frame.dropna(how="all")
    frame = frame.reset_index([name for name in frame.index.names if name is not None and name not in frame.columns])
    if frame.columns.nlevels == 2:  # names, and units below them
        frame = frame.set_axis(frame.columns.get_level_values(0), axis=1)
    if len(frame) > 1 and _begins_with_units(frame):
        frame = frame.iloc[1:]
    arrays: Json = {"names": np.array([str(name) for name in frame.columns], str)}
    for index, (_, column) in enumerate(frame.items()):
        with suppress(ValueError, TypeError):
            arrays[f"numbers_{index}"] = column.to_numpy(np.float64, na_value=np.nan)
        # Only the environment tells which columns are labels, such as 010, or integers that a float would round.
        if column.dtype.kind not in "fbMm":
            arrays[f"texts_{index}"] = _convert_to_texts(column)
    room = tempfile.TemporaryDirectory(prefix="slipstream-")
    atexit.register(room.cleanup)
    with (file := Path(room.name) / FILE).open("wb") as stream:
        np.savez(stream, **arrays)
    return file


def _convert_to_texts(column: Any) -> Array:
    """Return the cells as texts, with "" for an empty one. Integers stay as they are, which takes less room."""
    if isinstance(column.dtype, np.dtype) and column.dtype.kind in "iu":
        return np.asarray(column)
    return np.array([str(cell) for cell in column.astype(object).where(column.notna(), "")], str)


def _begins_with_units(frame: Any) -> bool:
    """Tell whether the first row has units in the columns whose other rows are numbers."""
    cells = []
    for index in np.flatnonzero(frame.iloc[0].notna()):
        with suppress(ValueError, TypeError):
            frame.iloc[1:, index].to_numpy(np.float64, na_value=np.nan)
            cells.append(str(frame.iloc[0, index]))
    return are_units(cells)


def read_columns(file: Path, expected: ExpectedColumns) -> tuple[dict[str, Array], Array]:
    """Return the expected columns of a stored DataFrame, and the number of each row."""
    columns = {}
    with np.load(file) as stored:
        for name, index in expected.locate(stored["names"].tolist()).items():
            if name in expected.texts and f"texts_{index}" in stored:
                columns[name] = stored[f"texts_{index}"].astype(str)
            elif f"numbers_{index}" in stored:
                columns[name] = stored[f"numbers_{index}"]
            if not len(columns.get(name, ())):
                raise ConfigError(f"{name} does not hold numbers")
    return columns, np.arange(len(columns[expected.required[0]]))
