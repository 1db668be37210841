"""The plan of a batched simulator counts steps, and not calls."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from slipstream.config.facts import Access, Facts, Machine
from slipstream.config.request import read_request
from slipstream.config.run import Run
from slipstream.planning.allotment import count_test
from slipstream.planning.completion import complete_run
from slipstream.planning.costs import Costs, TestCosts
from slipstream.planning.resolver import resolve
from slipstream.planning.throughput import Costs as LayoutCosts
from slipstream.planning.throughput import predict_actor_seconds, predict_learner_seconds

GRADIENT = 1e-6


def plan(step: float = 5e-6, cores: int = 2, size: int = 1_024, facts: Any = {}, **options: Any) -> Run:  # noqa: B006
    known = Facts("gaussian", features=8, dimensions=2, vector_size=size, step_seconds=step, batched_step_seconds=step)
    machine = Machine(cores, "", lambda run: True, time_gradient=lambda *_: GRADIENT)
    return resolve(read_request("Batch", options), Access(), replace(known, **facts), machine).run


@pytest.mark.parametrize("cores", [1, 2, 4, 8, 16, 64])
@pytest.mark.parametrize("step", [4e-6, 2e-5, 2e-4])
def test_the_learner_keeps_up_with_the_actors(step: float, cores: int) -> None:
    run = complete_run(plan(step, cores))
    costs = LayoutCosts(step, GRADIENT)
    assert (run.algorithm, run.copies, run.split.schedule) == ("ppo", 1_024, "rounds")
    assert run.worker_count + run.split.shards <= cores + 1
    sharing = 2 if run.worker_count == cores == 2 else 1
    assert predict_learner_seconds(run, costs) < 1.2 * sharing * predict_actor_seconds(run, costs)


def test_costlier_steps_get_more_epochs_and_stated_options_hold() -> None:
    assert [plan(step).algo.epochs for step in (1e-7, 5e-6, 1e-4)] == [1, 2, 8]
    assert plan(1e-7, total_steps=100_000).algo.epochs == 8
    run = plan(workers=3, **{"algo.epochs": 5, "algo.minibatches": 7})
    assert (run.workers, run.algo.epochs, run.algo.minibatches) == (3, 5, 7)


@pytest.mark.parametrize("algorithm", ["ppo", "sac", "cmaes"])
def test_one_process_owns_a_simulator_on_a_gpu(algorithm: str) -> None:
    assert plan(cores=16, facts={"is_on_device": True}, algorithm=algorithm).workers == 1


def test_a_batch_on_a_gpu_gets_tens_of_updates() -> None:
    run = plan(cores=16, size=4_096, facts={"is_on_device": True}, device="cuda")
    assert (run.workers, run.updates_per_batch) == (1, 20)
    assert run.total_steps > 100 * run.copies * run.algo.rollout_steps


def test_pure_functions_get_few_copies_for_few_steps() -> None:
    functional = {"size": 256, "facts": {"is_resizable": True}}
    assert plan(**functional).copies == 256
    assert plan(**functional, copies=100).copies == 100
    assert plan(**functional, total_steps=20_000).copies < 32


@pytest.mark.parametrize("seconds", [2.6, 5.0, 11.0, 30.0])
def test_a_test_fits_whole_rounds_into_its_time(seconds: float) -> None:
    test = TestCosts(100, (1 / 256,) * 2, has_question=True, most=1_000, own_players=1, baselines=5, batch=256)
    counts = count_test(seconds, True, 10**6, Costs(step_seconds=4e-5, test=test))
    rounds = 2 * -(-counts.episodes // 256) + bool(counts.own_episodes) + 5 * bool(counts.baseline_episodes)
    assert counts.episodes >= 256
    assert rounds <= seconds
