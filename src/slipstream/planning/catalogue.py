"""Lists every automatic decision, for the manual."""

from __future__ import annotations

from slipstream import plugins
from slipstream.config.registry import list_built_in_names
from slipstream.planning.decisions.algorithms import CHOICES
from slipstream.planning.decisions.procedures import PROCEDURES, Procedure
from slipstream.planning.decisions.record import Decision
from slipstream.planning.features import list_feature_names
from slipstream.planning.learner_kind import find_learner


def list_decisions() -> list[Decision]:
    """List those of the built-in kinds of learner, each once, in the order in which they are taken."""
    learners = map(find_learner, ["ppo", "sac", *list_built_in_names("algorithm")])
    decisions = [*CHOICES, *(decision for learner in learners for decision in learner.decisions)]
    return list({id(decision): decision for decision in decisions}.values())


def list_procedures() -> list[Procedure]:
    """List those of the planner and of the optional features."""
    of_features = (plugins.load_module("features", name, "hooks").Hooks.PROCEDURE for name in list_feature_names())
    return [*PROCEDURES, *filter(None, of_features)]


def list_algorithms_of(decision: Decision) -> list[str]:
    """List the built-in algorithms that take a decision."""
    names = decision.algorithms or list_built_in_names("algorithm")
    return [name for name in names if decision in find_learner(name).decisions]
