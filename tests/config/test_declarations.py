"""What the options declare is true of a run, and is all that the checks need."""

from __future__ import annotations

from dataclasses import dataclass

import pytest

from slipstream.config.declarations import check_declared_ranges, option
from slipstream.config.files import run_from_dict
from slipstream.config.ranges import FRACTION
from slipstream.config.registry import get_hyperparameter_class, list_built_in_names
from slipstream.errors import ConfigError
from slipstream.planning.checks import explain_condition, list_run_settings
from slipstream.planning.completion import complete_run
from slipstream.planning.unused_options import Built

ALGORITHMS = list_built_in_names("algorithm")


@pytest.mark.parametrize("algorithm", ALGORITHMS)
def test_every_condition_names_an_attribute_and_every_default_is_in_its_range(algorithm: str) -> None:
    run = complete_run(run_from_dict({"algorithm": algorithm, "workers": 2}))
    built = Built(run, mlp=True, deviations=True, images=False, goals=False)
    hyperparameters = {name for each in ALGORITHMS for name in vars(get_hyperparameter_class(each)())}
    for setting in list_run_settings(run):
        declaration = setting.declaration
        if declaration.within is not None:
            declaration.within.check(setting.name, setting.default)
        for condition in (*declaration.needs, *declaration.acts_if):
            if condition.path.startswith("run.algo."):  # a misspelt one would hold for every algorithm
                assert condition.path.removeprefix("run.algo.") in hyperparameters
            if not condition.holds(run, built):
                assert "{" not in explain_condition(condition, run)


def test_a_subclass_keeps_the_range_of_a_default_that_it_changes() -> None:
    @dataclass(frozen=True)
    class Original:
        gamma: float = option(0.99, FRACTION)

    @dataclass(frozen=True)
    class Copy(Original):
        gamma: float = 0.9

    check_declared_ranges(Copy(), "algo.")
    with pytest.raises(ConfigError, match=r"algo\.gamma: 2 is not between 0 and 1"):
        check_declared_ranges(Copy(2), "algo.")
