"""Learning rate and entropy bonus as functions of global environment steps.

They never count a worker's own steps and keep no state, so a resumed run continues exactly
where it was.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Literal

from slipstream.twins import compiled_twin

Shape = tuple[float, ...] | Literal["constant", "linear", "cosine"]
"""A tuple holds factors at evenly spaced steps from 0 to the horizon, between which the value is interpolated."""
POINTS = 100  # intervals at which a function is sampled


@compiled_twin("workers/updates/bursts.py")
def scheduled(initial: float, shape: Shape, steps: int, horizon: int) -> float:
    """Value at `steps` global environment steps.

    Args:
        initial: value at step 0.
        shape: `constant`, `linear` or `cosine` decay to 0 at `horizon`, or factors.
        steps: environment steps taken by all workers together.
        horizon: steps at which a decaying schedule reaches 0; it stays there.
    """
    if shape == "constant":
        return initial
    if hasattr(steps, "recorder"):  # a `Varying`, in a loss that is being recorded
        return steps.apply(lambda now: scheduled(initial, shape, now, horizon))  # type: ignore[attr-defined, no-any-return]
    left = max(0.0, 1.0 - steps / max(1, horizon))
    if isinstance(shape, tuple):
        at = (1.0 - left) * (len(shape) - 1)
        before, after = shape[int(at)], shape[min(int(at) + 1, len(shape) - 1)]
        return initial * (before + (after - before) * (at - int(at)))
    if shape == "linear":
        return initial * left
    return initial * 0.5 * (1.0 + math.cos(math.pi * (1.0 - left)))


def sample_schedule(function: Callable[[float], float], points: int = POINTS) -> tuple[float, Shape]:
    """The value and shape of a function of the remaining fraction of training, which falls from 1 to 0.

    A run stores the samples, so it can be resumed and replayed without the function.
    """
    values = [float(function(1 - i / points)) for i in range(points + 1)]
    most = max(values)
    if most == min(values):
        return most, "constant"
    if all(math.isclose(v, most * (1 - i / points), abs_tol=1e-9 * most) for i, v in enumerate(values)):
        return most, "linear"
    return most, tuple(v / (most or 1) for v in values)


def learning_rate(hyper: object, steps: int, horizon: int) -> float:
    """Learning rate of an update made at `steps` global environment steps, by the hyperparameters `learning_rate` and,
    where an algorithm has them, `learning_rate_schedule` and `schedule_steps`."""
    options = vars(hyper)
    shape, end = options.get("learning_rate_schedule", "constant"), options.get("schedule_steps", 0)
    return scheduled(options["learning_rate"], shape, steps, end or horizon)
