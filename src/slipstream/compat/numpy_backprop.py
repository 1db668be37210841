"""The hand-written forward and backward pass of an MLP policy, in NumPy.

A small network's backward pass is dominated by call overhead: about a hundred operations in autograd, twenty here.
Gradients agree with autograd's to 1e-5. Weights and gradients are views of the policy's own.
"""

from __future__ import annotations

import math
from typing import Any, NamedTuple, cast

import numpy as np

from slipstream.nets import blas
from slipstream.nets.multi_policy import Network
from slipstream.nets.policy import Policy
from slipstream.nets.torsos.mlp.module import MLP
from slipstream.rollout import Array

MAX_WEIGHTS = 300_000
"""Weights up to which this is faster than autograd."""


class Linear(NamedTuple):
    """Views of a layer's weights `[outputs, inputs]` and biases, and of their gradients."""

    w: Array
    b: Array
    dw: Array
    db: Array

    def forward(self, x: Array) -> Array:
        """`[N, outputs]`."""
        y: Array = x @ self.w.T
        y += self.b
        return y

    def backward(self, x: Array, grad: Array) -> None:
        """Fill the gradients, given what went in and the gradient with respect to what came out."""
        np.matmul(grad.T, x, out=self.dw)
        np.add.reduce(grad, 0, out=self.db)  # half the time of `np.sum`


def view_linear_layer(layer: Any) -> Linear:
    """The views of an nn.Linear of a flattened policy."""
    parameters = layer.weight, layer.bias
    return Linear(*(p.detach().numpy() for p in parameters), *(p.grad.numpy() for p in parameters))


class MlpLayers:
    """The layers of an MLP, each with its activation."""

    def __init__(self, torso: MLP) -> None:
        blas.warm_up()
        self.layers, self.relu = (
            [view_linear_layer(layer) for layer in cast(Any, torso.layers)],
            torso.activation_name == "relu",
        )
        self.relative = torso.relative
        self.seen: list[Array] = []  # what went into each layer, and the features
        self.zeros = [np.zeros_like(layer.b) for layer in self.layers]  # `maximum` is slow with a single 0

    def forward(self, x: Array) -> Array:
        """Features `[N, F]`."""
        if self.relative is not None:
            x = self.relative.transform_array(x)
        self.seen = [x]
        for layer, zeros in zip(self.layers, self.zeros, strict=True):
            x = layer.forward(x)
            x = np.maximum(x, zeros, out=x) if self.relu else np.tanh(x, out=x)
            self.seen.append(x)
        return x

    def backward(self, grad: Array) -> None:
        """Fill the gradients, given the gradient with respect to the features of the first rows."""
        n = len(grad)
        for i in range(len(self.layers) - 1, -1, -1):
            y = self.seen[i + 1][:n]
            grad *= y > 0 if self.relu else 1 - y * y
            self.layers[i].backward(self.seen[i][:n], grad)
            if i:
                grad = grad @ self.layers[i].w


class Derivative:
    """`forward`, then `backward` for the same rows or the first of them."""

    def __init__(self, policy: Policy) -> None:
        """`policy` has been flattened, so that its gradients are there."""
        self.head, self.shape, self.own = policy.head, policy.shape, policy.own
        self.torso = MlpLayers(cast(MLP, policy.torso))
        self.critic = None if policy.value_torso is None else MlpLayers(cast(MLP, policy.value_torso))
        self.pi, self.v = view_linear_layer(policy.pi), view_linear_layer(policy.v)
        self.seen = np.zeros((0, 0), np.float32)  # observations, for the critic
        self.log_std = None if policy.log_std is None else policy.log_std.detach().numpy()
        self.log_std_gradient = None if policy.log_std is None else cast(Any, policy.log_std.grad).numpy()

    def dot(self, x: Array, y: Array) -> float:
        """The inner product of two arrays of one size."""
        return float(np.vdot(x, y))

    def forward(self, obs: Array) -> tuple[Array, Array]:
        """Distribution parameters `[..., P]` and values `[...]` of observations `[..., *shape]`."""
        params = self.parameters(obs)
        value = self.v.forward(self.torso.seen[-1] if self.critic is None else self.critic.forward(self.seen))
        return params, value.reshape(params.shape[:-1])

    def parameters(self, obs: Array) -> Array:
        """The first of these alone."""
        lead = obs.shape[: obs.ndim - len(self.shape)]
        x = obs.reshape(math.prod(lead), -1)
        if x.dtype == np.uint8:
            x = x.astype(np.float32) / np.float32(255)
        self.seen = x
        params = self.pi.forward(self.torso.forward(x if self.own is None else x[:, : self.own]))
        if self.log_std is not None:
            means, params = params, np.empty((len(params), self.head.parameters), np.float32)
            params[:, : means.shape[1]], params[:, means.shape[1] :] = means, self.log_std
        return params.reshape(*lead, -1)

    def backward(self, params: Array, value: Array | None) -> None:
        """Fill the policy's gradients, given the derivatives of the loss by what `forward` returned.

        Both may be of the first rows only. `value` is None where the loss does not depend on it: the gradients of what
        only the value depends on are left as they are.
        """
        grad = params.reshape(-1, params.shape[-1])
        outputs = len(self.pi.b)
        if self.log_std_gradient is not None:
            np.add.reduce(grad[:, outputs:], 0, out=self.log_std_gradient)
            grad = grad[:, :outputs]
        n = len(grad)
        self.pi.backward(self.torso.seen[-1][:n], grad)
        grad = grad @ self.pi.w
        if value is not None:
            column = value.reshape(-1, 1)
            self.v.backward((self.critic or self.torso).seen[-1][:n], column)
            judged = column * self.v.w
            if self.critic is None:
                grad += judged
            else:
                self.critic.backward(judged)
        self.torso.backward(grad)


def make_derivative(policy: Network) -> Derivative | None:
    """The derivative of a small plain MLP without SiLU, core, quantiles or members; None for any other, or several."""
    if type(policy) is not Policy or policy.net.activation == "silu":
        return None
    plain = all(type(t) is MLP for t in (policy.torso, policy.value_torso or policy.torso))
    small = sum(p.numel() for name, p in policy.named_parameters() if not name.startswith("novelty.")) <= MAX_WEIGHTS
    several = policy.spread is not None or policy.ensemble is not None
    return Derivative(policy) if plain and small and policy.core is None and not several else None
