"""A plan opens no more environments than fit into the memory, and counts only performance cores."""

from __future__ import annotations

import sys
from dataclasses import replace
from pathlib import Path

import gymnasium as gym
import numpy as np
import pytest
from plans import plan_for

import slipstream as ss
from slipstream.config import machine
from slipstream.config.facts import Facts
from slipstream.planning.completion import complete_run
from slipstream.planning.plan import Plan
from slipstream.planning.resolver import resolve_again
from slipstream.system import resources


def make_plan(options: dict, cores: int, free_mib: float) -> Plan:
    plan = plan_for("mine", options, Facts("categorical", copy_mib=128))
    return resolve_again(replace(plan, machine=replace(plan.machine, free_mib=free_mib)), cores=cores)


@pytest.mark.parametrize("algorithm", ["ppo", "a3c", "dqn"])
@pytest.mark.parametrize(("cores", "free_mib"), [(1, 600), (2, 1_024), (16, 4_096), (64, 4_096)])
def test_the_environments_fit(algorithm: str, cores: int, free_mib: int) -> None:
    plan = make_plan({"algorithm": algorithm}, cores, free_mib)
    run = complete_run(plan.run)
    assert 128 * run.workers * run.copies < free_mib
    assert not plan.warnings


def test_stated_workers_that_do_not_fit_get_a_warning() -> None:
    plan = make_plan({"workers": 8, "copies": 8}, 64, 4_096)
    assert (plan.run.workers, plan.run.copies) == (8, 8)
    assert "8 x 8 environments need about 8,288 MiB" in plan.warnings[0]


class Table(gym.Wrapper):
    def __init__(self) -> None:
        super().__init__(gym.make("CartPole-v1"))
        self.table = np.ones(64 * 2**20, np.uint8)


@pytest.mark.heavy
def test_a_copy_is_measured(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SLURM_MEM_PER_NODE", "400")
    report = ss.check_env(Table)
    assert report.config["workers"] * report.config["copies"] <= 4
    assert "an environment takes 6" in str(report)


@pytest.mark.parametrize(("second", "usable"), [("Efficiency", 6), ("Performance", 10)])
def test_only_performance_cores_count(
    second: str, usable: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    values = {"nperflevels": 2, "perflevel0.name": "Super", "perflevel0.logicalcpu": 6}
    values |= {"perflevel1.name": second, "perflevel1.logicalcpu": 4}
    answers = "".join(f"hw.{name}) echo {value};; " for name, value in values.items())
    (tmp_path / "sysctl").write_text(f'#!/bin/sh\ncase "$2" in {answers}*) exit 1;; esac\n')
    (tmp_path / "sysctl").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(machine, "list_allowed_cores", lambda: set(range(10)))
    monkeypatch.setattr(machine, "_read_cgroup_quotas", list)
    monkeypatch.setattr(machine, "count_performance_cores", resources.count_performance_cores.__wrapped__)
    with monkeypatch.context() as patch:
        patch.setattr(sys, "platform", "darwin")
        cores = machine.count_usable_cores()
    assert cores == usable
