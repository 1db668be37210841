"""`nets.policy.Policy` in kernels: an MLP or a plain CNN, an optional LSTM, and the policy and value heads."""

from __future__ import annotations

import math
from copy import copy

import numpy as np

from slipstream.config.run import Net
from slipstream.nets.distributions import Head
from slipstream.nets.kernels import convolutions, lstm
from slipstream.nets.kernels.distributions import Distribution
from slipstream.nets.kernels.layers import Layers, as_inputs, plan_of
from slipstream.nets.kernels.library import Library
from slipstream.nets.kernels.parameters import F32, Parameters, Shapes, list_linear_shapes, list_mlp_shapes
from slipstream.nets.relative_goals import RelativeGoals
from slipstream.rollout import Array


def list_parameter_shapes(shape: tuple[int, ...], head: Head, net: Net, own: int | None) -> Shapes:
    """The parameters of a policy whose `net.torso` and `net.critic` are not `auto`."""
    named: Shapes = [("log_std", (head.deviations,))] if head.deviations else []
    widths = [math.prod(shape), *net.critic_widths]
    if net.torso == "mlp":
        features = (actor := [own or widths[0], *net.hidden])[-1]
        named += list_mlp_shapes("torso", actor)
    else:
        named += convolutions.list_parameter_shapes(shape, net.torso, bool(net.background))
        features = named[-1][1][0]
    if net.critic != "shared":
        named += list_mlp_shapes("value_torso", widths)
    if net.core == "lstm":
        named += lstm.list_parameter_shapes(features, net.core_size)
        features = net.core_size
    return (
        named
        + list_linear_shapes("pi", features, head.outputs)
        + list_linear_shapes("v", features if net.critic == "shared" else widths[-1], 1)
    )


