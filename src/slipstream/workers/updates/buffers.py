"""Updates the running statistics and the noise of a user's network with each gradient.

The new values travel in their places of the gradient vector, and the optimizer copies them; see `Layout.buffers`.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import torch
from torch import Tensor, nn

from slipstream.nets.own.actor_critic import CRITICS
from slipstream.nets.policy import Policy, locate_parameters
from slipstream.nets.user_modules.buffer_roles import update_normalizers, watch_inputs
from slipstream.nets.user_modules.buffers import gather_roles, keep_in_place, list_weights
from slipstream.rollout import Array
from slipstream.workers.updates.autograd import Backward


class BufferUpdates:
    """Acts on the network that learns, which may be on a device."""

    def __init__(self, backward: Backward, weights: Array, trainable: int) -> None:
        """`weights` are those of the host's network, which are frozen from the offset `trainable` on."""
        self.backward = backward
        self.network = backward.networks[0]
        self.roles = gather_roles(self.network)
        self.names = [*self.roles.statistics, *self.roles.noise]
        pieces = [piece for piece in locate_parameters(self.network)[0] if piece.name in self.names]
        self.spans = [slice(piece.offset, piece.end) for piece in pieces]
        of_actor = [name for name in self.roles.statistics if not name.startswith(CRITICS)]
        self.spans_of_actor = [slice(piece.offset, piece.end) for piece in pieces if piece.name in of_actor]
        tensors = dict(list_weights(self.network))
        self.frozen = [tensors[piece.name].detach() for piece in pieces if piece.offset >= trainable]
        self.weights = weights
        self.values: list[Array] = []

    @contextmanager
    def update_in_place(self, key: tuple[int, ...], is_last: bool) -> Iterator[None]:
        """Enclose one gradient. Noise is drawn after the last one of a batch, so that it enters no ratio."""
        calls: dict[nn.Module, tuple[Any, ...]] = {}
        frozen = [tensor.clone() for tensor in self.frozen]
        with keep_in_place(self.network, self.names):
            with ExitStack() as hooks:
                inputs = hooks.enter_context(watch_inputs(self.network, list(self.roles.updates)))
                for policy in self.backward.own_torsos:
                    hooks.enter_context(policy.register_forward_pre_hook(calls.__setitem__))
                yield
            with self.backward.set_mode((*key, 1), is_training=True), torch.no_grad():
                self._update_statistics(calls, inputs)
                for path, method in self.roles.redraws.items() if is_last else ():
                    getattr(self.network.get_submodule(path), method)()
        for tensor, values in zip(self.frozen, frozen, strict=True):
            tensor.copy_(values)

    def _update_statistics(self, calls: dict[nn.Module, tuple[Any, ...]], inputs: dict[str, list[Tensor]]) -> None:
        if self.roles.is_updated_by_calls and not self.backward.learns_in_training_mode:
            for policy, arguments in calls.items():
                assert isinstance(policy, Policy)
                _repeat_call(policy, *arguments[:3])
        observed = [obs.flatten(0, 1).float() for obs, *_ in calls.values()]
        update_normalizers(self.network, self.roles.updates, inputs, observed[:1])

    @contextmanager
    def update_for_store(self, key: tuple[int, ...], is_last: bool) -> Iterator[None]:
        """Keep the new values for `add_to_gradient`. The weights stay those of the version that was pulled."""
        before = [self.weights[span].copy() for span in self.spans]
        with self.update_in_place(key, is_last):
            yield
        self.values = [self.weights[span].copy() for span in self.spans]
        for span, values in zip(self.spans, before, strict=True):
            self.weights[span] = values

    def add_to_gradient(self, gradient: Array, holds_actor: bool) -> None:
        """Write the new values into a gradient that has been clipped. An actor that is held keeps its statistics."""
        for span, values in zip(self.spans, self.values, strict=True):
            is_held = holds_actor and span in self.spans_of_actor
            gradient[span] = self.weights[span] if is_held else values


def _repeat_call(policy: Policy, obs: Tensor, state: Tensor, starts: Tensor) -> None:
    """Make all timesteps the rows of one call. Those of a single timestep may be few, or all alike."""
    states = [state] * len(obs)
    if policy.state_size:
        policy.set_training_mode(False)
        for t in range(len(obs) - 1):
            states[t + 1] = policy(obs[t : t + 1], states[t], starts[t : t + 1])[1]
        policy.set_training_mode(True)
    if starts.numel() > 1:  # BatchNorm needs two rows
        policy(obs.flatten(0, 1)[None], torch.cat(states), starts.reshape(1, -1), carry=False)
