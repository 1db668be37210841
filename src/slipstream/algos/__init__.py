"""Algorithms, one file each; the file's name is its name on the command line."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from slipstream import plugins
from slipstream.algos._tensor_loss import tensor_loss as tensor_loss

FORMER = (
    "differentiate differentiate_with draw quantile_huber standardized divided evaluated penalized possible apart "
    "wanted_entropy WHOLE"
)
LATER = ("xqc", "cmaes", "lqr")  # these never had those names


def former_names(algorithm: str) -> Callable[[str], object]:
    """A module's `__getattr__`, for users' algorithms that import names of earlier versions from it."""

    def look_up(name: str) -> object:
        if name == "derive_defaults":
            return partial(plugins.load_module("former_names", "derivations").derive_defaults, algorithm)
        if name not in FORMER.split() or algorithm in LATER:
            raise AttributeError(f"the module of {algorithm} has no attribute {name!r}")
        former = plugins.load_module("former_names", "algorithms")
        return former.GRADIENTS[algorithm] if name == "differentiate" else former.NAMES[name]

    return look_up
