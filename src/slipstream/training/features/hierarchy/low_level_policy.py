"""A pretrained low-level policy from another run, with its normalization statistics.

The run keeps its own copy, so it can be replayed without the other run.
"""

from __future__ import annotations

from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from slipstream.config.registry import find_algorithm
from slipstream.config.run import Run
from slipstream.errors import ConfigError
from slipstream.nets.pieces import Piece
from slipstream.store import checkpoint
from slipstream.store.checkpoint import Arrays
from slipstream.store.delivery import read_stored_policy
from slipstream.training.features.hierarchy.levels import LOWER

FILE = "lower.safetensors"  # in a run's directory
FIELD = "hierarchy.lower"
MOMENTS = "moments"
SIGNATURE = "signature"  # of a network of the user's; see `check_same_network`


def read(run: Run, directory: Path | None) -> Arrays:
    """Read the low level's parameters by name, the statistics of its observations, and any signature.

    Raises:
        ConfigError: `run.hierarchy.lower` has no such level, or its options are incompatible with this run's.
    """
    file = None if directory is None else directory / FILE
    if file is not None and file.exists():
        return checkpoint.read_part(file)[1]
    source = run.hierarchy.lower
    try:
        loaded = read_stored_policy(Path(source))
        parts = checkpoint.load_newest(checkpoint.find_run_directory(Path(source))).state[
            "parts"
        ]  # which a best policy has not
    except ConfigError as e:
        raise ConfigError(f"{FIELD}: {e}") from None
    config = loaded.state["config"]
    theirs = config.get("hierarchy", {})
    if not theirs.get("every"):
        raise ConfigError(f"{FIELD}: {source} is not hierarchical; it must be a run with hierarchy.every")
    if theirs["reach"] != run.hierarchy.reach:
        raise ConfigError(
            f"hierarchy.reach: {run.hierarchy.reach} is not that of {source}, whose lower level measures offsets by "
            f"{theirs['reach']}"
        )
    if config["normalize_observations"] != run.normalize_observations:
        have = "normalized" if config["normalize_observations"] else "plain"
        raise ConfigError(f"normalize_observations: {source} ({FIELD}) was trained with {have} observations")
    if find_algorithm(config["algorithm"]).by_value != run.traits.by_value:
        raise ConfigError(
            f"{FIELD}: {source} was trained by {config['algorithm']}, and only one of that and {run.algorithm} learns "
            f"Q-values; use the algorithm {config['algorithm']}"
        )
    weights, by_name = loaded.arrays["weights"], {}
    for one in (Piece(name, tuple(shape), offset) for name, shape, offset in parts["pieces"]):
        if _is_lower(one):
            by_name[one.name] = one.view_in(weights)
    if parts.get("network"):
        by_name[SIGNATURE] = np.array(parts["network"]["signature"])
    size = parts["moment_sizes"][0] if run.normalize_observations else 0  # the high level's are before them
    return by_name | {MOMENTS: loaded.arrays["moments"][size : 2 * size]}


def copy_into_weights(level: Arrays, pieces: list[Piece], weights: NDArray[np.float32], source: str) -> None:
    """Copy a low-level policy into the flat weights.

    Raises:
        ConfigError: it is of another form.
    """
    places = [piece for piece in pieces if _is_lower(piece)]
    here = {piece.name: piece.shape for piece in places}
    there = {name: array.shape for name, array in level.items() if name not in (MOMENTS, SIGNATURE)}
    for name in here | there:
        if here.get(name) != there.get(name):
            raise ConfigError(
                f"{FIELD}: the lower level of {source} has another form: {name} is {_format_shape(there, name)}, here "
                f"{_format_shape(here, name)}; what it observes, its actions, network and the options of net "
                "must be the same"
            )
    for piece in places:
        piece.view_in(weights)[...] = level[piece.name]


def save_in_run(level: Arrays, directory: Path) -> None:
    """Save a low-level policy in a run's directory."""
    if not (directory / FILE).exists():
        checkpoint.write_part(directory / FILE, {}, level)


def load_moments(level: Arrays, sizes: tuple[int, ...]) -> NDArray[np.float64]:
    """Build a run's initial statistics, in parts of these sizes, with those of the low level."""
    made, kept = np.zeros(sum(sizes)), level[MOMENTS]
    if len(kept):
        part = made[sizes[0] : sizes[0] + sizes[1]]
        part[0] = kept[0]
        for there, here in zip(np.split(kept[1:], 2), np.split(part[1:], 2), strict=True):
            both = min(len(there), len(here))  # the rest is what only an high level observes
            here[:both] = there[:both]
    return made


def find_offset(pieces: list[Piece]) -> int:
    """Return the offset of the low level, which is the last network, in the flat weights."""
    return next(piece.offset for piece in pieces if _is_lower(piece))


def _is_lower(piece: Piece) -> bool:
    return piece.name.startswith(f"members.1_{LOWER}.")


def _format_shape(shapes: dict[str, tuple[int, ...]], name: str) -> str:
    return str(list(shapes[name])) if name in shapes else "missing"
