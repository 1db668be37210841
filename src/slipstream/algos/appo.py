"""Asynchronous PPO (APPO): actors collect rollouts, and a learner applies PPO updates with some policy lag.

The architecture is Sample Factory's (Petrenko et al. 2020, arXiv 2006.11751), and the objective is `ppo.loss`. V-trace
(Espeholt et al. 2018, arXiv 1802.01561) replaces GAE, and equals it without policy lag.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

import numpy as np

from slipstream.algos import ppo, tensor_prepare
from slipstream.algos.ppo import (
    BONUS,
    advantage_sums,
    log_probs_and_values,
    loss,
    magnet_update,
    minibatch,
    standardize,
    too_far,
)
from slipstream.config.declarations import option
from slipstream.config.ranges import NOT_NEGATIVE
from slipstream.returns import vtrace
from slipstream.rollout import Array, Rollout
from slipstream.twins import compiled_twin

if TYPE_CHECKING:
    from slipstream.nets.policy import Policy

__all__ = [
    "BONUS",
    "SPLIT",
    "TURNS",
    "Hyperparameters",
    "advantage_sums",
    "loss",
    "magnet_update",
    "minibatch",
    "prepare",
    "standardize",
    "too_far",
]
DEFAULTS_OF = "appo"
SPLIT = True  # separate actors and a learner
TURNS = True  # `vtrace` handles agents that wait for their turn
SEARCH = {**ppo.SEARCH, "rollout_steps": [16, 32, 64], "epochs": [1, 2, 4], "minibatches": [1, 2, 4]}


@dataclass(frozen=True)
class Hyperparameters(ppo.Hyperparameters):
    """Hyperparameters of asynchronous PPO: PPO's, and those of V-trace."""

    rollout_steps: int = 32
    """Steps of each environment in a rollout."""
    epochs: int = 1
    """Number of passes over each rollout or batch."""
    minibatches: int = 1
    """Number of minibatches in each epoch; a recurrent policy's are whole environments."""
    decoupled: bool = False
    """With policy lag, clip against the policy before the batch's updates and weight by importance, rather than clip
    against the behaviour policy. It suits small steps."""
    rho_bar: float = option(1.0, NOT_NEGATIVE)
    """V-trace's bound on the importance weights of TD errors and of the policy gradient."""
    c_bar: float = option(1.0, NOT_NEGATIVE)
    """V-trace's bound on the importance weights of the trace."""


@compiled_twin("algos/compiled/ppo.py:prepare_off_policy")
@tensor_prepare
def prepare(
    hyper: Hyperparameters, policy: Policy, rollout: Rollout, rng: np.random.Generator, magnet: Policy | None = None
) -> dict[str, Array]:
    """Prepare a batch of rollouts for minibatching; see `ppo.prepare`.

    The advantage is delta_t + gamma lambda (v_{t+1} - V(x_{t+1})). The surrogate objective applies its importance
    weight.
    """
    log_prob, predicted = log_probs_and_values(policy, rollout)
    trace = vtrace(
        rollout, predicted, log_prob, gamma=hyper.gamma, lam=hyper.gae_lambda, rho_bar=hyper.rho_bar, c_bar=hyper.c_bar
    )
    estimates = {
        **ppo.old_policies(hyper, rollout, log_prob),
        "value": predicted[:-1],
        "advantage": trace.delta + trace.carried * np.float32(hyper.gae_lambda),
        "target": predicted[:-1] + trace.change,
    }
    return ppo.into_minibatches(
        hyper,
        policy,
        rollout,
        estimates,
        rng,
        None if magnet is None else log_prob - log_probs_and_values(magnet, rollout)[0],
    )
