"""The steps of other trials, from which a trial learns as from demonstrations, or fits its model.

The trial keeps a file for each time slice, named by the step at which that began, so that it replays by itself.
"""

from __future__ import annotations

import io
from pathlib import Path

import numpy as np

from slipstream.rollout import Array
from slipstream.store.checkpoint import write_file
from slipstream.store.segments_file import find_environment_start

FOLDER = "shared"  # in a run's directory
MAX_FRACTION = 0.5  # of a batch; the trial's own steps are nearer to its policy


def _list_files(directory: Path) -> list[tuple[int, Path]]:
    return sorted((int(file.stem), file) for file in (directory / FOLDER).glob("*.npz") if file.stem.isdigit())


def write_shared_steps(directory: Path, first_step: int, own_steps: int, arrays: dict[str, Array]) -> None:
    """Give a run these steps from `first_step` on, in proportion to the `own_steps` that it will have had.

    Raises:
        OSError: the file cannot be written.
    """
    for step, file in _list_files(directory):
        if step >= first_step:  # a kill has undone that time slice
            file.unlink()
    steps = len(arrays["reward"])
    memory = io.BytesIO()
    np.savez(memory, fraction=min(MAX_FRACTION, steps / (steps + own_steps)), **arrays)  # type: ignore[arg-type]
    (directory / FOLDER).mkdir(parents=True, exist_ok=True)
    write_file(directory / FOLDER / f"{first_step:012d}.npz", memory.getvalue())


def find_shared_steps(directory: Path, step: int) -> tuple[Path, float] | None:
    """Return the file that applies at this step of a run, and its fraction of each batch."""
    files = [(first_step, file) for first_step, file in _list_files(directory) if first_step <= step]
    if not files or files[-1][0] < find_environment_start(directory, step):
        return None
    with np.load(files[-1][1]) as arrays:
        return files[-1][1], float(arrays["fraction"])
