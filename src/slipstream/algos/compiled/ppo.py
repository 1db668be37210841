"""The advantages of PPO and APPO, and the gradient of `ppo.loss`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import numpy as np

from slipstream.algos.compiled.policy_gradient import TERMS, RolloutPass
from slipstream.algos.compiled.returns import gae, vtrace
from slipstream.algos.ppo import Hyperparameters, divided
from slipstream.nets.kernels.policy import CompiledPolicy
from slipstream.rollout import Array, Rollout, stacked
from slipstream.schedule import scheduled

if TYPE_CHECKING:
    from slipstream.algos.appo import Hyperparameters as Appo

Data = dict[str, Array]


def prepare(hyper: Hyperparameters, net: CompiledPolicy, rollout: Rollout, rng: np.random.Generator) -> Data:
    """As `ppo.prepare`."""
    old = RolloutPass(net, rollout, keep=False)
    advantage, value = gae(net.library, rollout, old.value, hyper.gamma, hyper.gae_lambda), old.value[:-1]
    found = {"log_prob": old.log_prob, "value": value, "advantage": advantage, "target": advantage + value}
    return divided(hyper, net, rollout, found, rng)


def prepare_off_policy(hyper: Appo, net: CompiledPolicy, rollout: Rollout, rng: np.random.Generator) -> Data:
    """As `appo.prepare`."""
    now = RolloutPass(net, rollout, keep=False)
    settings = hyper.gamma, hyper.gae_lambda, hyper.rho_bar, hyper.c_bar
    (trace, _), value = vtrace(net.library, rollout, now.value, now.log_prob, settings), now.value[:-1]
    assert rollout.log_prob is not None
    advantage = trace.delta + np.float32(hyper.gae_lambda) * trace.carried
    found = {"log_prob": rollout.log_prob, "value": value, "advantage": advantage, "target": value + trace.change}
    return divided(hyper, net, rollout, found, rng)


def minibatch(data: Data, part: int) -> tuple[Data, Array]:
    """The data and the columns of one minibatch; the loss's kernel reads its samples in place."""
    columns = data["order"][part]
    return data, columns if columns[-1] >= 0 else columns[columns >= 0]


def differentiate(
    hyper: Hyperparameters, net: CompiledPolicy, batch: tuple[Data, Array], steps: int, horizon: int
) -> dict[str, float]:
    """Set the gradient of one minibatch's loss; returns its terms."""
    data, columns = batch
    chosen, state, starts = columns, None, None
    if net.state_size:
        T, B = data["valid"].shape
        chosen, state, starts = np.arange(T)[:, None] * B + columns, data["state"][columns], data["starts"][:, columns]
    if "places" in data:
        obs = stacked(data["frames"], data["places"].take(columns, 1), planar=True)
    else:
        obs = data["obs"].take(columns, 1)
    params, value = net.evaluate(obs, chosen.size, state, starts)
    mask = data["mask"].take(columns, 1) if "mask" in data else None
    log_prob, entropy, kept = net.distribution.evaluate(params, data["action"].take(columns, 1), mask)

    end, terms = hyper.schedule_steps or horizon, np.empty(len(TERMS))
    loss = net.library.policy_loss(
        log_prob,  # these three become the loss's gradients
        entropy,
        value,
        chosen,
        data["log_prob"],
        data["value"],
        data["advantage"],
        data["target"],
        data["valid"],
        hyper.normalize_advantages and hyper.normalize_over == "minibatch",
        scheduled(hyper.clip_range, hyper.clip_schedule, steps, end),
        hyper.value_clip,
        scheduled(hyper.entropy, hyper.entropy_schedule, steps, end),
        hyper.value_coefficient,
        terms,
    )
    net.backward(net.distribution.backward(kept, log_prob, entropy), value)
    return dict(zip(TERMS, terms.tolist(), strict=True), loss=loss)
