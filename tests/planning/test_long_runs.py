"""The derived options of a large budget of cheap steps."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
from plans import plan_for

from slipstream.config.facts import Facts

PLANT = Facts("gaussian", features=6, dimensions=1)


def test_a_long_run_has_fresh_data_and_forgets() -> None:
    short = plan_for("Plant", {"total_steps": 300_000, "workers": 2}, PLANT).run
    long = plan_for("Plant", {"total_steps": 3_000_000, "workers": 2}, PLANT).run
    assert (short.algo.epochs, short.forgets, short.algo.bound_penalty, short.copies) == (10, False, 0, 8)
    assert (long.algo.epochs, long.forgets, long.algo.bound_penalty, long.copies) == (2, True, 1, 64)
    assert (short.correlated_noise, long.correlated_noise) == (0.3, 0)
    assert long.algo.barrier == 0 < plan_for("Plant", {}, Facts("categorical")).run.algo.barrier
    assert plan_for("Plant", {}, replace(PLANT, bounded=False)).run.algo.bound_penalty == 0


@pytest.mark.parametrize(
    "facts",
    [{"expensive": True}, {"waits": True}, {"costly_copies": True}, {"lockstep": 999}, {"agents": 3}, {"sparse": 0.0}],
)
def test_other_environments_keep_their_epochs(facts: dict[str, Any]) -> None:
    run = plan_for("Plant", {}, replace(PLANT, **facts)).run
    assert (run.algo.epochs, run.normalize_horizon) == (10, 0)


@pytest.mark.parametrize("options", [{"update": "hogwild"}, {"explore": "rnd"}, {"algo": {"magnet": 0.1}}])
def test_no_horizon_is_derived_that_would_have_no_effect(options: dict[str, Any]) -> None:
    assert plan_for("Plant", options, PLANT).run.normalize_horizon == 0
