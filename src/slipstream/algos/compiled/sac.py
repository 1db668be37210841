"""The gradient of `sac.loss`."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import TYPE_CHECKING

import numpy as np

from slipstream.algos.sac import Hyperparameters, value_range, wanted_entropy
from slipstream.nets.kernels.actor_critic import CompiledActorCritic
from slipstream.nets.kernels.parameters import F32
from slipstream.rollout import Array, Batch

if TYPE_CHECKING:
    from slipstream.algos.td3 import Hyperparameters as TD3

CriticLoss = Callable[[Array, Array, Array, float], dict[str, float]]
"""`(q, the target critics' values, the next actions' log-probabilities, alpha) -> terms`. It replaces the first rows of
`q` by the gradient of the critics' loss."""


def differentiate(
    hyper: Hyperparameters, net: CompiledActorCritic, batch: Batch, steps: int, horizon: int,
    target: CompiledActorCritic,
) -> dict[str, float]:  # fmt: skip
    """Set the gradients of the critics, the actor and the temperature; returns the terms of their losses."""

    def critic_loss(q: Array, later: Array, log_prob: Array, alpha: float) -> dict[str, float]:
        if hyper.chosen:
            later = later[batch.rng.choice(len(later), hyper.chosen, replace=False)]
        return td_loss(hyper, net, batch, q, later, log_prob, alpha)

    return differentiate_with(hyper, net, batch, target, critic_loss, average=bool(hyper.chosen))


def td_loss(
    hyper: Hyperparameters | TD3, net: CompiledActorCritic, batch: Batch, q: Array, later: Array,
    log_prob: Array | None = None, alpha: float = 0.0,
) -> dict[str, float]:  # fmt: skip
    """The squared TD error of clipped double Q-learning, as a `CriticLoss`."""
    terms = np.empty(2)
    arrays = batch.reward, batch.discount, batch.weight
    loss = net.library.td_loss(q, later, log_prob, *arrays, alpha, *value_range(hyper), batch.error, terms)
    return critic_terms(loss, terms)


def critic_terms(loss: float, terms: Array) -> dict[str, float]:
    """The metrics of a kernel of c/critic_losses.h."""
    q_value, explained = terms.tolist()
    return {"loss": loss, "value_loss": loss, "q_value": q_value, "explained_variance": explained}


def differentiate_with(
    hyper: Hyperparameters, net: CompiledActorCritic, batch: Batch, target: CompiledActorCritic,
    critic_loss: CriticLoss, average: bool,
) -> dict[str, float]:  # fmt: skip
    """As `differentiate` with any loss of the critics; the actor maximizes their minimum, or their `average`."""
    assert net.log_temperature is not None
    assert net.by_log_temperature is not None
    library, n, features = net.library, batch.samples, net.features
    alpha = hyper.temperature or hyper.initial_temperature * math.exp(min(net.log_temperature.item(), 700.0))
    # (s', a') for the target critics, (s, a) for the critics' loss, and (s, a ~ pi) for the actor's
    pairs = np.empty((3 * n, features + net.components), F32)
    pairs[:n, :features] = net.inputs(batch.next_obs)
    pairs[n : 2 * n, :features] = pairs[2 * n :, :features] = net.inputs(batch.obs)
    params = net.actor.forward(pairs[: 2 * n, :features], keep=True)
    action, spread, log_prob = net.distribution.squash(params, batch.key)
    pairs[:n, features:], pairs[n : 2 * n, features:], pairs[2 * n :, features:] = action[:n], batch.action, action[n:]

    later = target.q_values(pairs[:n])
    q = net.q_values(pairs[n:], keep=True)
    terms = critic_loss(q, later, log_prob[:n], alpha)
    objective = library.actor_objective(q, n, average)
    by_params = np.empty((n, params.shape[1]), F32)
    library.squash_backward(params[n:], action[n:], spread[n:], net.learn(q, n), alpha / n, by_params)
    net.actor.backward(by_params, n)

    entropy = -float(np.add.reduce(log_prob[n:])) / n
    if not hyper.temperature:
        net.by_log_temperature[()] = entropy - wanted_entropy(hyper, net.components)
    terms.update(policy_loss=objective - alpha * entropy, entropy=entropy, temperature=alpha)
    return terms
