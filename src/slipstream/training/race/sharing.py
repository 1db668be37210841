"""Lets the off-policy trials of a race learn from the steps of all trials and validations."""

from __future__ import annotations

import shutil
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

import numpy as np

from slipstream.assembly.features import list_features
from slipstream.config.run import Run, UserObjects
from slipstream.config.step_cost import CostClass
from slipstream.envs import registry
from slipstream.experience.logs.step_log import StepLog, read_logged_steps
from slipstream.experience.replay_buffer.shared_steps import write_shared_steps
from slipstream.planning.learner_kind import get_race_profile
from slipstream.processes.simulator_pool import find_other_nodes
from slipstream.training.race.state import BudgetState

MAX_BYTES = 2**23  # of one time slice's file


def _locate_log(state: BudgetState) -> Path:
    return state.directory.absolute() / "attempts" / ".steps"


def can_share_steps(state: BudgetState) -> bool:
    """Tell whether logged steps are worth their cost, and hold all that a transition needs."""
    facts = state.plan.facts
    run = state.plan.run
    if facts is None or not (
        state.ledger.is_race and facts.cost_class > CostClass.NEGLIGIBLE and facts.has_plain_actions
    ):
        return False
    is_plain = not (facts.images or facts.bytes or facts.masks or facts.goals or facts.offset or facts.tables.names)
    is_single = facts.agents == 1 and not (facts.game or facts.vector_size)
    is_wrappable = registry.find_family(state.objects.env or run.env).wraps
    is_off_policy = facts.actions == "categorical" or (facts.actions == "gaussian" and facts.bounded)
    return is_plain and is_single and is_wrappable and is_off_policy and not (run.max_rows or run.constraints)


def add_step_log(state: BudgetState, source: int = 0) -> UserObjects:
    """Return the objects of a trial's training, or of a validation, whose environments log their steps."""
    is_held_out = not source and "validation" in state.plan.run.scenarios
    if is_held_out or not can_share_steps(state):
        return state.objects
    with suppress(OSError):
        _locate_log(state).mkdir(parents=True, exist_ok=True)
    if nodes := find_other_nodes(state.objects):
        nodes.gather_folder(_locate_log(state))
    log = partial(StepLog, folder=_locate_log(state), source=source)
    return replace(state.objects, wrappers={"time_budget": log})


def share_steps(state: BudgetState, number: int, run: Run, first_step: int, last_step: int) -> None:
    """Give a trial the steps of the others for its time slice between these steps, if it can learn from them."""
    if not (can_share_steps(state) and get_race_profile(run).takes_shared_steps and run.chain is None):
        return
    if any(feature.changes_spaces() for feature in list_features(run)):  # the log has the environment's own
        return
    assert state.plan.facts is not None
    arrays = read_logged_steps(_locate_log(state), number, state.plan.facts.features, MAX_BYTES)
    if arrays is not None:
        if state.plan.facts.discrete:
            arrays["action"] = arrays["action"].ravel().astype(np.int64)
        with suppress(OSError):  # the trial reports a full disk
            write_shared_steps(state.locate(number), first_step, (first_step + last_step) // 2, arrays)


def remove_step_log(state: BudgetState) -> None:
    """Remove the log, of which each trial has its own copies."""
    shutil.rmtree(_locate_log(state), ignore_errors=True)
