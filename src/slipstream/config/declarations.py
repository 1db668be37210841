"""What an option declares beside its type and default: its range, its group, and the runs that it suits.

The checks, the help, the warnings of unused options, `resume` and policy files all read these declarations.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterator
from dataclasses import MISSING, dataclass, field, fields, is_dataclass, replace
from operator import attrgetter
from types import SimpleNamespace
from typing import Any, TypeVar

from slipstream.config.ranges import Range

Value = TypeVar("Value")
KEY = "declaration"  # in a field's metadata


@dataclass(frozen=True)
class Condition:
    """A statement about another part of the run; `requires` and `excludes` make one.

    Attributes:
        path: an attribute of `run`, or of the `built` network, such as `run.net.core`.
        otherwise: the message if the statement is false. It is formatted with `run`.
        among: the values of the attribute that count; default: every true one.
        expected: whether the attribute must have such a value, or must not.
        only_for: the option's own values to which the statement applies; default: all but its default.
        hides: hints do not suggest the option while the statement is false.
    """

    path: str
    otherwise: str
    among: tuple[object, ...]
    expected: bool
    only_for: tuple[object, ...] = ()
    hides: bool = False

    def holds(self, run: object, built: object = None) -> bool:
        """Tell whether the statement is true."""
        try:
            value = attrgetter(self.path)(SimpleNamespace(run=run, built=built))
        except AttributeError:
            if not self.path.startswith("run.algo."):
                raise
            return True  # it concerns a hyperparameter that this algorithm lacks
        if self.among:
            return (value in self.among) == self.expected
        return bool(value) == self.expected


def requires(
    path: str, otherwise: str, among: tuple[object, ...] = (), only_for: tuple[object, ...] = (), hides: bool = False
) -> Condition:
    """State that an attribute is true, or `among` some values."""
    return Condition(path, otherwise, among, True, only_for, hides)


def excludes(
    path: str, otherwise: str, among: tuple[object, ...] = (), only_for: tuple[object, ...] = (), hides: bool = False
) -> Condition:
    """State that an attribute is false, or not `among` some values."""
    return Condition(path, otherwise, among, False, only_for, hides)


@dataclass(frozen=True)
class Declaration:
    """The properties of one option. Those of a section, such as `replay`, apply to each of its options.

    Attributes:
        within: the range of its value, or of each of its values.
        group: where the help lists an option that is in no section.
        needs: the run is refused if the option is set and one of these is false.
        acts_if: the run warns if the option is set and one of these is false.
        fixed: the weights or the optimizer's state depend on it, so `resume` cannot change it. None: as its section.
        in_policy: a policy file holds it. None: as its section; False in such a section: the file has its default.
        recent: a user's copy of an algorithm's file may lack this hyperparameter, and still take its defaults.
        stands_alone: the `needs` of its section do not apply to it.
    """

    within: Range | None = None
    group: str = "general"
    needs: tuple[Condition, ...] = ()
    acts_if: tuple[Condition, ...] = ()
    fixed: bool | None = None
    in_policy: bool | None = None
    recent: bool = False
    stands_alone: bool = False


def option(
    default: Value,
    within: Range | None = None,
    *,
    group: str = "general",
    needs: tuple[Condition, ...] = (),
    acts_if: tuple[Condition, ...] = (),
    fixed: bool | None = None,
    in_policy: bool | None = None,
    documented: bool = True,
    recent: bool = False,
    stands_alone: bool = False,
    kw_only: Any = MISSING,  # a boolean; by default as its class says
) -> Value:
    """Declare a field of a dataclass as an option; see `Declaration`. Help leaves out one that is not `documented`."""
    declaration = Declaration(within, group, needs, acts_if, fixed, in_policy, recent, stands_alone)
    metadata = {KEY: declaration, "documented": documented}
    if isinstance(default, dict):
        factory: Callable[[], Value] = default.copy  # type: ignore[assignment]
        return field(default_factory=factory, kw_only=kw_only, metadata=metadata)
    return field(default=default, kw_only=kw_only, metadata=metadata)


def on_in_new_runs(documented: bool = False) -> bool:
    """Give the default of a hyperparameter in users' copies of tqc.py and cmaes.py."""
    return True


@functools.lru_cache(maxsize=64)
def read_declarations(cls: type) -> dict[str, Declaration]:
    """Return the declarations of a dataclass. A subclass that only changes a default keeps that of its superclass."""
    declarations = {}
    for superclass in filter(is_dataclass, reversed(cls.__mro__)):
        for each in fields(superclass):
            if KEY in each.metadata:
                declarations[each.name] = each.metadata[KEY]
    return declarations


@dataclass(frozen=True)
class Setting:
    """An option by its dotted name, with the value that a run gives it."""

    name: str
    value: object
    default: object
    declaration: Declaration

    def find_objection(self, conditions: tuple[Condition, ...], run: object, built: object = None) -> Condition | None:
        """Return the first of the conditions that applies to this value and is false."""
        for condition in conditions:
            if condition.only_for and self.value not in condition.only_for:
                continue
            if not condition.holds(run, built):
                return condition
        return None


def list_settings(
    options: object,
    prefix: str = "",
    section: Declaration | None = None,
    borrowed: dict[str, Declaration] | None = None,
) -> Iterator[Setting]:
    """List the options of a dataclass and of its sections. `borrowed` are by dotted name, for undeclared options."""
    section = section or Declaration()
    borrowed = borrowed or {}
    cls: type = type(options)
    declarations = read_declarations(cls)
    for each in fields(options):  # type: ignore[arg-type]
        name = prefix + each.name
        value = vars(options)[each.name]
        own = declarations.get(each.name) or borrowed.get(name, Declaration())
        if section.needs and not own.stands_alone:
            own = replace(own, needs=section.needs + own.needs)
        if section.fixed and own.fixed is None:
            own = replace(own, fixed=True)
        if is_dataclass(value):
            yield from list_settings(value, f"{name}.", own, borrowed)
        elif each.default_factory is MISSING:
            yield Setting(name, value, each.default, own)
        else:
            yield Setting(name, value, each.default_factory(), own)


def check_declared_ranges(options: object, prefix: str = "") -> None:
    """Raise ConfigError for the first option of a dataclass that is outside its range."""
    cls: type = type(options)
    for name, declaration in read_declarations(cls).items():
        if declaration.within is not None:
            declaration.within.check(prefix + name, vars(options)[name])
