"""The decision that a custom algorithm makes with its own `derive_defaults`."""

from __future__ import annotations

from slipstream.planning.decisions.conditions import HAS_MLP
from slipstream.planning.decisions.record import Case, Decision, Derived, When


class OwnRule(Decision):
    """Its options are known only when it is taken."""

    def decide(self, case: Case) -> Derived:
        assert case.own_rule is not None
        options, lines = case.own_rule(case.facts, case.asked)
        if case.algorithm.has_loss and not HAS_MLP.holds(case):
            options = {name: value for name, value in options.items() if name not in ("net.hidden", "net.activation")}
        return options, lines


OWN_RULE = OwnRule(
    "own rule",
    when=(When("the algorithm has `derive_defaults`", lambda case: case.own_rule),),
    sets={},
    reason="from the algorithm's derive_defaults",
)
