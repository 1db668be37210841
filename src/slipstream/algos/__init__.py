"""Algorithms, one file each; the file's name is its name on the command line."""

from __future__ import annotations

from collections.abc import Callable

from slipstream import plugins
from slipstream.algos._tensor_loss import tensor_loss as tensor_loss

FORMER = (
    "differentiate differentiate_with draw quantile_huber standardized divided evaluated penalized possible apart "
    "wanted_entropy WHOLE"
)


def former_names(algorithm: str) -> Callable[[str], object]:
    """A module's `__getattr__`, for users' algorithms that import names of versions 0.1 to 0.3 from it."""

    def look_up(name: str) -> object:
        if name not in FORMER.split():
            raise AttributeError(f"the module of {algorithm} has no attribute {name!r}")
        former = plugins.load_module("former_algorithms")
        return former.GRADIENTS[algorithm] if name == "differentiate" else former.NAMES[name]

    return look_up
