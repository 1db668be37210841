"""The functions with which a collector acts, for any torch module with the `forward` of a policy."""

from __future__ import annotations

import torch

from slipstream.rollout import Array, Forward


def make_torch_forward(policy: torch.nn.Module, whole: bool = False) -> tuple[Forward, Forward]:
    """Make the functions for one step's parameters and values, which run the training network in inference mode.

    `whole`: see `Policy.forward`.
    """
    more = {"whole": True} if whole else {}

    def run(obs: Array, state: Array, starts: Array) -> tuple[Array, Array, Array]:
        with torch.inference_mode():
            (params, value), after = policy(
                torch.from_numpy(obs)[None], torch.from_numpy(state), torch.from_numpy(starts)[None], **more
            )
        return params[0].numpy(), value[0].numpy(), after.numpy()

    def act(obs: Array, state: Array, starts: Array) -> tuple[Array, Array]:
        params, _, after = run(obs, state, starts)
        return params, after

    def compute_value(obs: Array, state: Array, starts: Array) -> tuple[Array, Array]:
        _, v, after = run(obs, state, starts)
        return v, after

    return act, compute_value
