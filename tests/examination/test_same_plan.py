"""`check` shows the plan that `train` makes, on a machine of any size."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from own_envs import Target

import slipstream as ss
from slipstream.config.files import run_to_dict
from slipstream.examination import planning, probe
from slipstream.examination.step_cost import StepCost
from slipstream.planning.completion import complete_run
from slipstream.planning.throughput import MIN_CORES
from slipstream.training.opening import finalize_plan

STEP_SECONDS = 40e-6
OPTIONS = {"total_steps": 500_000, "env_kwargs": {"discrete": False}, "backend": "process"}


@pytest.mark.parametrize("cores", [1, 2, 4, 5, 8, 16, 32, 64])
@pytest.mark.heavy
@pytest.mark.exhaustive(keep=3)
def test_check_and_train_have_one_plan(cores: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """The measured times are replaced by constants, as two measurements differ."""
    for module in (planning, probe):
        monkeypatch.setattr(module, "count_usable_cores", lambda: cores)
    monkeypatch.setattr(planning, "measure_free_memory", lambda: 2.0**20)
    monkeypatch.setattr(StepCost, "seconds", property(lambda _: STEP_SECONDS))
    monkeypatch.setattr(StepCost, "waits", property(lambda _: False))
    monkeypatch.setattr(StepCost, "expensive", property(lambda _: False))
    monkeypatch.setattr(probe, "ProcessPool", lambda room, _: probe.ThreadPool(room))  # where the constants hold
    timed = SimpleNamespace()
    describe = planning.describe_machine
    monkeypatch.setattr(planning, "describe_machine", lambda: vars(timed).setdefault("machine", describe()))

    shown = ss.check_env(Target, **OPTIONS)
    request, objects = planning.make_request(Target, None, OPTIONS)
    plan = finalize_plan(planning.make_plan(request, objects), objects, None)

    assert plan.facts is not None
    assert bool(plan.facts.batched_step_seconds) == (cores >= MIN_CORES)
    assert shown.config == run_to_dict(complete_run(plan.run))
