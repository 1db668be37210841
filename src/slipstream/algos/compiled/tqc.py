"""The gradient of `tqc.loss`."""

from __future__ import annotations

import numpy as np

from slipstream.algos.compiled.sac import TERMS, compute_gradient
from slipstream.algos.sac import clip_to_value_range
from slipstream.algos.tqc import Hyperparameters
from slipstream.nets.kernels.actor_critic import CompiledActorCritic
from slipstream.rollout import Array, Batch


def differentiate(
    hyper: Hyperparameters,
    net: CompiledActorCritic,
    batch: Batch,
    steps: int,
    horizon: int,
    target: CompiledActorCritic,
) -> dict[str, float]:
    """Set the gradients of the critics, the actor and the temperature; returns the terms of their losses."""

    def compute_critic_loss(q: Array, later: Array, log_prob: Array, terms: Array) -> None:
        pooled = np.sort(later.transpose(1, 0, 2).reshape(batch.samples, -1))
        kept = clip_to_value_range(hyper, pooled[:, : pooled.shape[1] - hyper.dropped * hyper.critics])
        y = batch.reward[:, None] + batch.discount[:, None] * (kept - np.float32(terms[-1]) * log_prob[:, None])
        net.library.quantile_loss(q, np.ascontiguousarray(y), batch.weight, batch.error, terms)

    values = compute_gradient(hyper, net, batch, target, critic_loss=compute_critic_loss, average=True)
    return dict(zip(TERMS, values.tolist(), strict=True))
