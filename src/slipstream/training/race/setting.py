"""Describes a plan and its candidates to the scheduler, as plain records."""

from __future__ import annotations

from slipstream.assembly.policy_kind import name_algorithm
from slipstream.config.values import Json
from slipstream.planning.learner_kind import get_race_profile
from slipstream.planning.plan import Plan
from slipstream.planning.portfolio import label_candidate, list_wider_networks, load_least_steps, name_family
from slipstream.training.race.refinement import find_refiner
from slipstream.training.race.scheduling.messages import Candidate, Setting
from slipstream.training.race.state import BudgetState


def name_candidate(plan: Plan, key: str, options: Json) -> str:
    """Name a candidate of the portfolio by its algorithm and by what sets it apart."""
    algorithm = name_algorithm(options.get("algorithm", plan.run.algorithm), plan.run.update)
    label = label_candidate(plan, key, options)
    return f"{algorithm}, {label}" if label else algorithm


def describe_setting(state: BudgetState, portfolio: dict[str, Json]) -> Setting:
    """Make the setting of a race of these candidates."""
    plan = state.plan
    default = get_race_profile(plan.run)
    profiles = {default.name: default}
    least_steps = load_least_steps()
    candidates = []
    for key, options in portfolio.items():
        run = state.resolve_candidate(options)
        profile = get_race_profile(run)
        profiles.setdefault(profile.name, profile)
        name = name_candidate(plan, key, options)
        wider = list_wider_networks(plan, run)
        candidates.append(Candidate(name, options, profile.name, wider, name_family(run), least_steps.get(key, 0)))
    for trial in state.ledger.trials:
        if trial.learner not in profiles:
            profiles[trial.learner] = state.find_profile(trial)
    return Setting(
        candidates,
        profiles,
        plan.machine.cores,
        plan.machine.cores,
        state.end_of_training,
        plan.run.seed,
        fixed_steps=plan.run.total_steps if state.has_fixed_steps else 0,
        refiner=find_refiner(state, candidates),
    )
