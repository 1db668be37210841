"""What users' copies of the algorithms of 0.10.0 import or name, beyond the names that the manual lists."""

from __future__ import annotations

from collections.abc import Callable


class OfAlgorithmCopies:
    """A copy of ppo.py asks the run whether autograd is on."""

    autograd = True


def on_in_new_runs(documented: bool = False) -> bool:
    """Give the default of a hyperparameter in copies of tqc.py and cmaes.py."""
    return True


def former_names(algorithm: str) -> Callable[[str], object]:
    """Give a copy's module a `__getattr__` that finds nothing."""

    def refuse_name(name: str) -> object:
        raise AttributeError(f"the module of {algorithm} has no attribute {name!r}")

    return refuse_name
