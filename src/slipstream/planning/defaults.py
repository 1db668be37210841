"""The configuration of an environment without a preset: the decisions of its kind of learner, applied to its facts."""

from __future__ import annotations

from dataclasses import replace

from slipstream.config.facts import Facts
from slipstream.config.registry import find_algorithm, get_defaults_name
from slipstream.planning.decisions.record import Case, Derivation, Options, apply_decisions
from slipstream.planning.decisions.steps import STEP_DECISIONS
from slipstream.planning.decisions.tables import settle_tables
from slipstream.planning.learner_kind import find_learner


def derive(algorithm: str, facts: Facts, asked: Options, own_torso: bool = False) -> Derivation:
    """Derive the options that lie under `asked`."""
    learner = find_learner(algorithm)
    original = get_defaults_name(algorithm)
    case = Case(facts, asked, find_algorithm(original), own_torso=own_torso, takes_tables=learner.takes_tables)
    if is_tuned(algorithm):
        own_rule = learner.algorithm.derive_defaults
        case = replace(case, own_rule=own_rule, tuned_as="" if own_rule else original)
    if asked.get("hierarchy.every"):  # its subgoals are in raw units, and a trained low level must fit
        derived = apply_decisions(STEP_DECISIONS, case)
        derived.notes.insert(0, "a hierarchical agent has the algorithm's own defaults")
    else:
        derived = apply_decisions(learner.decisions, settle_tables(case))
    if learner.trains_network:
        derived.notes.extend(_list_open_questions(facts, asked, derived.options, own_torso))
    return derived


def is_tuned(algorithm: str) -> bool:
    """Tell whether an algorithm's hyperparameters are derived, by its `derive_defaults` or as a built-in one's."""
    own = find_algorithm(algorithm)
    if own.DEFAULTS_OF:
        return get_defaults_name(algorithm) == own.DEFAULTS_OF  # or else it lacks some of that one's hyperparameters
    return own.derive_defaults is not None


def _list_open_questions(facts: Facts, asked: Options, derived: Options, own_torso: bool) -> list[str]:
    """List the tests that were skipped and the findings that were not acted on, unless the user has decided."""
    notes = []
    for fact, option, subject, found in (
        ("hidden", "net.core", "an LSTM", bool(facts.hidden)),
        ("sparse", "explore", "an exploration bonus", facts.sparse is not None and not facts.goals),
    ):
        if fact == "hidden" and own_torso and option not in asked | derived:  # that network may be recurrent already
            if found:
                notes.append("random play suggests that the policy needs a recurrent state, as that of an LSTM")
        elif option not in asked and (why := facts.unmeasured.get(fact)):
            notes.append(f"the need for {subject} ({option}) was not tested, as {why}")
        elif found and option not in asked | derived:
            notes.append(f"random play suggests {subject} ({option}), which this configuration does not have")
    if why := facts.unmeasured.get("conflict"):
        notes.append(f"the independence of the environment's copies was not tested, as {why}")
    return notes
