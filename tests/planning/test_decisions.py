"""Every derived option comes from a named decision that declares it."""

from __future__ import annotations

from contextlib import suppress
from importlib.util import find_spec

import pytest

from benchmarks.structure.plans import draw_inputs
from slipstream.errors import ConfigError
from slipstream.planning.catalogue import list_decisions, list_procedures
from slipstream.planning.plan import OptionSource
from slipstream.planning.resolver import resolve


def test_names_are_unique_and_benchmarks_exist() -> None:
    records = [*list_decisions(), *list_procedures()]
    assert len({record.name for record in records}) == len(records)
    for record in records:
        assert not record.benchmark or find_spec(f"benchmarks.{record.benchmark}"), record.name


@pytest.mark.heavy
def test_each_derived_option_names_a_decision_that_declares_it() -> None:
    declared = {each.name: list(each.sets) for each in list_decisions()}
    declared |= {each.name: each.sets.split() for each in list_procedures()}
    taken = set()
    for seed in range(200):
        with suppress(ConfigError):
            for option, origin in resolve(*draw_inputs(seed)).origins.items():
                if origin.source is OptionSource.DERIVED:
                    assert option in declared[origin.decision], seed
                    taken.add(origin.decision)
    assert len(taken) > 60
