"""The gradients of DQN and n-step Q-learning, which need only exact elementwise arithmetic besides the network."""

from __future__ import annotations

from typing import TYPE_CHECKING

import numpy as np

from slipstream.algos import dqn, nstep_q
from slipstream.algos.dqn import NEVER
from slipstream.algos.nstep_q import tail_values
from slipstream.nets.distributions import by_action, by_branches, q_values
from slipstream.returns import explained_variance, n_step_returns
from slipstream.rollout import Array, Batch, Rollout

if TYPE_CHECKING:
    from slipstream.nets.kernels.policy import CompiledPolicy


def differentiate_dqn(
    hyper: dqn.Hyperparameters, net: CompiledPolicy, batch: Batch, steps: int, horizon: int, target: CompiledPolicy
) -> dict[str, float]:
    """The gradient of `dqn.loss`, derived by hand.

    dL/dQ(s, a) = w (Q - y), clipped to [-w, w] under the Huber loss.
    """
    n, rows = batch.samples, np.arange(batch.samples)

    def compute_q_values(network: CompiledPolicy, obs: Array) -> Array:
        return q_values(*network.forward(obs), dueling=True) if hyper.dueling else network.parameters(obs)

    later = compute_q_values(target, batch.next_obs)
    # one forward pass, as call overhead dominates
    seen = np.concatenate([batch.obs, batch.next_obs]) if hyper.double else batch.obs
    online = compute_q_values(net, seen)
    chooser = online[n:] if hyper.double else later
    if batch.bonus is not None:
        chooser, later = chooser + batch.bonus, later + batch.bonus
    chooser = np.where(batch.mask, chooser, NEVER)
    if net.head.kind == "multi":
        return _differentiate_branches(hyper, net, batch, online[:n], chooser, later)
    value = later[rows, chooser.argmax(-1)]
    y = batch.reward + np.where(batch.discount == 0, np.float32(0), batch.discount * value)
    q = online[rows, batch.action]
    error = q - y
    grad = np.minimum(np.maximum(error, -1), 1) if hyper.huber else error  # `np.clip` takes three times as long
    net.backward(*by_action(grad * batch.weight / n, batch.action, net.head.outputs, hyper.dueling))
    batch.error[:] = error
    total = net.dot(grad * (error - 0.5 * grad), batch.weight) / n  # Huber's, or half the square
    return {
        "loss": total,
        "value_loss": total,
        "q_value": float(q.sum()) / n,
        "explained_variance": explained_variance(q, y),
    }


def _differentiate_branches(
    hyper: dqn.Hyperparameters, net: CompiledPolicy, batch: Batch, online: Array, chooser: Array, later: Array
) -> dict[str, float]:
    """The same for an action with several components. A single one is faster without their axis."""
    n, branches = batch.samples, net.head.branches
    rows = np.arange(n)[:, None]
    starts = np.array([branch.start for branch in branches])
    best = starts + np.stack([chooser[:, branch].argmax(-1) for branch in branches], 1)
    y = batch.reward + np.where(batch.discount == 0, np.float32(0), batch.discount * later[rows, best].mean(1))
    q = online[rows, starts + batch.action]
    error = q - y[:, None]
    grad = np.minimum(np.maximum(error, -1), 1) if hyper.huber else error
    weights = batch.weight[:, None] / q.size
    net.backward(*by_branches(grad * weights, starts + batch.action, net.head.outputs, hyper.dueling))
    batch.error[:] = np.abs(error).mean(1)
    total = net.dot((grad * (error - 0.5 * grad)).mean(1), batch.weight) / n
    return {
        "loss": total,
        "value_loss": total,
        "q_value": float(q.mean()),
        "explained_variance": explained_variance(q.mean(1), y),
    }


def differentiate_nstep_q(
    hyper: nstep_q.Hyperparameters,
    net: CompiledPolicy,
    rollout: Rollout,
    steps: int,
    horizon: int,
    target: CompiledPolicy,
) -> dict[str, float]:
    """The gradient of `nstep_q.loss`, derived by hand."""
    r, T = rollout, len(rollout.action)
    seen = r.observations()
    next_value = tail_values(hyper, q_values(*target.forward(seen), hyper.dueling), r)
    returns = n_step_returns(r, next_value, hyper.gamma)
    q = q_values(*net.forward(seen), hyper.dueling)[:T]
    taken = np.take_along_axis(q, r.action[..., None], -1)[..., 0]
    weight = r.valid.astype(np.float32) / max(1, r.samples)
    grad = (taken - returns) * weight
    net.backward(*by_action(grad, r.action, net.head.outputs, hyper.dueling))
    total = 0.5 * net.dot(taken - returns, grad)
    return {
        "loss": total,
        "value_loss": total,
        "q_value": net.dot(taken, weight),
        "explained_variance": explained_variance(taken, returns, r.valid),
    }
