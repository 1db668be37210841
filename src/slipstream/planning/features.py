"""Finds the optional features that a run uses, among the folders of `training/features/`."""

from __future__ import annotations

import functools
from typing import Protocol

from slipstream import plugins
from slipstream.config.facts import Facts
from slipstream.config.run import Run
from slipstream.config.values import Json
from slipstream.planning.decisions.procedures import Procedure


class PlanHooks(Protocol):
    """The hooks that planning calls; `assembly/features.py` has all hooks, and explains them."""

    PROCEDURE: Procedure | None
    SECTION: str

    def check_options(self) -> None:
        """See `Feature.check_options`."""

    def adapt_facts(self, facts: Facts) -> Facts:
        """See `Feature.adapt_facts`."""

    def adapt_portfolio(self, portfolio: Json, facts: Facts | None) -> Json:
        """See `Feature.adapt_portfolio`."""

    def choose_options(self, facts: Facts | None, own_torso: bool) -> Json:
        """See `Feature.choose_options`."""


@functools.cache
def list_feature_names() -> list[str]:
    """List the folders of the features."""
    return sorted(file.parent.name for file in plugins.locate_folder("features").glob("*/hooks.py"))


def list_features(run: Run) -> list[PlanHooks]:
    """Make the hooks of each feature that the run uses. The others are not imported."""
    used = [name for name in list_feature_names() if plugins.load_module("features", name).is_used(run)]
    return [plugins.load_module("features", name, "hooks").Hooks(run) for name in used]
