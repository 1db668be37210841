"""Acting in NumPy, as runs of formats 1 to 3 did with an MLP that the kernels did not compute, for their replay."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, cast

import numpy as np

from slipstream.nets import blas
from slipstream.nets.activations import IN_NUMPY
from slipstream.nets.actor_critic import ActorCritic
from slipstream.nets.cores import LSTM
from slipstream.nets.policy import Policy
from slipstream.nets.torch_forward import make_torch_forward
from slipstream.nets.torsos.mlp.module import MLP
from slipstream.rollout import Array, Forward


def make_numpy_forward(policy: Policy) -> tuple[Forward, Forward]:
    """(parameters, values) of one step, computed in NumPy from views of the policy's parameters."""
    blas.warm_up()
    torso = _make_numpy_mlp(cast(MLP, policy.torso))
    value_torso = _make_numpy_mlp(cast(MLP, policy.value_torso)) if policy.value_torso is not None else None
    core = _make_numpy_lstm(policy) if policy.core is not None else None
    pi_w, pi_b = _view_as_array(policy.pi.weight).T, _view_as_array(policy.pi.bias)
    judged = isinstance(policy, ActorCritic)
    v_w, v_b = (None, None) if judged else (_view_as_array(policy.v.weight).T, _view_as_array(policy.v.bias))
    log_std = _view_as_array(policy.deviations) if policy.deviations is not None else None

    own = policy.own

    def compute_features(obs: Array, state: Array, starts: Array) -> tuple[Array, Array]:
        x = torso(obs if own is None else obs[:, :own])
        return core(x, state, starts) if core is not None else (x, state)

    def act(obs: Array, state: Array, starts: Array) -> tuple[Array, Array]:
        x, state = compute_features(obs, state, starts)
        params = x @ pi_w
        params += pi_b
        if log_std is not None:
            params = np.concatenate([params, np.broadcast_to(log_std, (len(params), len(log_std)))], -1)
        return params, state

    def compute_value(obs: Array, state: Array, starts: Array) -> tuple[Array, Array]:
        if value_torso is not None:
            x = value_torso(obs)
        else:
            x, state = compute_features(obs, state, starts)
        return (x @ v_w + v_b)[:, 0], state

    return act, make_torch_forward(policy)[1] if judged else compute_value


def _view_as_array(p: Any) -> Array:
    return cast(Array, p.detach().numpy())  # shares memory: sees every pull


def _make_numpy_mlp(mlp: MLP) -> Callable[[Array], Array]:
    layers = [(_view_as_array(layer.weight).T, _view_as_array(layer.bias)) for layer in cast(Any, mlp.layers)]
    inputs, activation = mlp.prepare_numpy_inputs, IN_NUMPY[mlp.activation_name]

    def forward(x: Array) -> Array:
        x = inputs(x)
        for w, b in layers:
            x = x @ w
            x += b
            x = activation(x)
        return x

    return forward


def _make_numpy_lstm(policy: Policy) -> Callable[[Array, Array, Array], tuple[Array, Array]]:
    core = cast(LSTM, policy.core).cell
    w_in, w_rec = _view_as_array(core.weight_ih_l0).T, _view_as_array(core.weight_hh_l0).T
    b_in, b_rec = _view_as_array(core.bias_ih_l0), _view_as_array(core.bias_hh_l0)
    n = core.hidden_size

    def forward(x: Array, state: Array, starts: Array) -> tuple[Array, Array]:
        if starts.any():
            state = np.where(starts[:, None], np.float32(0), state)
        h, c = state[:, :n], state[:, n:]
        gates = x @ w_in
        gates += b_in
        gates += h @ w_rec
        gates += b_rec
        sig = np.float32(0.5) * (np.tanh(np.float32(0.5) * gates) + np.float32(1))  # i, f, (g), o; no overflow
        c = sig[:, n : 2 * n] * c + sig[:, :n] * np.tanh(gates[:, 2 * n : 3 * n])
        h = sig[:, 3 * n :] * np.tanh(c)
        return h, np.concatenate([h, c], -1)

    return forward
