"""The last round of a bracket with continuous actions: the evolution strategy refines the surviving policies.

A policy gradient optimizes a noisy policy for a discounted return. The search adds a small correction to the frozen
network, and ranks it by the true return of the deterministic policy.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

from slipstream.assembly.fine_tuning import source
from slipstream.assembly.fine_tuning.inheritance import inherit_options
from slipstream.config.values import Json
from slipstream.errors import ConfigError
from slipstream.planning.learner_kind import find_learner, get_race_profile
from slipstream.planning.plan import Plan
from slipstream.training.race import schedule, standings
from slipstream.training.race.ledger import Bracket, TrialRecord
from slipstream.training.race.state import BudgetState

ALGORITHM = "cmaes"
MIN_EPISODES = 500  # of one refinement, which are about 20 generations with their tests


def is_worth_a_round(state: BudgetState, candidates: dict[str, Json], bracket_seconds: float) -> bool:
    """Tell whether a bracket is to end with refinements. They gain nothing with discrete actions."""
    plan = state.plan
    ledger = state.ledger
    if not any(options.get("algorithm") == ALGORITHM for options in candidates.values()):
        return False
    if (
        plan.run.cluster
        or plan.run.base
        or plan.facts is None
        or plan.facts.actions != "gaussian"
        or not ledger.episode_steps
    ):
        return False
    steps = schedule.FRACTIONS_WITH_REFINEMENT[-1] * bracket_seconds / ledger.step_seconds
    return get_race_profile(plan.run).can_be_refined and steps >= MIN_EPISODES * ledger.episode_steps


def choose_survivors(state: BudgetState, bracket: Bracket) -> list[TrialRecord]:
    """Replace each survivor by its refinement, if it can have one. Spare places refine the best with other seeds."""
    ledger = state.ledger
    places = bracket.sizes[-1]
    last_survivors = standings.choose_last_survivors(ledger.get_trials(bracket.survivors), bracket.sizes[-2])[:places]
    chosen = [_add_refinement(state, bracket, each) or each for each in last_survivors]
    ranked = standings.rank_trials(ledger.get_trials(bracket.numbers))
    best = next((each for each in ranked if _can_be_refined(state, each)), None)
    while best and len(chosen) < places and (further := _add_refinement(state, bracket, best)):
        chosen.append(further)
    return chosen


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


def _can_be_refined(state: BudgetState, trial: TrialRecord) -> bool:
    return state.find_profile(trial).can_be_refined and trial.score is not None


def _add_refinement(state: BudgetState, bracket: Bracket, parent: TrialRecord) -> TrialRecord | None:
    """Store the parent's best policy, as the parent may go on in a later bracket, and add a trial that starts there."""
    if not _can_be_refined(state, parent):
        return None
    ledger = state.ledger
    number = len(ledger.trials) + 1
    is_best_checkpoint = parent.number == ledger.best and ledger.best_checkpoint.is_delivered
    place = state.directory if is_best_checkpoint else state.locate(parent.number)
    with suppress(ConfigError, OSError):  # the parent goes on instead, and reports a full disk
        source.read(str(place)).write(state.locate_start(number))
        count = 1 + sum(each.parent == parent.number for each in ledger.trials)
        trial = TrialRecord(
            number,
            f"{parent.name}, refinement {count}",
            {"algorithm": ALGORITHM, "seed": state.derive_seed(number)},
            cores=1,
            learner=find_learner(ALGORITHM).race_profiles[0].name,
            speed=1 / ledger.step_seconds,
            core_seconds=parent.core_seconds,
            parent=parent.number,
        )
        ledger.trials.append(trial)
        bracket.numbers.append(number)
        return trial
    return None
