"""Checkpoints, the policies that a run keeps, policy files, and the segments of parts.json."""

from __future__ import annotations

from slipstream.migrations import Json, Stored
from slipstream.migrations.format_5 import options, verdicts, weights

RND_MEANS = 2  # the last numbers among the moments of a run with RND


def lift_checkpoint(stored: Stored) -> None:
    """Lift the state and the arrays of a checkpoint, of a kept policy or of a proof."""
    state = stored.values
    config = state["config"]
    state["stored_by"] = options.name_release(config)
    state.setdefault("recent_returns", " ".join(map(repr, state.get("returns", ()))))
    if not config.get("mixed_moves"):
        state["has_pure_moves"] = True
    options.restore_keys(config, stored.related)
    _lift_program(state.get("parts", {}).get("program", {}))
    if "proof" in state:
        verdicts.rename_outcomes(state["proof"])
    weights.convert_flat_weights(stored)
    if weights.has_raw_rnd(config):
        stored.arrays["moments"] = stored.arrays["moments"][:-RND_MEANS]  # they are of errors on another scale
        state["lacks_last_moments"] = True
    options.lift_run(config, options.get_shape(stored))
    options.lift_capacity(config, options.get_parts(stored))


def lift_segment(stored: Stored) -> None:
    """Lift one segment of a recording."""
    segment = stored.values
    release = options.name_release(segment["config"])
    version = segment.get("slipstream", "")
    segment["slipstream"] = version if "commit" in version else release
    segment.setdefault("machine", {})
    segment.setdefault("given", {name: {"import": None, "defined": "a callable"} for name in segment["callables"]})
    _lift_program(segment.get("parts", {}).get("program", {}))
    options.restore_keys(segment["config"], stored.related)
    options.lift_run(segment["config"], options.get_shape(stored))
    options.lift_capacity(segment["config"], options.get_parts(stored))


def _lift_program(program: Json) -> None:
    """Only the names of the settings were stored, among two descriptions in words."""
    names = program.pop("settings", ())
    if names:
        program["values"] = {name: {"is_chosen": True} for name in names if " " not in name}
        program["is_local"] = any(name.startswith("changes to ") for name in names)


def lift_policy_file(stored: Stored) -> None:
    """Lift a policy file, whose weights have names."""
    values = stored.values
    if not values["options"].get("mixed_moves"):
        values.setdefault("usage", {})["has_pure_moves"] = True
    weights.convert_named_weights(stored)
    shape = (values.get("description") or {}).get("shape", {}).get("items", ())
    options.lift_policy_options(values["options"], str(values.get("env")), shape)
