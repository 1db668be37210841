"""The gradient of `sac.loss`."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING

import numpy as np

from slipstream.algos.sac import Hyperparameters, target_entropy, value_range
from slipstream.nets.kernels.actor_critic import CompiledActorCritic
from slipstream.nets.kernels.parameters import F32
from slipstream.rollout import Array, Batch

if TYPE_CHECKING:
    from slipstream.algos.td3 import Hyperparameters as TD3

TERMS = ("loss", "value_loss", "q_value", "explained_variance", "policy_loss", "entropy", "temperature")
"""What the kernels of c/critic_losses.h report."""
CriticLoss = Callable[[Array, Array, Array, Array], None]
"""`(q, the target critics' values, the next actions' log-probabilities, terms)`: replaces the first rows of `q` by the
gradient of the critics' loss."""


def differentiate(
    hyper: Hyperparameters,
    net: CompiledActorCritic,
    batch: Batch,
    steps: int,
    horizon: int,
    target: CompiledActorCritic,
) -> dict[str, float]:
    """Set the gradients of the critics, the actor and the temperature; returns the terms of their losses."""
    return dict(zip(TERMS, compute_gradient(hyper, net, batch, target).tolist(), strict=True))


def gather_transitions(net: CompiledActorCritic, drawn: Batch, rows: Array, like: Batch) -> Batch:
    """Gather the transitions `rows` of `drawn` by kernel calls, which a burst can repeat. `like` has the rest."""
    gathered = {}
    for name in ("obs", "following", "action", "reward", "discount", "weight"):
        array = vars(drawn)[name]
        source = net.inputs(array) if name in ("obs", "following") else array.reshape(len(array), -1)
        net.library.take(source, rows, out := np.empty((len(rows), source.shape[1]), F32))
        gathered[name] = out if array.ndim > 1 else out.reshape(-1)
    return replace(like, error=np.empty(len(rows), F32), **gathered)  # type: ignore[arg-type]


def compute_td_loss(
    hyper: Hyperparameters | TD3,
    net: CompiledActorCritic,
    batch: Batch,
    q: Array,
    later: Array,
    log_prob: Array | None,
    terms: Array,
) -> None:
    """The squared TD error of clipped double Q-learning; see `CriticLoss`."""
    arrays = batch.reward, batch.discount, batch.weight
    net.library.td_loss(q, later, log_prob, *arrays, *value_range(hyper), batch.error, terms)


def compute_gradient(
    hyper: Hyperparameters,
    net: CompiledActorCritic,
    batch: Batch,
    target: CompiledActorCritic,
    counter: Array | None = None,
    critic_loss: CriticLoss | None = None,
    average: bool = False,
) -> Array:
    """As `differentiate`, returning `TERMS`; this can be recorded unless target critics are `chosen`.

    Args:
        hyper: hyperparameters.
        net: the online network.
        batch: `N` transitions.
        target: the target network.
        counter: one integer that is added to the batch's key.
        critic_loss: in place of `compute_td_loss`.
        average: the actor maximizes the critics' mean, not their minimum.
    """
    library, n, features, terms = net.library, batch.samples, net.features, np.zeros(len(TERMS))
    learned = not hyper.temperature
    library.temperature(net.log_temperature if learned else None, hyper.temperature or hyper.initial_temperature, terms)
    # (s', a') for the target critics, (s, a) for the critics' loss, and (s, a ~ pi) for the actor's
    pairs, obs = np.empty((3 * n, features + net.components), F32), net.inputs(batch.obs)
    library.assign(net.inputs(batch.next_obs), False, pairs[:n, :features])
    library.assign(obs, False, pairs[n : 2 * n, :features])
    library.assign(obs, False, pairs[2 * n :, :features])
    params = net.actor.forward(pairs[: 2 * n, :features], keep=True)
    action, spread, log_prob = net.distribution.squash(params, batch.key, counter)
    library.assign(action[:n], False, pairs[:n, features:])
    library.assign(batch.action, False, pairs[n : 2 * n, features:])
    library.assign(action[n:], False, pairs[2 * n :, features:])

    later = target.q_values(pairs[:n])
    q = net.q_values(pairs[n:], keep=True)
    if critic_loss is not None:
        critic_loss(q, later, log_prob[:n], terms)
    else:
        later = later[batch.rng.choice(len(later), hyper.chosen, replace=False)] if hyper.chosen else later
        compute_td_loss(hyper, net, batch, q, later, log_prob[:n], terms)
    wanted, by_log_temperature = target_entropy(hyper, net.components), net.by_log_temperature if learned else None
    library.actor_loss(q, n, average or hyper.chosen > 0, log_prob[n:], wanted, by_log_temperature, terms)
    by_params = np.empty((n, params.shape[1]), F32)
    library.squash_backward(params[n:], action[n:], spread[n:], net.learn(q, n), terms[-1:], by_params)
    net.actor.backward(by_params, n)
    return terms
