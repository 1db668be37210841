"""The last round of a heat with continuous actions: the evolution strategy refines the policies of the finalists.

A policy gradient optimizes a noisy policy for a discounted return. The search adds a small correction to the frozen
network, and ranks it by the true return of the deterministic policy.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

from slipstream.assembly.fine_tuning import source
from slipstream.assembly.fine_tuning.inheritance import inherit_options
from slipstream.config.plan import Plan
from slipstream.config.portfolio import POLICY_GRADIENT, SEARCH, TABLES, classify_learner
from slipstream.config.values import Json
from slipstream.errors import ConfigError
from slipstream.training.race import schedule, standings
from slipstream.training.race.ledger import Attempt, Heat
from slipstream.training.race.state import BudgetState

ALGORITHM = "cmaes"
REFINED_LEARNERS = (POLICY_GRADIENT.name, TABLES.name)
MIN_EPISODES = 500  # of one refinement, which are about 20 generations with their tests


def is_worth_a_round(state: BudgetState, candidates: dict[str, Json], heat_seconds: float) -> bool:
    """Tell whether a heat is to end with refinements. They gain nothing with discrete actions."""
    plan = state.plan
    ledger = state.ledger
    if not any(options.get("algorithm") == ALGORITHM for options in candidates.values()):
        return False
    if plan.run.cluster or plan.facts is None or plan.facts.actions != "gaussian" or not ledger.episode_steps:
        return False
    steps = schedule.FRACTIONS_WITH_REFINEMENT[-1] * heat_seconds / ledger.step_seconds
    return classify_learner(plan.run).name in REFINED_LEARNERS and steps >= MIN_EPISODES * ledger.episode_steps


def choose_entrants(state: BudgetState, heat: Heat) -> list[Attempt]:
    """Replace each finalist by its refinement, if it can have one. Spare places refine the best with other seeds."""
    ledger = state.ledger
    places = heat.sizes[-1]
    finalists = standings.choose_finalists(ledger.get_attempts(heat.entrants), heat.sizes[-2])[:places]
    chosen = [_add_refinement(state, heat, each) or each for each in finalists]
    ranked = standings.rank_attempts(ledger.get_attempts(heat.members))
    best = next((each for each in ranked if _can_be_refined(each)), None)
    while best and len(chosen) < places and (further := _add_refinement(state, heat, best)):
        chosen.append(further)
    return chosen


def add_start(state: BudgetState, attempt: Attempt) -> tuple[Plan, Json]:
    """Return the plan and the options from which an attempt is resolved; those of a refinement name its start.

    Raises:
        ConfigError: the start cannot be read.
    """
    plan = state.plan
    if not attempt.parent:
        return plan, attempt.options
    options = attempt.options | {"init": str(state.locate_start(attempt.number).absolute())}
    inherited = inherit_options(source.read(options["init"]), plan.request.stated | options)
    return replace(plan, request=replace(plan.request, inherited=inherited)), options


def _can_be_refined(attempt: Attempt) -> bool:
    return attempt.learner in REFINED_LEARNERS and attempt.score is not None


def _add_refinement(state: BudgetState, heat: Heat, parent: Attempt) -> Attempt | None:
    """Store the parent's best policy, as the parent may go on in a later heat, and add an attempt that starts there."""
    if not _can_be_refined(parent):
        return None
    ledger = state.ledger
    number = len(ledger.attempts) + 1
    is_champion = parent.number == ledger.best and ledger.champion.is_delivered
    place = state.directory if is_champion else state.locate(parent.number)
    with suppress(ConfigError, OSError):  # the parent goes on instead, and reports a full disk
        source.read(str(place)).write(state.locate_start(number))
        count = 1 + sum(each.parent == parent.number for each in ledger.attempts)
        attempt = Attempt(
            number,
            f"{parent.name}, refinement {count}",
            {"algorithm": ALGORITHM, "seed": state.derive_seed(number)},
            cores=1,
            learner=SEARCH.name,
            speed=1 / ledger.step_seconds,
            core_seconds=parent.core_seconds,
            parent=parent.number,
        )
        ledger.attempts.append(attempt)
        heat.members.append(number)
        return attempt
    return None
