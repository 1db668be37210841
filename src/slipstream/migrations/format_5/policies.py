"""Checkpoints, the policies that a run keeps, policy files, and the segments of parts.json."""

from __future__ import annotations

from itertools import pairwise

import numpy as np

from slipstream.migrations import Json, Stored
from slipstream.migrations.format_5 import options, verdicts

RND_MEANS = 2  # the last numbers among the moments of a run with RND


def lift_checkpoint(stored: Stored) -> None:
    """Lift the state and the arrays of a checkpoint, of a kept policy or of a proof."""
    state = stored.values
    config = state["config"]
    state["stored_by"] = options.name_release(config)
    state.setdefault("recent_returns", " ".join(map(repr, state.get("returns", ()))))
    if not config.get("mixed_moves"):
        state["has_pure_moves"] = True
    if "env_kwargs" in stored.related:
        options.restore_keys(config, stored.related["env_kwargs"])
    if "proof" in state:
        verdicts.rename_outcomes(state["proof"])
    if _has_raw_rnd(config):
        _drop_rnd_backgrounds(stored)
        stored.arrays["moments"] = stored.arrays["moments"][:-RND_MEANS]  # they are of errors on another scale
        state["lacks_last_moments"] = True
    options.lift_run(config, _get_shape(state))


def lift_segment(stored: Stored) -> None:
    """Lift one segment of a recording."""
    segment = stored.values
    release = options.name_release(segment["config"])
    version = segment.get("slipstream", "")
    segment["slipstream"] = version if "commit" in version else release
    segment.setdefault("machine", {})
    segment.setdefault("given", {name: {"import": None, "defined": "a callable"} for name in segment["callables"]})
    options.lift_run(segment["config"], _get_shape(segment))


def lift_policy_file(stored: Stored) -> None:
    """Lift a policy file, whose weights have names."""
    values = stored.values
    if not values["options"].get("mixed_moves"):
        values.setdefault("usage", {})["has_pure_moves"] = True
    if _has_raw_rnd(values["options"]):
        values["order"] = [name for name in values["order"] if not _is_rnd_background(name)]
    shape = (values.get("description") or {}).get("shape", {}).get("items", ())
    options.lift_policy_options(values["options"], str(values.get("env")), shape)


def _get_shape(values: Json) -> list[int]:
    return list(values.get("parts", {}).get("observations", {}).get("shape", ()))


def _has_raw_rnd(config: Json) -> bool:
    """The RND of 0.2 saw observations as the policy did, and not standardized by statistics of its own."""
    return config.get("explore") == "rnd" and not config["net"].get("standardize_rnd")


def _is_rnd_background(name: str) -> bool:
    return name.startswith("novelty.") and name.endswith(".background")


def _drop_rnd_backgrounds(stored: Stored) -> None:
    """Cut them out of the weights, and out of each state of the optimizer that has a number for each weight."""
    size = len(stored.arrays["weights"])
    pieces = stored.values["parts"]["pieces"]
    is_kept = np.ones(size, bool)
    for (name, _, begin), (_, _, end) in pairwise([*pieces, ("", [], size)]):
        is_kept[begin:end] = not _is_rnd_background(name)
    for name, array in stored.arrays.items():
        if name != "moments" and array.size % size == 0:
            stored.arrays[name] = array.reshape(-1, size)[:, is_kept].ravel()
    kept = [piece for piece in pieces if not _is_rnd_background(piece[0])]
    stored.values["parts"]["pieces"] = [[name, shape, int(is_kept[:begin].sum())] for name, shape, begin in kept]
