"""The gradients of `a3c.loss` and `impala.loss`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import numpy as np

from slipstream.algos.compiled.returns import vtrace
from slipstream.nets.kernels.policy import CompiledPolicy
from slipstream.rollout import Array, Rollout
from slipstream.schedule import scheduled

if TYPE_CHECKING:
    from slipstream.algos.a3c import Hyperparameters as A3C
    from slipstream.algos.impala import Hyperparameters as Impala

TERMS = ("loss", "policy_loss", "value_loss", "entropy", "explained_variance", "approx_kl", "clip_fraction")
"""What the kernel `policy_loss` reports."""


class RolloutPass:
    """A forward pass over a whole rollout: values `[T+1, B]`, and the actions' log-probabilities `[T, B]`."""

    def __init__(self, net: CompiledPolicy, rollout: Rollout, keep: bool = True) -> None:
        r, self.net, self.valid = rollout, net, rollout.valid
        self.weight = r.weight
        params, value = net.evaluate(r.observations(planar=True), r.starts.size, r.state, r.starts, keep)
        log_prob, self.entropy, self.kept = net.distribution.evaluate(params[: r.reward.size], r.action, r.mask)
        self.value, self.log_prob = value.reshape(r.starts.shape), log_prob.reshape(r.reward.shape)

    def backward(
        self, hyper: A3C | Impala, advantage: Array, target: Array, beta: float, standardize: bool = False
    ) -> dict[str, float]:
        """Set the gradient of -A log pi(a|s) - beta H + c_v (target - V)^2 / 2; returns its terms."""
        net, value, terms = self.net, self.value[:-1], np.empty(len(TERMS))
        by_log_prob, by_entropy, by_value = self.log_prob, self.entropy, value.copy()
        net.library.policy_loss(
            by_log_prob,
            by_entropy,
            by_value,
            None,
            None,
            None,
            self.weight,
            value,
            advantage,
            target,
            np.ascontiguousarray(self.valid),
            standardize,
            None,
            0.0,
            0.0,
            0.0,
            0.0,
            beta,
            hyper.value_coefficient,
            terms,
        )
        net.backward(net.distribution.backward(self.kept, by_log_prob, by_entropy), by_value)
        return dict(zip(TERMS[:5], terms.tolist(), strict=False))


def differentiate_a3c(hyper: A3C, net: CompiledPolicy, rollout: Rollout, steps: int, horizon: int) -> dict[str, float]:
    """Set the gradient of A3C's loss; returns its terms."""
    if hyper.hindsight:
        return differentiate_impala(hyper.corrected(), net, rollout, steps, horizon, hyper.replays > 0)
    outputs = RolloutPass(net, rollout)
    log_prob = outputs.log_prob if hyper.is_off_policy and rollout.log_prob is not None else None
    settings = hyper.gamma, hyper.gae_lambda, 1.0, 1.0
    trace, _ = vtrace(net.library, rollout, outputs.value, log_prob, settings)
    if hyper.replays:
        rollout.set_errors(trace.delta)
    advantage = trace.change
    target = advantage + outputs.value[:-1]
    if rollout.bonus is not None:
        advantage += rollout.bonus
    beta = scheduled(hyper.entropy, hyper.entropy_schedule, steps, hyper.schedule_steps or horizon)
    return outputs.backward(hyper, advantage, target, beta, hyper.normalize_advantages)


def differentiate_impala(
    hyper: Impala, net: CompiledPolicy, rollout: Rollout, steps: int, horizon: int, sets_errors: bool = False
) -> dict[str, float]:
    """Set the gradient of IMPALA's loss; returns its terms."""
    outputs = RolloutPass(net, rollout)
    settings = hyper.gamma, hyper.trace_lambda, hyper.rho_bar, hyper.c_bar
    trace, kl = vtrace(net.library, rollout, outputs.value, outputs.log_prob, settings)
    if sets_errors:
        rollout.set_errors(trace.delta)
    advantage = trace.advantage
    if rollout.bonus is not None:
        advantage += rollout.bonus
    beta = scheduled(hyper.entropy, hyper.entropy_schedule, steps, hyper.schedule_steps or horizon)
    return outputs.backward(hyper, trace.rho * advantage, outputs.value[:-1] + trace.change, beta) | {"approx_kl": kl}
