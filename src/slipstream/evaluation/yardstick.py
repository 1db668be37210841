"""Applies the `scenarios`, `metrics` and `constraints` that `evaluate` is given to a run's own."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from typing import Any

from slipstream.assembly.user_objects import separate_large_arguments
from slipstream.config.metrics import list_constraints, normalize_constraints, normalize_metrics
from slipstream.config.run import Run, UserObjects
from slipstream.config.scenario_lists import (
    SPLITS,
    Split,
    find_split,
    list_scenarios,
    normalize_scenarios,
    select_split,
)
from slipstream.errors import ConfigError
from slipstream.evaluation.opponents import Opponents


def apply_scenarios(run: Run, objects: UserObjects, scenarios: object, default: Split) -> tuple[Run, str]:
    """Return the options that play them, and the name of the run's list if they are one."""
    if isinstance(scenarios, str) and scenarios in SPLITS:
        if scenarios not in run.scenarios:
            raise ConfigError(
                f"scenarios: the run has no list {scenarios}; it has {', '.join(run.scenarios) or 'none'}"
            )
        return replace(run, scenarios={"train": run.scenarios[scenarios]}), scenarios
    if scenarios is None:
        return select_split(run, default), find_split(run, default)
    given = replace(run, scenarios=normalize_scenarios(scenarios))
    split = find_split(given, default) if len(given.scenarios) > 1 else ""
    return separate_large_arguments(select_split(given, default), objects), split


def apply_metrics(run: Run, objects: UserObjects, metrics: object, constraints: object) -> Run:
    """Add metrics and constraints, or replace those of the same names."""
    run = replace(run, metrics=run.metrics | normalize_metrics(metrics))
    run = replace(run, constraints=run.constraints | normalize_constraints(constraints))
    return separate_large_arguments(run, objects) if metrics else run


def count_episodes(run: Run, objects: UserObjects, episodes: int | None, is_given: bool) -> int | None:
    """A list is played once. A single scenario is repeated if `episodes` ask for that, or as in the run's verdict."""
    count = len(list_scenarios(run, objects))
    if count > 1 and episodes not in (None, count):
        raise ConfigError(
            f"episodes: {episodes} does not fit {count} scenarios, each of which is played once; list a scenario with "
            "several seeds to repeat it"
        )
    return episodes or (count if count > 1 or is_given else None)


def find_limiting_controller(run: Run, objects: UserObjects, replaced: Collection[str]) -> tuple[str, Any]:
    """Name the player whose means are limits of the run, and return it if it is a controller that is at hand."""
    if not any(each.is_relative and each.metric.name not in replaced for each in list_constraints(run)):
        return "", None
    opponents = Opponents(run, objects)
    first = next(iter(opponents), "")
    return first.removeprefix("the controller ").removeprefix("the policy "), opponents.controllers.get(first)
