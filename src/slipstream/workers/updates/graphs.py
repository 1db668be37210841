"""The `Differentiator` that computes a loss and its gradient as one compiled graph, and otherwise by autograd."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from copy import deepcopy
from typing import cast

import numpy as np
import torch
from torch import Tensor

from slipstream.nets.graphs.checks import Results, convert_term
from slipstream.nets.graphs.experience import Call, StandIn, list_minibatch_arguments
from slipstream.nets.graphs.function import Compilation, Graph, GraphFunction
from slipstream.nets.graphs.recording import Recording
from slipstream.nets.graphs.source import Source
from slipstream.nets.policy import locate_parameters
from slipstream.nets.transfers import CPU
from slipstream.nets.user_modules.buffers import list_weights
from slipstream.rollout import Array
from slipstream.varying import Varying
from slipstream.workers.updates.autograd import Backward


class GraphGradient(GraphFunction):
    """Computes what `backward` does. `gradient` is the flat vector of which its policy's gradients are views."""

    title = "the loss"

    def __init__(self, backward: Backward, gradient: Array, compilation: Compilation) -> None:
        super().__init__(compilation)
        self.backward = backward
        self.gradient = gradient
        self.pieces = locate_parameters(backward.policy)[0]
        self.call = Call()
        self.rehearsals = 0

    def compute_gradient(
        self, batch: object, steps: int, auxiliary: Callable[[], dict[str, float]], key: tuple[int, ...]
    ) -> dict[str, float] | None:
        """See `Differentiator.compute_gradient`; None if there is no graph for this call."""
        self.call.experience, self.call.steps = batch, steps
        graph = self.find_graph()
        if graph is None:
            return None
        terms = self._run_graph(graph)
        with self.backward.training_mode(*key) if self.backward.run.has_exploration_networks else nullcontext():
            return terms | auxiliary()

    def _run_graph(self, graph: Graph) -> dict[str, float]:
        gradient, terms, *errors = graph.run()
        self.gradient[:] = gradient.numpy()
        for error in errors:
            self.call.experience.set_errors(error.numpy())
        return dict(zip(graph.recording.names, terms.tolist(), strict=True))

    @contextmanager
    def _use_copy(self) -> Iterator[None]:
        """A loss draws from the generator of its experience, and stores errors in it."""
        experience = self.call.experience
        self.call.experience = deepcopy(experience)
        self.rehearsals += 1
        try:
            with self.backward.training_mode(self.rehearsals):  # each has another seed, so that dropout shows
                yield
        finally:
            self.call.experience = experience
            self.gradient[:] = 0

    def rehearse(self, graph: Graph | None) -> Results:
        """See `GraphFunction.rehearse`."""
        call = self.call
        with self._use_copy():
            terms = self._run_graph(graph) if graph else self.backward.differentiate(call.experience, call.steps)
            results = {f"the gradient of {piece.name}": piece.view_in(self.gradient).copy() for piece in self.pieces}
            if not isinstance(call.experience, dict) and call.experience.error is not None:
                results["the TD errors"] = call.experience.error
        return results | {name: np.array(term, float) for name, term in terms.items()}

    def record(self, recording: Recording) -> Source:
        """See `GraphFunction.record`."""
        call = self.call
        with self._use_copy():
            if not isinstance(call.experience, dict):
                return recording.record(lambda: self._differentiate(StandIn(call, recording), recording), [])
            arguments = list_minibatch_arguments(call, recording)
            return recording.record(
                lambda *tensors: self._differentiate(dict(zip(arguments, tensors, strict=True)), recording),
                list(arguments.values()),
            )

    def _differentiate(self, experience: object, recording: Recording) -> list[Tensor]:
        """Return the flat gradient, the terms, and the TD errors if the loss has any."""
        call = self.call
        steps = cast(int, Varying(lambda: call.steps, recording))
        loss, terms = self.backward.compute_loss(0, experience, steps)
        weights = [weight for _, weight in list_weights(self.backward.policy)]
        trained = {piece.offset: each for piece, each in zip(self.pieces, weights, strict=True) if each.requires_grad}
        gradients = torch.autograd.grad(loss, list(trained.values()), allow_unused=True)
        parts, end = [], 0
        for offset, gradient in zip(trained, gradients, strict=True):
            if gradient is not None:
                parts += [torch.zeros(offset - end), gradient.flatten()]
                end = offset + gradient.numel()
        parts.append(torch.zeros(len(self.gradient) - end))
        recording.names = list(terms)
        flat = torch.cat([part for part in parts if part.numel()])
        outputs = [flat, torch.stack([convert_term(term, CPU) for term in terms.values()])]
        errors = experience.td_errors if isinstance(experience, StandIn) else None
        return outputs if errors is None else [*outputs, errors]
