"""The last round of a bracket with continuous actions: the evolution strategy refines the surviving policies.

A policy gradient optimizes a noisy policy for a discounted return. The search adds a small correction to the frozen
network, and ranks it by the true return of the deterministic policy.
"""

from __future__ import annotations

from dataclasses import replace

from slipstream.assembly.fine_tuning import source
from slipstream.assembly.fine_tuning.inheritance import inherit_options
from slipstream.config.values import Json
from slipstream.errors import RunFailed
from slipstream.planning.learner_kind import get_race_profile
from slipstream.planning.plan import Plan
from slipstream.training.race.scheduling.ledger import TrialRecord
from slipstream.training.race.scheduling.messages import Candidate
from slipstream.training.race.state import BudgetState

ALGORITHM = "cmaes"


def find_refiner(state: BudgetState, candidates: list[Candidate]) -> Candidate | None:
    """Find the candidate that refines policies. It gains nothing with discrete actions."""
    plan = state.plan
    if plan.run.base or state.has_fixed_steps or not get_race_profile(plan.run).can_be_refined:
        return None
    if plan.facts is None or plan.facts.actions != "gaussian":
        return None
    return next((each for each in candidates if each.options == {"algorithm": ALGORITHM}), None)


def store_start(state: BudgetState, trial: TrialRecord) -> None:
    """Store the best policy of a refinement's parent, which may go on in a later bracket.

    Raises:
        SlipstreamError: it cannot be read or written.
    """
    ledger = state.ledger
    is_best_checkpoint = trial.parent == ledger.best and ledger.best_checkpoint.is_delivered
    place = state.directory if is_best_checkpoint else state.locate(trial.parent)
    try:
        source.read(str(place)).write(state.locate_start(trial.number))
    except OSError as error:
        raise RunFailed(f"its start cannot be stored: {error}") from error


def add_start(state: BudgetState, trial: TrialRecord) -> tuple[Plan, Json]:
    """Return the plan and the options from which a trial is resolved; those of a refinement name its start.

    Raises:
        ConfigError: the start cannot be read.
    """
    plan = state.plan
    if not trial.parent:
        return plan, trial.options
    options = trial.options | {"init": str(state.locate_start(trial.number).absolute())}
    inherited = inherit_options(source.read(options["init"]), plan.request.stated | options)
    return replace(plan, request=replace(plan.request, inherited=inherited)), options
