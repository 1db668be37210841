"""Asynchronous PPO: actors write rollouts, a learner takes PPO's steps on them, some versions late.

The clipped surrogate of PPO (Schulman et al. 2017, arXiv 1707.06347), its ratio against the policy that acted as in
Petrenko et al. 2020 (Sample Factory, arXiv 2006.11751), with V-trace (Espeholt et al. 2018, arXiv 1802.01561) for
generalized advantage estimation, to which it comes down where the learner is not ahead.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

import numpy as np

from slipstream.algos import ppo
from slipstream.algos.ppo import BONUS, differentiate, evaluated, loss, minibatch, too_far
from slipstream.config.ranges import check_ranges
from slipstream.returns import vtrace
from slipstream.rollout import Array, Rollout

if TYPE_CHECKING:
    from slipstream.nets.policy import Policy

__all__ = [
    "BONUS", "SPLIT", "TURNS", "Hyperparameters", "differentiate", "loss", "minibatch", "prepare", "too_far",
]  # fmt: skip
SPLIT = True  # actors and a learner, not workers that are both
TURNS = True  # `vtrace` knows of who waits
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
    rho_bar: float = 1.0
    """V-trace's bound on the importance weights of TD errors and of the policy gradient."""
    c_bar: float = 1.0
    """V-trace's bound on the importance weights of the trace."""

    def check(self) -> None:
        """Raise ConfigError where a value is out of range."""
        super().check()
        check_ranges(self, "algo.", not_negative=("rho_bar", "c_bar"))


def prepare(hyper: Hyperparameters, policy: Policy, rollout: Rollout, rng: np.random.Generator) -> dict[str, Array]:
    """A batch of rollouts as the arrays its minibatches are cut from, see `ppo.prepare`.

    The advantage is delta_t + gamma lambda (v_{t+1} - V(x_{t+1})): without a weight of its own, which is the ratio
    in the surrogate.
    """
    log_prob, predicted = evaluated(policy, rollout)
    trace = vtrace(
        rollout, predicted, log_prob, gamma=hyper.gamma, lam=hyper.gae_lambda, rho_bar=hyper.rho_bar, c_bar=hyper.c_bar
    )
    assert rollout.log_prob is not None
    found = {
        "log_prob": rollout.log_prob, "value": predicted[:-1],
        "advantage": trace.delta + np.float32(hyper.gae_lambda) * trace.carried,
        "target": predicted[:-1] + trace.change,
    }  # fmt: skip
    return ppo.divided(hyper, policy, rollout, found, rng)