class CompiledPolicy:
    """Acts, and computes gradients: `forward`, then `backward` for the same rows or the first of them."""

    resting: tuple[tuple[int, int], ...] = ()
    beginnings = (0,)  # of each network in the flat vector

    def __init__(
        self,
        library: Library,
        shape: tuple[int, ...],
        head: Head,
        net: Net,
        *,
        own: int = 0,
        relative: RelativeGoals | None = None,
    ) -> None:
        """`own`: with a centralized critic, the number of features that the actor sees."""
        self.library = library = copy(library)  # its own, for `Library.record_calls`
        self.shape, self.head, self.relative = shape, head, relative
        self.own, self.shared = own if net.critic == "central" else None, net.critic == "shared"
        self.flat = flat = Parameters(library, list_parameter_shapes(shape, head, net, self.own))
        self.initial_log_std, self.distribution = net.log_std, Distribution(library, head)
        self.log_std = flat.get_weight("log_std")[None] if head.deviations else None
        self.by_log_std = flat.get_gradient("log_std") if head.deviations else None
        self.outputs, self.width = head.outputs, head.parameters
        images = net.torso != "mlp"
        self.convolutions = convolutions.Convolutions(flat, shape, net.torso, net.centre) if images else None
        self.lstm = None
        if net.core == "lstm":
            self.lstm = lstm.LSTM(library, [*map(flat.get_weight, lstm.NAMES)], [*map(flat.get_gradient, lstm.NAMES)])
        self.state_size = 2 * net.core_size if self.lstm else 0
        hidden = plan_of(flat, "torso.fc", "relu") if images else plan_of(flat, "torso.", net.activation)
        joined = not self.shared and self.lstm is None  # only the policy head reads the torso, so they are one chain
        self.torso = Layers(flat, hidden) if hidden and not joined else None
        self.pi = Layers(flat, (hidden if joined else []) + plan_of(flat, "pi."))
        # whether kernels alone compute its gradient from observations of float32
        self.recordable = not images and self.lstm is None and relative is None
        self.direct = self.recordable and self.torso is None and self.own is None  # `pi` takes observations as they are
        self.v = Layers(flat, plan_of(flat, "value_torso.", net.activation) + plan_of(flat, "v."))

    def networks(self, obs: object) -> list[slice]:
        """Group the columns of `obs [T, B, ...]` by network; this policy has only one."""
        return [slice(None)]

    def dot(self, x: Array, y: Array) -> float:
        """The inner product of two arrays of one size."""
        return self.library.dot(np.ascontiguousarray(x, F32), np.ascontiguousarray(y, F32))

    def _compute_features(
        self, obs: Array, rows: int, state: Array | None, starts: Array | None, keep: bool
    ) -> tuple[Array, Array | None]:
        """The input `[rows, F]` of the policy head's chain, and the state after the last step."""
        if self.convolutions is not None:
            x = self.convolutions.forward(obs.reshape(rows, *self.shape), keep)
        else:
            x = as_inputs(obs, rows, self.relative)
            x = x if self.own is None else x[:, : self.own]
        if self.torso is not None:
            x = self.torso.forward(x, keep)
        if self.lstm is not None:
            assert state is not None
            assert starts is not None
            x, state = self.lstm.forward(x, state, starts.reshape(-1, len(state)), keep)
        return x, state

    def _compute_parameters(self, x: Array, keep: bool) -> Array:
        if self.log_std is None:
            return self.pi.forward(x, keep)
        params = np.empty((len(x), self.width), F32)
        self.pi.forward(x, keep, params[:, : self.outputs])
        self.library.assign(self.log_std, False, params[:, self.outputs :])
        return params

    def act(self, obs: Array, state: Array, starts: Array) -> tuple[Array, Array]:
        """Distribution parameters `[B, P]` of one step, and the next state."""
        if self.direct and obs.ndim == 2 and obs.dtype is F32:
            return self._compute_parameters(obs, False), state
        x, after = self._compute_features(obs, len(obs), state, starts, False)
        return self._compute_parameters(x, False), state if after is None else after

    def value(self, obs: Array, state: Array, starts: Array) -> tuple[Array, Array]:
        """Values `[B]` of one step, and the next state where the value depends on it."""
        if not self.shared:
            return self.v.forward(as_inputs(obs, len(obs), self.relative))[:, 0], state
        x, after = self._compute_features(obs, len(obs), state, starts, False)
        return self.v.forward(x)[:, 0], state if after is None else after

    def evaluate(
        self, obs: Array, rows: int, state: Array | None = None, starts: Array | None = None, keep: bool = True
    ) -> tuple[Array, Array]:
        """Distribution parameters `[rows, P]` and values `[rows]`; a recurrent policy's rows are `[T, B]`."""
        x, _ = self._compute_features(obs, rows, state, starts, keep)
        value = self.v.forward(x if self.shared else as_inputs(obs, rows, self.relative), keep)
        return self._compute_parameters(x, keep), value.reshape(rows)

    def forward(self, obs: Array) -> tuple[Array, Array]:
        """As `numpy_backprop.Derivative.forward`."""
        lead = obs.shape[: obs.ndim - len(self.shape)]
        params, value = self.evaluate(obs, math.prod(lead))
        return params.reshape(*lead, -1), value.reshape(lead)

    def parameters(self, obs: Array) -> Array:
        """The distribution parameters `[N, P]` alone."""
        return self._compute_parameters(self._compute_features(obs, len(obs), None, None, True)[0], True)

    def backward(self, params: Array, value: Array | None) -> None:
        """Set the gradients, given those of the first rows' parameters and values; `value` None: it is not used."""
        by_params = params if params.ndim == 2 else params.reshape(-1, params.shape[-1])
        if self.by_log_std is not None:
            self.library.sum_rows(by_params[:, self.outputs :], self.by_log_std)
            by_params = by_params[:, : self.outputs]
        by_value = None if value is None else value.reshape(-1, 1)
        bare = self.torso is None and self.lstm is None  # the heads' chains begin at the observations
        if by_value is not None and (bare or not self.shared):
            self.v.backward(by_value)
        if bare:
            self.pi.backward(by_params)
            return
        grad = self.pi.backpropagate_to_inputs(by_params)
        if by_value is not None and self.shared:
            self.library.assign(self.v.backpropagate_to_inputs(by_value), True, grad)
        if self.lstm is not None:
            grad = self.lstm.backward(grad)
        if self.torso is not None and self.convolutions is not None:
            self.convolutions.backward(self.torso.backpropagate_to_inputs(grad))
        elif self.torso is not None:
            self.torso.backward(grad)
