"""How far a policy moves each actuator, beside the user's player."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import numpy as np

from slipstream.digits import format_figure
from slipstream.verdict.episode import PlayedEpisode, list_completed

Travel = dict[str, tuple[float, float]]  # the policy's and the other player's, by the names of the actuators
MAX_SHOWN_ACTUATORS = 4


def summarize_travel(names: Sequence[str], ours: Sequence[PlayedEpisode], theirs: Sequence[PlayedEpisode]) -> Travel:
    """Average the sums of |change of the action| over each player's episodes."""
    measured = [[each.travel for each in list_completed(side) if each.travel] for side in (ours, theirs)]
    if not (names and all(measured)):
        return {}
    own, other = (np.mean(side, 0).tolist() for side in measured)
    return {name: (mine, yours) for name, mine, yours in zip(names, own, other, strict=True)}


def describe_travel(travel: Mapping[str, tuple[float, float]]) -> str:
    """Give the actuators whose travel has grown most; the text is empty without any."""
    ranked = sorted(travel, key=lambda name: -travel[name][0] / (travel[name][1] or 1e-30))
    parts = []
    for name in (name for name in travel if name in ranked[:MAX_SHOWN_ACTUATORS]):
        own, other = travel[name]
        ratio = f" ({format_figure(own / other, 0)} times)" if other else ""
        label = f"{name} " if len(travel) > 1 else ""
        parts.append(f"{label}{format_figure(own)} against {format_figure(other)}{ratio}")
    if len(travel) > MAX_SHOWN_ACTUATORS:
        parts.append("and others with smaller ratios")
    return ", ".join(parts)
