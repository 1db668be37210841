"""The step from release 0.11: `split.double_buffer` is gone, and two options of inference have new defaults."""

from __future__ import annotations

from collections.abc import Callable

from slipstream.migrations import Json, Kind, Stored

RELEASE = "0.11.0 (commit 2de4ac94)"
DEFAULTS = {"inference": ("local", "auto"), "inference_wait": (0.001, 0.0)}  # up to 0.11, and today


def lift_options(options: Json) -> bool:
    """Lift nested options or dotted ones, and tell whether they had double buffering.

    Such an actor collected two rollouts at a time, each from half of its copies. It now collects one, so half the
    copies keep the size of a batch, and a longer queue keeps the number of rollouts in flight.
    """
    is_nested = isinstance(options.get("split"), dict)
    split, prefix = (options["split"], "") if is_nested else (options, "split.")
    for name, (old, new) in DEFAULTS.items():
        if split.get(prefix + name) == old:
            split[prefix + name] = new
    if not split.pop(prefix + "double_buffer", False):
        return False
    if "copies" in options:
        options["copies"] //= 2
    split[prefix + "queue"] = split.get(prefix + "queue", 1) + 1
    return True


def lift_config(stored: Stored) -> None:
    """Lift the config.yaml of a run, or options for a new one."""
    lift_options(stored.values)


def lift_checkpoint(stored: Stored) -> None:
    """Lift the state of a checkpoint, of a kept policy or of a proof."""
    stored.values.setdefault("stored_by", RELEASE)
    lift_options(stored.values["config"])


def lift_segment(stored: Stored) -> None:
    """Lift one segment of a recording."""
    if lift_options(stored.values["config"]):
        stored.values["removed_option"] = "split.double_buffer"


def lift_ledger(stored: Stored) -> None:
    """Lift the request in budget.json."""
    request = stored.values["request"]
    for options in (request["config"] or {}, request["arguments"], request["file"]):
        lift_options(options)


STEPS: dict[Kind, Callable[[Stored], None]] = {
    "config": lift_config,
    "options": lift_config,
    "checkpoint": lift_checkpoint,
    "segment": lift_segment,
    "ledger": lift_ledger,
}
