"""Parameters that a network of 0.2 or 0.3 had in another shape, or that today's lacks."""

from __future__ import annotations

import math
from typing import Any

import numpy as np
from numpy.typing import NDArray

from slipstream.migrations import Json, Stored
from slipstream.migrations.format_5.options import get_parts

ALIGNMENT = 16  # each parameter begins at a multiple of this in the flat vector
CODE_BITS = 4  # that the torso `codes` read of a byte; today it reads all eight


def has_raw_rnd(config: Json) -> bool:
    """The RND of 0.2 saw observations as the policy did, and not standardized by statistics of its own."""
    return config.get("explore") == "rnd" and not config["net"].get("standardize_rnd")


def _has_short_codes(config: Json) -> bool:
    return config["net"].get("torso") == "codes" and "autograd" not in config


def _convert_parameter(config: Json, name: str, values: NDArray[Any]) -> NDArray[Any] | None:
    """Return it as today's network has it. The further bits of a code get the weight 0."""
    if has_raw_rnd(config) and name.startswith("novelty.") and name.endswith(".background"):
        return None
    is_first_convolution = name.endswith("layers.0.weight") and values.ndim == 4
    if _has_short_codes(config) and is_first_convolution and not name.startswith(("novelty.", "ensemble.")):
        by_bit = values.reshape(len(values), -1, CODE_BITS, *values.shape[2:])
        return np.concatenate([by_bit, np.zeros_like(by_bit)], 2).reshape(len(values), -1, *values.shape[2:])
    return values


def convert_named_weights(stored: Stored) -> None:
    """Convert those of a policy file."""
    for name in list(stored.values["order"]):
        converted = _convert_parameter(stored.values["options"], name, stored.arrays[f"network.{name}"])
        if converted is None:
            stored.values["order"].remove(name)
        else:
            stored.arrays[f"network.{name}"] = converted


def convert_flat_weights(stored: Stored) -> None:
    """Convert those of a checkpoint, and each state of the optimizer that has a number for each weight."""
    config = stored.values["config"]
    stored_pieces = get_parts(stored).get("pieces")
    if not stored_pieces or not (has_raw_rnd(config) or _has_short_codes(config)):
        return
    sources: list[int] = []  # for each of today's places, the stored one counted from 1, or 0 for a new one
    pieces = []
    for name, shape, begin in stored_pieces:
        places = _convert_parameter(config, name, 1 + begin + np.arange(math.prod(shape)).reshape(shape))
        if places is not None:
            pieces.append([name, list(places.shape), len(sources)])
            padding = -places.size % ALIGNMENT
            sources += places.ravel().tolist()
            sources += [0] * padding
    if "parts" in stored.values:
        stored.values["parts"]["pieces"] = pieces
    size = len(stored.arrays["weights"])
    for name, array in stored.arrays.items():
        if name != "moments" and array.size % size == 0:
            stored.arrays[name] = np.pad(array.reshape(-1, size), ((0, 0), (1, 0)))[:, sources].ravel()
