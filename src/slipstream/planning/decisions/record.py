"""A decision: its condition, what it sets, its reason, and its benchmark. Options have their dotted names."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from typing import Any

from slipstream.config.contracts import Algorithm
from slipstream.config.facts import Facts
from slipstream.planning.plan import OptionSource, Origin

Options = dict[str, Any]
Derived = tuple[Options, list[str]]  # and lines for the user


@dataclass(frozen=True)
class Case:
    """What a decision can look at.

    Attributes:
        asked: the user's options, and the network for tables if it has been chosen.
        algorithm: the run's, or the built-in one whose defaults it takes.
        tuned_as: the built-in algorithm whose own decisions apply; empty if those of none do.
        own_rule: the `derive_defaults` of a custom algorithm.
        chosen: the options that earlier decisions have set.
    """

    facts: Facts
    asked: Options
    algorithm: Algorithm
    tuned_as: str = ""
    own_rule: Callable[[Facts, Options], Derived] | None = None
    own_torso: bool = False
    takes_tables: bool = False
    chosen: Options = field(default_factory=dict)

    def get(self, option: str, default: object = None) -> Any:  # of the option's own type
        """Return the value that an option has so far."""
        return self.asked.get(option, self.chosen.get(option, default))


@dataclass(frozen=True)
class When:
    """A condition, in words and as a function. `~` negates it, and `otherwise` are the words for that."""

    text: str
    holds: Callable[[Case], object]
    otherwise: str = ""

    def __invert__(self) -> When:
        return When(self.otherwise or f"no {self.text}", lambda case: not self.holds(case), self.text)

    def __or__(self, other: When) -> When:
        return When(f"{self.text} or {other.text}", lambda case: self.holds(case) or other.holds(case))


@dataclass(frozen=True)
class Formula:
    """A value that depends on the case, in words and as a function."""

    text: str
    compute: Callable[[Case], object]


@dataclass(frozen=True)
class Decision:
    """A later decision overrides an earlier one, and the user's options override all.

    Attributes:
        when: all of these must hold.
        sets: a constant or a `Formula` for each option. A formula sees the options before it.
        benchmark: the module of `benchmarks/` in which a change of it is to be measured; empty if there is none.
        note: a line that the user should read at the start of training; it sees the decision's own options.
        algorithms: it is only for these; by default for all whose kind of learner lists it.
    """

    name: str
    when: tuple[When, ...]
    sets: Options
    reason: str
    benchmark: str = ""
    note: str | Callable[[Case], str] = ""
    algorithms: tuple[str, ...] = ()

    def applies_to(self, case: Case) -> bool:
        """Tell whether its condition holds."""
        if self.algorithms and case.tuned_as not in self.algorithms:
            return False
        return all(condition.holds(case) for condition in self.when)

    def decide(self, case: Case) -> Derived:
        """Compute its options and its note."""
        case = replace(case, chosen=dict(case.chosen))
        for option, value in self.sets.items():
            case.chosen[option] = value.compute(case) if isinstance(value, Formula) else value
        note = self.note if isinstance(self.note, str) else self.note(case)
        return {option: case.chosen[option] for option in self.sets}, [note] if note else []


@dataclass(frozen=True)
class Derivation:
    """Derived options, the origin of each, and the lines that the user should read."""

    options: Options
    origins: dict[str, Origin]
    notes: list[str]


def apply_decisions(decisions: Iterable[Decision], case: Case) -> Derivation:
    """Take the decisions whose conditions hold, in their order."""
    origins: dict[str, Origin] = {}
    notes: list[str] = []
    for decision in decisions:
        if decision.applies_to(case):
            options, lines = decision.decide(case)
            case = replace(case, chosen=case.chosen | options)
            origins |= dict.fromkeys(options, Origin(OptionSource.DERIVED, decision.reason, decision.name))
            notes += lines
    return Derivation(case.chosen, origins, notes)


def restrict_decisions(
    algorithms: tuple[str, ...], *decisions: Decision, when: tuple[When, ...] = ()
) -> list[Decision]:
    """Make decisions those of some algorithms, under further conditions that they have in common."""
    return [replace(each, algorithms=each.algorithms or algorithms, when=when + each.when) for each in decisions]
