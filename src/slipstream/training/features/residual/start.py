"""Gives a network the weights with which its correction is zero, and its choices follow the controller."""

from __future__ import annotations

import math

import numpy as np

from slipstream.assembly.features import Setup
from slipstream.assembly.tables import locate_network_tables
from slipstream.config.run import Run
from slipstream.envs.description import describe
from slipstream.planning.learner_kind import find_learner
from slipstream.rollout import Array

SEARCH_LEAD = 0.5  # of following over the other choices, for weights of about 0.2
VALUE_LEAD = 0.1  # the same for Q-values of normalized rewards
MIN_LEAD = 0.1


def start_at_base(run: Run, setup: Setup) -> None:
    """Change the initial weights."""
    head = setup.env.head
    views = {piece.name: piece.view_in(setup.weights) for piece in setup.pieces}
    tables = locate_network_tables(run, describe(setup.env))
    has_row_actions = tables is not None and bool(tables.with_actions)
    if not head.choices:
        for name in ("pi.weight", "pi.rows.0.weight" if has_row_actions else "pi.pooled.weight"):
            if name in views:
                views[name][: head.outputs] = 0
        return
    sizes = np.array(head.sizes[:1] if has_row_actions else head.sizes)
    lead = _choose_lead(run, sizes - 1)
    of_rows = has_row_actions and head.kind != "categorical"
    names = "small.0.first.bias", "pi.bias", "pi.rows.0.bias" if of_rows else "pi.pooled.bias"
    biases = next(views[name] for name in names if name in views)
    biases[np.cumsum([0, *sizes[:-1]])] = lead


def lower_inherited_noise(run: Run, setup: Setup) -> None:
    """Keep the standard deviations that came with the weights of `init` within `residual.noise`."""
    if run.residual.noise and find_learner(run.algorithm).samples_actions and not run.traits.critics:
        for piece in setup.pieces:
            if piece.name == "log_std":
                view = piece.view_in(setup.weights)
                np.minimum(view, math.log(run.residual.noise / run.residual.span), out=view)


def _choose_lead(run: Run, choices: Array) -> Array | float:
    """A stochastic policy follows with the probability 1 - noise."""
    if not find_learner(run.algorithm).samples_actions:
        return SEARCH_LEAD
    if run.traits.by_value:
        return VALUE_LEAD
    noise = run.residual.noise
    return np.asarray(np.maximum(MIN_LEAD, np.log(choices) + math.log(max(1 - noise, 1e-9) / noise)))
