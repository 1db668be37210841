"""The gradients of the losses of A3C, IMPALA and PPO in NumPy."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

import numpy as np

from slipstream.algos import a3c, impala, ppo
from slipstream.algos.a3c import advantages
from slipstream.algos.impala import approximate_kl
from slipstream.nets.distributions import differentiable
from slipstream.returns import explained_variance, vtrace
from slipstream.rollout import Array, Rollout
from slipstream.schedule import scheduled

if TYPE_CHECKING:
    from slipstream.compat.numpy_backprop import Derivative


def differentiate_a3c(
    hyper: a3c.Hyperparameters, net: Derivative, rollout: Rollout, steps: int, horizon: int
) -> dict[str, float]:
    """The gradient of `a3c.loss`, derived by hand.

    dL/d log pi(a|s) = -A, dL/dH = -beta, dL/dV = c_v (V - R).
    """
    if hyper.hindsight:
        return differentiate_impala(hyper.corrected(), net, rollout, steps, horizon)
    r, T = rollout, len(rollout.action)
    params, value = net.forward(r.observations())
    advantage, target = advantages(hyper, r, value)
    weight = r.valid.astype(np.float32) / max(1, r.samples)
    log_prob, entropy, grad = differentiable(net.head, params[:T], r.action, r.mask)
    beta = scheduled(hyper.entropy, hyper.entropy_schedule, steps, hyper.schedule_steps or horizon)
    error = value[:T] - target
    by_log_prob, by_value = -advantage * weight, error * weight
    net.backward(grad(by_log_prob, -beta * weight), hyper.value_coefficient * by_value)
    policy_loss, mean_entropy = float(np.vdot(by_log_prob, log_prob)), float(np.vdot(entropy, weight))
    value_loss = 0.5 * float(np.vdot(error, by_value))
    return {
        "loss": policy_loss - beta * mean_entropy + hyper.value_coefficient * value_loss,
        "policy_loss": policy_loss,
        "value_loss": value_loss,
        "entropy": mean_entropy,
        "explained_variance": explained_variance(value[:-1], target, r.valid),
    }


def differentiate_impala(
    hyper: impala.Hyperparameters, net: Derivative, rollout: Rollout, steps: int, horizon: int
) -> dict[str, float]:
    """The gradient of `impala.loss`, derived by hand.

    dL/d log pi(a|s) = -rho A, dL/dH = -beta, dL/dV = c_v (V - v).
    """
    r, T = rollout, len(rollout.action)
    params, value = net.forward(r.observations())
    log_prob, entropy, grad = differentiable(net.head, params[:T], r.action, r.mask)
    trace = vtrace(
        r, value, log_prob, gamma=hyper.gamma, lam=hyper.trace_lambda, rho_bar=hyper.rho_bar, c_bar=hyper.c_bar
    )
    weight = r.valid.astype(np.float32) / max(1, r.samples)
    beta = scheduled(hyper.entropy, hyper.entropy_schedule, steps, hyper.schedule_steps or horizon)
    advantage = trace.advantage if r.bonus is None else trace.advantage + r.bonus
    by_log_prob, by_value = -trace.rho * advantage * weight, -trace.change * weight
    net.backward(grad(by_log_prob, -beta * weight), hyper.value_coefficient * by_value)
    policy_loss, mean_entropy = float(np.vdot(by_log_prob, log_prob)), float(np.vdot(entropy, weight))
    value_loss = -0.5 * float(np.vdot(trace.change, by_value))
    return {
        "loss": policy_loss - beta * mean_entropy + hyper.value_coefficient * value_loss,
        "policy_loss": policy_loss,
        "value_loss": value_loss,
        "entropy": mean_entropy,
        "explained_variance": explained_variance(value[:-1], value[:-1] + trace.change, r.valid),
        "approx_kl": approximate_kl(r, log_prob),
    }


def differentiate_ppo(
    hyper: ppo.Hyperparameters, net: Derivative, batch: dict[str, Array], steps: int, horizon: int
) -> dict[str, float]:
    """The gradient of `ppo.loss` without a proximal policy or weights of samples, derived by hand.

    dL/d log pi(a|s) = -rho A, or 0 where the clip is active; dL/dH = -beta; dL/dV = c_v (V - R).
    """
    valid = batch["valid"]
    samples = max(1, int(np.count_nonzero(valid)))
    weight = valid.astype(np.float32) / samples
    end = hyper.schedule_steps or horizon
    params, value = net.forward(batch["obs"])
    log_prob, entropy, grad = differentiable(net.head, params, batch["action"], batch.get("mask"))
    advantage = batch["advantage"]
    if hyper.normalize_advantages and hyper.normalize_over == "minibatch" and samples > 1:
        advantage = standardized(advantage, valid, samples)
    change = np.where(valid, log_prob - batch["log_prob"], np.float32(0))
    ratio = np.exp(change)
    reach = scheduled(hyper.clip_range, hyper.clip_schedule, steps, end)
    free, held = ratio * advantage, np.minimum(np.maximum(ratio, 1 - reach), 1 + reach) * advantage
    by_log_prob = np.where(free <= held, -free, np.float32(0)) * weight

    error = value - batch["target"]
    by_value = error * weight
    square = error * error
    if hyper.value_clip > 0:
        moved = value - batch["value"]
        near = batch["value"] + np.clip(moved, -hyper.value_clip, hyper.value_clip) - batch["target"]
        farther = near * near > square
        by_value = np.where(farther & (np.abs(moved) > hyper.value_clip), np.float32(0), by_value)
        square = np.where(farther, near * near, square)
    beta = scheduled(hyper.entropy, hyper.entropy_schedule, steps, end)
    net.backward(grad(by_log_prob, -beta * weight), hyper.value_coefficient * by_value)
    policy_loss, value_loss = -float(np.vdot(np.minimum(free, held), weight)), 0.5 * float(np.vdot(square, weight))
    mean_entropy = float(np.vdot(entropy, weight))
    return {
        "loss": policy_loss - beta * mean_entropy + hyper.value_coefficient * value_loss,
        "policy_loss": policy_loss,
        "value_loss": value_loss,
        "entropy": mean_entropy,
        "explained_variance": explained_variance(batch["value"], batch["target"], valid),
        "approx_kl": float(np.vdot(ratio - 1 - change, weight)),
        "clip_fraction": float(np.vdot(np.abs(ratio - 1) > reach, weight)),
    }


def standardized(advantage: Array, valid: Array, samples: int) -> Array:
    """A faster `normalized` for a single network with `samples` > 1 valid steps."""
    whole = samples == valid.size
    apart = advantage - np.add.reduce(advantage if whole else advantage[valid], None) / np.float32(samples)
    seen = apart.reshape(-1) if whole else apart[valid]
    return np.asarray(apart / np.float32(math.sqrt(float(seen @ seen) / samples) + 1e-8))
