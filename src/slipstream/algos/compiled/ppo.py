"""The advantages of PPO and APPO, and the gradient of `ppo.loss`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import numpy as np

from slipstream.algos.compiled.policy_gradient import TERMS as TERMS
from slipstream.algos.compiled.policy_gradient import RolloutPass
from slipstream.algos.compiled.returns import gae, vtrace
from slipstream.algos.ppo import LOG_IMPORTANCE, LOG_RATIO, Hyperparameters, into_minibatches, old_policies
from slipstream.nets.kernels.layers import as_inputs
from slipstream.nets.kernels.parameters import F32
from slipstream.nets.kernels.policy import CompiledPolicy
from slipstream.rollout import Array, Rollout, stacked
from slipstream.schedule import scheduled

if TYPE_CHECKING:
    from slipstream.algos.appo import Hyperparameters as Appo

Data = dict[str, Array]
Minibatch = tuple[Data, Array, Array | None]


def prepare(
    hyper: Hyperparameters,
    net: CompiledPolicy,
    rollout: Rollout,
    rng: np.random.Generator,
    magnet: CompiledPolicy | None = None,
) -> Data:
    """As `ppo.prepare`."""
    old = RolloutPass(net, rollout, keep=False)
    advantage, value = gae(net.library, rollout, old.value, hyper.gamma, hyper.gae_lambda), old.value[:-1]
    estimates = {"value": value, "advantage": advantage, "target": advantage + value}
    estimates |= old_policies(hyper, rollout, old.log_prob)
    return into_minibatches(
        hyper, net, rollout, estimates, rng, _compute_magnet_log_ratio(magnet, rollout, old.log_prob)
    )


def prepare_off_policy(
    hyper: Appo, net: CompiledPolicy, rollout: Rollout, rng: np.random.Generator, magnet: CompiledPolicy | None = None
) -> Data:
    """As `appo.prepare`."""
    now = RolloutPass(net, rollout, keep=False)
    settings = hyper.gamma, hyper.gae_lambda, hyper.rho_bar, hyper.c_bar
    (trace, _), value = vtrace(net.library, rollout, now.value, now.log_prob, settings), now.value[:-1]
    advantage = trace.delta + np.float32(hyper.gae_lambda) * trace.carried
    estimates = {"value": value, "advantage": advantage, "target": value + trace.change}
    estimates |= old_policies(hyper, rollout, now.log_prob)
    return into_minibatches(
        hyper, net, rollout, estimates, rng, _compute_magnet_log_ratio(magnet, rollout, now.log_prob)
    )


def _compute_magnet_log_ratio(magnet: CompiledPolicy | None, rollout: Rollout, log_prob: Array) -> Array | None:
    return None if magnet is None else log_prob - RolloutPass(magnet, rollout, keep=False).log_prob


def minibatch(data: Data, part: int) -> Minibatch:
    """Return the data, a minibatch's columns and its `standard`, if any. The kernels read the samples in place."""
    return data, data["order"][part], data["standard"][part, 0] if "standard" in data else None


def cast_to_kernel_types(data: Data) -> Data:
    """Cast actions and vector observations to the dtypes that the kernels take."""
    columns = data["valid"].shape
    floats = {"action": data["action"].astype(F32, copy=False).reshape(*columns, -1)}
    return data | floats | {"obs": as_inputs(data["obs"], data["valid"].size).reshape(*columns, -1)}


def limits(hyper: Hyperparameters) -> Array:
    """The values of `TERMS` above which the epochs stop; see `ppo.too_far`."""
    most = {"approx_kl": 1.5 * hyper.target_kl} if hyper.target_kl > 0 else {}
    return np.array([most.get(name, np.inf) for name in TERMS])


def differentiate(
    hyper: Hyperparameters, net: CompiledPolicy, batch: Minibatch, steps: int, horizon: int
) -> dict[str, float]:
    """Set the gradient of one minibatch's loss; returns its terms."""
    return dict(zip(TERMS, compute_gradient(hyper, net, batch, steps, horizon).tolist(), strict=True))


def _gather_columns(net: CompiledPolicy, array: Array, columns: Array) -> Array:
    """Gather `array[:, columns]`, where -1 is padding. A kernel gathers floats and flags of a feed-forward policy."""
    if array.ndim != 3 or len(array) > 1 or array.dtype not in (F32, bool):
        return array.take(columns, 1, mode="clip")
    out = np.empty((len(columns), array.shape[2]), array.dtype)
    (net.library.take if array.dtype == F32 else net.library.take_flags)(array, columns, out)
    return out


def compute_gradient(
    hyper: Hyperparameters, net: CompiledPolicy, batch: Minibatch, steps: int, horizon: int, terms: Array | None = None
) -> Array:
    """Set a minibatch's gradient, and fill and return `terms`. It can be recorded for data `cast_to_kernel_types`."""
    data, columns, standard = batch
    chosen, state, starts = columns, None, None
    if net.state_size:
        (T, B), columns = data["valid"].shape, columns[columns >= 0]
        chosen, state, starts = np.arange(T)[:, None] * B + columns, data["state"][columns], data["starts"][:, columns]
    if "places" in data:
        obs = stacked(data["frames"], _gather_columns(net, data["places"], columns), planar=True)
    else:
        obs = _gather_columns(net, data["obs"], columns)
    params, value = net.evaluate(obs, chosen.size, state, starts)
    mask = _gather_columns(net, data["mask"], columns) if "mask" in data else None
    log_prob, entropy, kept = net.distribution.evaluate(params, _gather_columns(net, data["action"], columns), mask)

    end = hyper.schedule_steps or horizon
    if terms is None:
        terms = np.empty(len(TERMS))
    net.library.policy_loss(
        log_prob,  # these three become the loss's gradients
        entropy,
        value,
        chosen,
        data["log_prob"],
        data.get("proximal"),
        data.get("weight"),
        data["value"],
        data["advantage"],
        data["target"],
        data["valid"],
        hyper.normalize_advantages and hyper.normalize_over == "minibatch",
        standard,
        LOG_IMPORTANCE,
        LOG_RATIO,
        scheduled(hyper.clip_range, hyper.clip_schedule, steps, end),
        hyper.value_clip,
        scheduled(hyper.entropy, hyper.entropy_schedule, steps, end),
        hyper.value_coefficient,
        terms,
    )
    by_params = net.distribution.backward(kept, log_prob, entropy)
    if hyper.barrier or hyper.bound_penalty:
        net.library.penalize_saturation(
            net.distribution.sizes,
            params,
            None if mask is None else mask.reshape(len(params), -1),
            chosen,
            data.get("weight"),
            data["valid"],
            net.distribution.components,
            scheduled(hyper.barrier, hyper.entropy_schedule, steps, end),
            hyper.bound_penalty,
            by_params,
            terms,
        )
    net.backward(by_params, value)
    return terms
