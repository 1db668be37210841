"""An algorithm's `differentiate` in the place of autograd: the networks it gets, and its comparison with `loss`."""

from __future__ import annotations

import copy
from collections.abc import Callable, Sequence
from typing import Any

import torch

from slipstream.compat import critics_backprop, numpy_backprop, sparse_backprop
from slipstream.config.registry import find_algorithm
from slipstream.config.run import Run
from slipstream.nets.actor_critic import ActorCritic
from slipstream.nets.kernels import library
from slipstream.nets.multi_policy import Network

TOLERANCE = 1e-3  # of the gradient's norm


def make_derivatives(run: Run, networks: Sequence[Network], log: Callable[..., None]) -> list[Any]:
    """The backward passes in NumPy of a network and its target network; empty if they need autograd."""
    sparse = run.net.sparse and run.net.activation == "relu" and run.split.threads == 1
    layers = sparse_backprop.SparseLayers if sparse and library.get_library() else critics_backprop.DenseLayers
    each = [
        critics_backprop.make_derivative(network, i == 0, layers)
        if isinstance(network, ActorCritic)
        else (numpy_backprop.make_derivative(network) if run.split.threads == 1 else None)  # NumPy has one thread
        for i, network in enumerate(networks)
    ]
    if None in each:
        return []
    if sparse and isinstance(networks[0], ActorCritic) and isinstance(missing := library.find(), str):
        log("info", f"no sparse matrix multiplication, which only costs time: no kernels, as {missing}")
    return each


def compare_with_autograd(run: Run, networks: Sequence[Network], in_numpy: list[Any], batch: object, steps: int) -> str:
    """How `differentiate` departs from `loss` on a batch; empty if it does not. Gradients are zero before and after."""
    algorithm, gradients = (
        find_algorithm(run.algorithm),
        [p.grad for p in networks[0].parameters() if p.grad is not None],
    )
    assert algorithm.differentiate is not None

    def call(function: Callable[..., Any], network: object, *target: object) -> Any:
        return function(run.algo, network, copy.deepcopy(batch), steps, run.total_steps, *target)

    def take_gradient() -> torch.Tensor:
        flat = torch.cat([gradient.flatten() for gradient in gradients])
        for gradient in gradients:
            gradient.zero_()
        return flat

    try:
        loss, terms = call(algorithm.loss, *networks)
    except NotImplementedError:  # then `differentiate` is the definition
        return ""
    loss.backward()
    expected = take_gradient()
    lacking = sorted(terms.keys() - call(algorithm.differentiate, *in_numpy).keys())
    error, norm = float((take_gradient() - expected).norm()), float(expected.norm())
    if error > TOLERANCE * norm + 1e-6:
        return f"its gradient is {error:.2g} away from that of `loss`, whose norm is {norm:.2g}"
    return f"it lacks the term {lacking[0]} of `loss`" if lacking else ""
