"""The gradients of the losses of SAC, TD3 and TQC in NumPy."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, cast

import numpy as np

from slipstream.algos import sac, td3, tqc
from slipstream.algos.sac import clip_to_value_range, later_value, target_entropy, temperature
from slipstream.algos.td3 import saturation
from slipstream.nets.distributions import LOG_STD
from slipstream.returns import explained_variance
from slipstream.rollout import Array, Batch

if TYPE_CHECKING:
    from slipstream.compat.critics_backprop import ActorCriticDerivative


def differentiate_sac(
    hyper: sac.Hyperparameters,
    net: ActorCriticDerivative,
    batch: Batch,
    steps: int,
    horizon: int,
    target: ActorCriticDerivative,
) -> dict[str, float]:
    """The gradient of `sac.loss`, derived by hand."""

    def critics_grad(q: Array, later: Array, cost: Array) -> tuple[Array, dict[str, float]]:
        y = batch.reward + batch.discount * (later_value(hyper, batch.rng, later[..., 0]) - cost)
        error = q[..., 0] - y
        weighted = error * batch.weight
        batch.set_errors(np.abs(error).mean(0))
        return weighted[..., None] / batch.samples, {
            "loss": float((weighted * error).sum()) / (2 * batch.samples),
            "q_value": float(q.mean()),
            "explained_variance": explained_variance(q[0, :, 0], y),
        }

    return differentiate_with(hyper, net, batch, target, critics_grad)


def differentiate_with(
    hyper: sac.Hyperparameters,
    net: ActorCriticDerivative,
    batch: Batch,
    target: ActorCriticDerivative,
    critics_grad: Callable[[Array, Array, Array], tuple[Array, dict[str, float]]],
    average: bool = False,
) -> dict[str, float]:
    """As `differentiate_sac`, with the critic loss given by `critics_grad`.

    That function takes the Q-values `[critics, N, quantiles]`, the target critics' Q-values of the next actions, and
    those actions' entropy cost `[N]`. It returns the gradient with respect to the Q-values, and its metrics. `average`
    is as in `improve`.
    """
    alpha, n, obs, next_obs = temperature(hyper, cast(Any, net)), batch.samples, batch.obs, batch.next_obs
    params = net.act(np.concatenate([next_obs, obs]))
    noise = batch.rng.standard_normal((2 * n, *batch.action.shape[1:]), dtype=np.float32)
    drawn, log_prob, deviation = draw(params, noise)
    later = target.q_values(next_obs, drawn[:n])
    action, noise, deviation, cost, log_prob = drawn[n:], noise[n:], deviation[n:], log_prob[:n], log_prob[n:]
    q_all = net.q_values(np.concatenate([obs, obs]), np.concatenate([batch.action, action]))
    grads = np.zeros_like(q_all)
    grads[:, :n], terms = critics_grad(q_all[:, :n], later, alpha * cost)

    means, share = q_all[:, n:].mean(-1), np.float32(-1 / (n * q_all.shape[-1]))
    if average or hyper.chosen:
        value = means.mean(0)
        grads[:, n:] = share / len(means)
    else:
        value, least = means.min(0), means.argmin(0)
        grads[least, np.arange(n, 2 * n)] = share
    # Through the tanh: d log pi / d raw = 2 tanh(raw), and d log pi / d log_std = -1 plus the path through raw.
    grad = net.learn(grads, n) * (1 - action * action) + np.float32(2 * alpha / n) * action
    log_std = params[n:, action.shape[1] :]
    inside = (log_std >= LOG_STD[0]) & (log_std <= LOG_STD[1])
    spread = (grad * deviation * noise - np.float32(alpha / n)) * inside
    net.improve(np.concatenate([grad, spread], -1), n)
    entropy = -float(log_prob.mean())
    if not hyper.temperature and net.log_temperature is not None and net.log_temperature.grad is not None:
        net.log_temperature.grad.fill_(entropy - target_entropy(hyper, action.shape[-1]))
    return {
        **terms,
        "value_loss": terms["loss"],
        "policy_loss": float((alpha * log_prob - value).mean()),
        "entropy": entropy,
        "temperature": alpha,
    }


def draw(params: Array, noise: Array) -> tuple[Array, Array, Array]:
    """Actions in (-1, 1), log pi(a|s) and standard deviations, as `nets.actor_critic.draw` makes them."""
    components = noise.shape[-1]
    mean, log_std = params[..., :components], params[..., components:].clip(*LOG_STD)
    deviation = np.exp(log_std)
    raw = mean + deviation * noise
    size = np.abs(raw)  # log(1 - tanh(raw)^2) is the same for -raw
    correction = 2 * (np.float32(math.log(2)) - size - np.log(1 + np.exp(-2 * size)))
    log_prob = -0.5 * noise * noise - log_std - np.float32(0.5 * math.log(2 * math.pi)) - correction
    return np.tanh(raw), log_prob.sum(-1), deviation


def differentiate_td3(
    hyper: td3.Hyperparameters,
    net: ActorCriticDerivative,
    batch: Batch,
    steps: int,
    horizon: int,
    target: ActorCriticDerivative,
) -> dict[str, float]:
    """The gradient of `td3.loss`, derived by hand."""
    n, obs, action, most = batch.samples, batch.obs, batch.action, hyper.target_noise_clip
    noise = np.clip(hyper.target_noise * batch.rng.standard_normal(action.shape, dtype=np.float32), -most, most)
    later = np.clip(np.tanh(target.act(batch.next_obs)) + noise, -1, 1)
    value = target.q_values(batch.next_obs, later)[..., 0].min(0)
    y = batch.reward + batch.discount * clip_to_value_range(hyper, value)
    due = batch.version % hyper.policy_every == 0
    if due:
        outputs = net.act(obs)
        chosen = np.tanh(outputs)
        obs, action = np.concatenate([obs, obs]), np.concatenate([action, chosen])
    q_all = net.judge_each(obs, action, n)
    q = np.stack([values[:n, 0] for values in q_all])
    error = q - y
    weighted = error * batch.weight
    batch.set_errors(np.abs(error).mean(0))
    terms = {
        "loss": float((weighted * error).sum()) / (2 * n),
        "q_value": float(q.mean()),
        "explained_variance": explained_variance(q[0], y),
    }
    terms["value_loss"] = terms["loss"]
    grads = [values[:, None] / np.float32(n) for values in weighted]
    if not due:
        net.learn(grads, n)
        return terms
    grads[0] = np.concatenate([grads[0], np.full((n, 1), -1 / n, np.float32)])
    grad, policy_loss = net.learn(grads, n) * (1 - chosen * chosen), -float(q_all[0][n:].mean())
    if hyper.action_cost:
        grad += np.float32(2 * hyper.action_cost / outputs.size) * outputs
        policy_loss += hyper.action_cost * float(np.square(outputs).mean())
    net.improve(grad, 0)
    return {**terms, "policy_loss": policy_loss, "saturation": saturation(outputs)}


def differentiate_tqc(
    hyper: tqc.Hyperparameters,
    net: ActorCriticDerivative,
    batch: Batch,
    steps: int,
    horizon: int,
    target: ActorCriticDerivative,
) -> dict[str, float]:
    """The gradient of `tqc.loss`, derived by hand."""

    def critics_grad(q: Array, later: Array, cost: Array) -> tuple[Array, dict[str, float]]:
        pooled = np.sort(later.transpose(1, 0, 2).reshape(batch.samples, -1))
        kept = clip_to_value_range(hyper, pooled[:, : pooled.shape[1] - hyper.dropped * hyper.critics]) - cost[:, None]
        y = batch.reward[:, None] + batch.discount[:, None] * kept
        size, grad = quantile_huber(q, y, batch.weight)
        expected, mean = q.mean(-1), y.mean(-1)
        batch.set_errors(np.abs(expected - mean).mean(0))
        return grad, {
            "loss": size,
            "q_value": float(expected.mean()),
            "explained_variance": explained_variance(expected[0], mean),
        }

    return differentiate_with(hyper, net, batch, target, critics_grad, bool(hyper.mean_of_critics))


def quantile_huber(q: Array, y: Array, weight: Array) -> tuple[float, Array]:
    """The quantile Huber loss and its gradient for quantiles `[critics, N, quantiles]` and targets `[N, M]`.

    With the error e clipped to c, the Huber loss is c (e - c / 2) and its derivative c. The weight is 2 tau for e > 0,
    else 2 (1 - tau). The batch axis is last in memory because it is the only long one.
    """
    import torch

    quantiles = q.shape[-1]
    tilt = (2 * torch.arange(quantiles)[:, None] + 1) / quantiles - 1
    error = torch.from_numpy(y.T.copy())[:, None, None] - torch.from_numpy(q.swapaxes(1, 2).copy())
    clipped = error.clamp(-1, 1)
    error.sub_(clipped, alpha=0.5)
    counted = clipped.addcmul_(clipped.abs(), tilt)
    share = weight / (quantiles * y.size)
    size = error.mul_(counted).sum((0, 1, 2)).numpy() @ share
    return float(size), (counted.sum(0).numpy() * -share).swapaxes(1, 2)
