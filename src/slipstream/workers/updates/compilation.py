"""Hands a worker's gradients to a compiled graph, once its time has come."""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import cache

from slipstream.algos._tensor_loss import TensorLoss
from slipstream.assembly.networks.compilation import describe_compilation, find_start_of_compiled_loss
from slipstream.assembly.policy_copy import PolicyCopy
from slipstream.assembly.worker_context import WorkerContext
from slipstream.nets.multi_policy import MultiPolicy
from slipstream.store.counters import Graphs
from slipstream.warning import warn
from slipstream.workers.updates.autograd import Backward, Shortcut


def _find_obstacle(policy: PolicyCopy, backward: Backward) -> str:
    obstacles = {
        "it takes NumPy arrays; write it with @tensor_loss as in ppo.py": not backward.takes_tensors,
        "the agents have different networks": isinstance(policy.network, MultiPolicy),
        "training updates buffers of the network, such as BatchNorm's": any(policy.flat.list_changing_buffers()),
    }
    return next((reason for reason, holds in obstacles.items() if holds), "")


def make_shortcut(context: WorkerContext, policy: PolicyCopy, backward: Backward) -> Shortcut | None:
    """Make the shortcut of a run that compiles its loss."""
    run = context.run
    first = find_start_of_compiled_loss(run)
    if first == math.inf or run.has_owner:  # a device captures graphs of its own
        return None
    if obstacle := _find_obstacle(policy, backward):
        text = f"compile: the loss runs in eager torch, as {obstacle}"
        if run.compile:
            warn("speed", text, context.log)
        else:
            context.log("info", text)
        return None

    @cache
    def make_graph() -> Shortcut:
        from slipstream.workers.updates.graphs import GraphGradient

        compilation = describe_compilation(context, policy, Graphs.LOSS)
        return GraphGradient(backward, policy.gradient, compilation).compute_gradient

    def compute_gradient(
        batch: object, steps: int, auxiliary: Callable[[], dict[str, float]], key: tuple[int, ...]
    ) -> dict[str, float] | None:
        is_inspected = not isinstance(backward.algorithm.loss, TensorLoss)  # a replay has wrapped it
        return None if steps < first or is_inspected else make_graph()(batch, steps, auxiliary, key)

    return compute_gradient
