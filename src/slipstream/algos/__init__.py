"""Algorithms, one file each; the file's name is its name on the command line."""

from collections.abc import Callable

from slipstream.algos._tensor_loss import tensor_loss as tensor_loss
from slipstream.algos._tensor_loss import tensor_prepare as tensor_prepare


def former_names(algorithm: str) -> Callable[[str], object]:
    """Give users' copies of an algorithm's file the `__getattr__` that they ask for. It finds nothing."""

    def refuse_name(name: str) -> object:
        raise AttributeError(f"the module of {algorithm} has no attribute {name!r}")

    return refuse_name
