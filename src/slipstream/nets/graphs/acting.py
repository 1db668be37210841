"""A policy's step of all environments as a compiled graph."""

from __future__ import annotations

from functools import partial

import torch
from torch import Tensor

from slipstream.nets.graphs.checks import Results
from slipstream.nets.graphs.function import Compilation, Graph, GraphFunction
from slipstream.nets.graphs.recording import Argument, Recording
from slipstream.nets.graphs.source import Source
from slipstream.rollout import Array, Forward


class GraphActing(GraphFunction):
    """A `Forward` that computes what `eager` does, which is the policy's; see `make_torch_forward`."""

    title = "acting"

    def __init__(self, policy: torch.nn.Module, eager: Forward, whole: bool, compilation: Compilation) -> None:
        super().__init__(compilation)
        self.policy = partial(policy, whole=True) if whole else policy
        self.eager = eager
        self.arguments: tuple[Array, ...] = ()

    def __call__(self, obs: Array, state: Array, starts: Array) -> tuple[Array, Array]:
        self.arguments = obs, state, starts
        return self._act(self.find_graph())

    def _act(self, graph: Graph | None) -> tuple[Array, Array]:
        if graph is None:
            return self.eager(*self.arguments)
        params, state = graph.run()
        return params.numpy(), state.numpy()

    def record(self, recording: Recording) -> Source:
        """See `GraphFunction.record`."""

        def act(obs: Tensor, state: Tensor, starts: Tensor) -> list[Tensor]:
            with torch.no_grad():
                (params, _), after = self.policy(obs[None], state, starts[None])
            return [params[0].contiguous(), after.clone(memory_format=torch.contiguous_format)]

        recording.assume(lambda: [(each.shape, each.dtype) for each in self.arguments])
        return recording.record(act, [Argument(partial(self._read_argument, number)) for number in range(3)])

    def _read_argument(self, number: int) -> Array:
        return self.arguments[number]

    def rehearse(self, graph: Graph | None) -> Results:
        """See `GraphFunction.rehearse`."""
        return dict(zip(("its outputs", "its state"), self._act(graph), strict=True))
