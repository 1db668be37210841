"""The gradients of the built-in algorithms in compiled kernels. Each algorithm's `loss` defines them."""

from __future__ import annotations

import importlib
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from slipstream.config.contracts import Algorithm
from slipstream.config.registry import list_built_in_names


def has_kernels(algorithm: Algorithm) -> bool:
    """Tell whether an algorithm is a built-in one whose loss has a compiled twin. A copy may have another loss."""
    return algorithm.name in list_built_in_names("algorithm") and hasattr(algorithm.loss, "compiled_twin")


def get_compiled_algorithm(algorithm: Algorithm) -> Algorithm:
    """Return a built-in algorithm whose `prepare`, `minibatch` and `differentiate` take a compiled network."""
    if algorithm.prepare is not None:
        algorithm = replace(
            algorithm, prepare=_import_twin(algorithm.prepare), minibatch=_import_twin(algorithm.minibatch)
        )
    return replace(algorithm, differentiate=_import_twin(algorithm.loss))


def _import_twin(function: object) -> Callable[..., Any]:
    file, _, name = vars(function)["compiled_twin"].partition(":")
    module = importlib.import_module("slipstream." + file.removesuffix(".py").replace("/", "."))
    twin: Callable[..., Any] = vars(module)[name]
    return twin
