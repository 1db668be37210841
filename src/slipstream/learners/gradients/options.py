"""The hyperparameters, processes and decisions that every learner with a loss has."""

from __future__ import annotations

from slipstream.planning.decisions.network import NETWORK_DECISIONS
from slipstream.planning.decisions.own_rule import OWN_RULE
from slipstream.planning.decisions.record import Decision
from slipstream.planning.decisions.steps import ACTION_SCALE, DIVERGENCE, STEP_DECISIONS

HYPERPARAMETERS = ("rollout_steps", "gamma", "optimizer", "epsilon", "rmsprop_decay", "max_gradient_norm")


def list_hubs(learners: int) -> tuple[str, ...]:
    """List the processes besides the actors."""
    return ("learner",) * max(1, learners)


def list_decisions(*own: Decision) -> tuple[Decision, ...]:
    """Put a kind's own decisions among those for every network."""
    return (*NETWORK_DECISIONS, *own, OWN_RULE, *STEP_DECISIONS, DIVERGENCE, ACTION_SCALE)
