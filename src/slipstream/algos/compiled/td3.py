"""The gradient of `td3.loss`."""

from __future__ import annotations

import numpy as np

from slipstream.algos.compiled.sac import TERMS, compute_td_loss
from slipstream.algos.td3 import Hyperparameters, saturation
from slipstream.nets.kernels.actor_critic import CompiledActorCritic
from slipstream.nets.kernels.parameters import F32
from slipstream.rollout import Batch


def differentiate(
    hyper: Hyperparameters,
    net: CompiledActorCritic,
    batch: Batch,
    steps: int,
    horizon: int,
    target: CompiledActorCritic,
) -> dict[str, float]:
    """Set the gradients of the critics, and of the actor where its update is due; returns the terms of their losses."""
    library, tanh, n, most = net.library, net.distribution.tanh, batch.samples, hyper.target_noise_clip
    obs, next_obs, noise = net.inputs(batch.obs), net.inputs(batch.next_obs), np.empty(batch.action.shape, F32)
    library.normal(batch.key, noise)
    smoothed = tanh(target.actor.forward(next_obs)) + np.minimum(np.maximum(hyper.target_noise * noise, -most), most)
    later = target.q_values(np.concatenate([next_obs, np.minimum(np.maximum(smoothed, -1), 1)], 1))
    pairs, terms = np.concatenate([obs, batch.action], 1), np.zeros(len(TERMS))
    if batch.version % hyper.policy_every:
        q = net.q_values(pairs, keep=True)
        compute_td_loss(hyper, net, batch, q, later, None, terms)
        net.learn(q, n, critics=0)
        return dict(zip(TERMS[:4], terms.tolist(), strict=False))

    outputs = net.actor.forward(obs, keep=True)
    action = tanh(outputs)
    q = net.q_values(np.concatenate([pairs, np.concatenate([obs, action], 1)]), keep=True, others=n)
    compute_td_loss(hyper, net, batch, q, later, None, terms)
    library.actor_loss(q[:1], n, False, None, 0.0, None, terms)
    metrics = dict(zip(TERMS[:5], terms.tolist(), strict=False))
    by_outputs = net.learn(q, n, critics=1) * (1 - action * action)
    if hyper.action_cost:
        by_outputs += np.float32(2 * hyper.action_cost / outputs.size) * outputs
        metrics["policy_loss"] += hyper.action_cost * library.dot(outputs, outputs) / outputs.size
    net.actor.backward(by_outputs)
    return metrics | {"saturation": saturation(outputs)}
