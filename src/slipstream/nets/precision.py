"""The precision of a learner's network."""

from __future__ import annotations

from typing import TYPE_CHECKING

from slipstream.config.machine import detect_native_bfloat16

if TYPE_CHECKING:
    from slipstream.nets.multi_policy import Network


def set_precision(network: Network, precision: str) -> str:
    """Make a network learn in `precision`; returns a warning, or an empty text."""
    from slipstream.nets.multi_policy import MultiPolicy

    for policy in network.each if isinstance(network, MultiPolicy) else [network]:
        policy.precision = precision
    if precision == "bfloat16" and next(network.parameters()).is_cpu and not (native := detect_native_bfloat16()):
        why = "may not be native" if native is None else "is emulated"
        return f"precision: bfloat16 {why} on this CPU, and may be slower than float32"
    return ""
