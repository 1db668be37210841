"""What any graph must pass before it stands for eager torch, be it compiled for the CPU or captured on a GPU."""

from __future__ import annotations

import traceback
from collections.abc import Mapping
from pathlib import Path
from typing import cast

import numpy as np
import torch
from torch import Tensor

from slipstream.errors import format_one_line
from slipstream.nets.graphs.python_state import PythonState
from slipstream.rollout import Array
from slipstream.varying import Untraceable, Varying

Results = Mapping[str, Array]


def require_same(state: PythonState) -> None:
    """Raise Untraceable if the calls since `state` was taken have changed a Python value."""
    if name := state.find_used_generator():
        raise Untraceable(f"it draws random numbers from {name}")
    if name := state.find_change():
        raise Untraceable(f"it changes {name}, which a graph would not do")


def find_difference(found: Results, expected: Results, tolerance: float) -> str:
    """Name the first result that differs. One that is a difference of larger numbers gets some of their tolerance."""
    if found.keys() != expected.keys():
        return "the names of its results"
    sizes = {name: _measure_finite(values) for name, values in expected.items()}
    least_size = 0.01 + 0.001 * max(sizes.values())
    for name, values in expected.items():
        is_finite = np.isfinite(values)
        if found[name].shape != values.shape or (np.isfinite(found[name]) != is_finite).any():
            return name
        if _measure_finite(found[name][is_finite] - values[is_finite]) > tolerance * (sizes[name] + least_size):
            return name
    return ""


def _measure_finite(values: Array) -> float:
    return float(np.linalg.norm(values[np.isfinite(values)].astype(float)))


def explain_obstacle(error: Exception) -> str:
    """Give the reason, and the last line of the user's code that has led to it."""
    reason = str(error)
    if isinstance(error, OSError):
        return f"the cache of graphs cannot be used ({reason}); set XDG_CACHE_HOME"
    if not isinstance(error, Untraceable):
        reason = f"it cannot be recorded ({type(error).__name__}: {format_one_line(reason)[:200]})"
    return reason + locate_error(error)


def locate_error(error: Exception) -> str:
    """Return the end of a sentence with the last line of the user's code in a traceback; empty without any."""
    libraries = tuple(str(Path(file).parents[up]) for file, up in ((torch.__file__, 0), (__file__, 2)))
    frames = [frame for frame in traceback.extract_tb(error.__traceback__) if not frame.filename.startswith(libraries)]
    own = [frame for frame in frames if frame.line and "contextlib" not in frame.filename]
    return f", in {Path(own[-1].filename).name}, line {own[-1].lineno}" if own else ""


def convert_term(term: object, device: torch.device) -> Tensor:
    """Return a term of a loss as a scalar on the device."""
    value = term.make_tensor() if isinstance(term, Varying) else term
    if isinstance(value, Tensor):
        return value.detach().reshape(()).float().to(device)
    return torch.full((), cast(float, value), dtype=torch.float32, device=device)
