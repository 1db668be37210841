"""Acting: observations to actions, one step of B rows, without gradients.

This is for networks that learn by autograd. An MLP, with or without an LSTM, still acts by the kernels, as torch's
overhead would dominate such a step; any other network acts in torch. Both read the memory that weights are pulled into.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import cast

import numpy as np

from slipstream.nets.cores import LSTM
from slipstream.nets.kernels import lstm
from slipstream.nets.kernels.definitions import find_edited_file
from slipstream.nets.kernels.layers import Layers, as_inputs, plan_of
from slipstream.nets.kernels.library import Library
from slipstream.nets.kernels.parameters import Parameters
from slipstream.nets.multi_policy import MultiPolicy
from slipstream.nets.pieces import Piece
from slipstream.nets.policy import Policy
from slipstream.nets.torch_forward import make_torch_forward
from slipstream.nets.torsos.mlp.module import MLP
from slipstream.rollout import Array, Forward

Acting = Callable[[Policy], tuple[Forward, Forward]]


def make_compiled_forward(library: Library, weights: Array, policy: Policy) -> tuple[Forward, Forward]:
    """The parameters of one step by the kernels, from the flat `weights` that an MLP policy's parameters are views of.

    Values are needed only where an episode is truncated, so torch computes them.
    """
    address, torso = weights.ctypes.data, cast(MLP, policy.torso)
    pieces = [Piece(name, tuple(p.shape), (p.data_ptr() - address) // 4) for name, p in policy.named_parameters()]
    flat = Parameters.from_module(library, pieces, weights)
    hidden, head = plan_of(flat, "torso.", torso.activation_name), plan_of(flat, "pi.")
    core = None if policy.core is None else lstm.CompiledLSTM(library, [flat.get_weight(name) for name in lstm.NAMES])
    before_core = Layers(flat, hidden) if core and hidden else None
    last = Layers(flat, head if core else hidden + head)
    log_std = None if policy.deviations is None else policy.deviations.detach().numpy()
    own, outputs = policy.own, last.outputs

    def act(obs: Array, state: Array, starts: Array) -> tuple[Array, Array]:
        x = as_inputs(obs if own is None else obs[:, :own], len(obs), torso.relative)
        if core:
            x, state = core.forward(before_core.forward(x) if before_core else x, state, starts[None])
        if log_std is None:
            return last.forward(x), state
        params = np.empty((len(x), outputs + len(log_std)), np.float32)
        last.forward(x, out=params[:, :outputs])
        params[:, outputs:] = log_std
        return params, state

    return act, make_torch_forward(policy)[1]


def make_team_forward(team: MultiPolicy, of_mlp: Acting) -> tuple[Forward, Forward]:
    """Make the functions for one step's parameters and values, which send each row through its own network."""
    each = [choose_forward(one, of_mlp) for one in team.each]

    def act(obs: Array, state: Array, starts: Array) -> tuple[Array, Array]:
        params, after = np.zeros((len(obs), team.outputs), np.float32), np.zeros_like(state)
        for one, (forward, _), mine in zip(team.each, each, team.networks(obs[None]), strict=True):
            if len(mine):
                said, kept = forward(team.select_features(one, obs[mine]), state[mine, : one.state_size], starts[mine])
                params[mine[:, None], team.locate_outputs(one, said.shape[-1])], after[mine, : one.state_size] = (
                    said,
                    kept,
                )
        return params, after

    def compute_value(obs: Array, state: Array, starts: Array) -> tuple[Array, Array]:
        values = np.zeros(len(obs), np.float32)
        for one, (_, forward), mine in zip(team.each, each, team.networks(obs[None]), strict=True):
            if len(mine):
                values[mine], _ = forward(
                    team.select_features(one, obs[mine]), state[mine, : one.state_size], starts[mine]
                )
        return values, state

    return act, compute_value


def choose_forward(policy: Policy | MultiPolicy, of_mlp: Acting = make_torch_forward) -> tuple[Forward, Forward]:
    """Choose the functions for one step's parameters and values: `of_mlp` for an unedited MLP, else torch."""
    if isinstance(policy, MultiPolicy):
        return make_team_forward(policy, of_mlp)
    return of_mlp(policy) if is_plain_mlp(policy) else make_torch_forward(policy)


def is_plain_mlp(policy: Policy) -> bool:
    """Tell whether `make_compiled_forward` covers a policy."""
    has_mlps = all(isinstance(t, MLP) for t in (policy.torso, policy.value_torso or policy.torso))
    return has_mlps and (policy.core is None or isinstance(policy.core, LSTM)) and not find_edited_file()
