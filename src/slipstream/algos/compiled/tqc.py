"""The gradient of `tqc.loss`."""

from __future__ import annotations

import numpy as np

from slipstream.algos.compiled.sac import critic_terms, differentiate_with
from slipstream.algos.sac import possible
from slipstream.algos.tqc import Hyperparameters
from slipstream.nets.kernels.actor_critic import CompiledActorCritic
from slipstream.rollout import Array, Batch


def differentiate(
    hyper: Hyperparameters, net: CompiledActorCritic, batch: Batch, steps: int, horizon: int,
    target: CompiledActorCritic,
) -> dict[str, float]:  # fmt: skip
    """Set the gradients of the critics, the actor and the temperature; returns the terms of their losses."""

    def critic_loss(q: Array, later: Array, log_prob: Array, alpha: float) -> dict[str, float]:
        pooled = np.sort(later.transpose(1, 0, 2).reshape(batch.samples, -1))
        kept = possible(hyper, pooled[:, : pooled.shape[1] - hyper.dropped * hyper.critics])
        y = batch.reward[:, None] + batch.discount[:, None] * (kept - np.float32(alpha) * log_prob[:, None])
        terms = np.empty(2)
        loss = net.library.quantile_loss(q, np.ascontiguousarray(y), batch.weight, batch.error, terms)
        return critic_terms(loss, terms)

    return differentiate_with(hyper, net, batch, target, critic_loss, average=bool(hyper.mean_of_critics))
