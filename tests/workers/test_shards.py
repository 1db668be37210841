"""A learner on several cores: the same gradient, the same bits on any number of cores, and the plan's choice."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from kernels import HEADS, WIDTH, kernels, needs_kernels, random_rollout
from plans import plan_for
from plants import Masked, Valve

import slipstream as ss
from slipstream.algos.compiled import ppo
from slipstream.config.facts import Facts
from slipstream.config.options import Net
from slipstream.config.run import Run
from slipstream.examination import probe
from slipstream.examination.planning import make_plan, make_request
from slipstream.nets.kernels.policy import CompiledPolicy
from slipstream.planning.completion import complete_run
from slipstream.planning.resolver import resolve_again
from slipstream.planning.throughput import count_batch_samples
from slipstream.store import recording
from slipstream.system import resources
from slipstream.workers.updates import bursts, shards

pytestmark = needs_kernels
SMALL: dict[str, Any] = {"backend": "thread", "show": "none", "verdict": False, "workers": 2, "total_steps": 3_000}


def make_learner(seed: int, count: int) -> tuple[shards.ShardedBackward, CompiledPolicy, ppo.Data]:
    options = {"workers": 2, "split": {"shards": count}, "algo": {"normalize_advantages": False, "minibatches": 2}}
    run = plan_for("Plant", options, Facts("categorical")).run
    head = HEADS[seed % 4]
    policy = CompiledPolicy(kernels(), (WIDTH,), head, Net(torso="mlp", hidden=(16, 9), critic="separate"))
    policy.flat.initialize(seed, 0.0)
    learner = shards.ShardedBackward(run, policy)
    rng = np.random.default_rng(seed)
    return learner, policy, ppo.prepare(run.algo, learner.get_network(), random_rollout(rng, head), rng)


@pytest.mark.parametrize(("seed", "count"), list(enumerate([2, 3, 5, 64])))
def test_the_shards_sum_to_the_whole_gradient(seed: int, count: int) -> None:
    learner, policy, data = make_learner(seed, count)
    batch = ppo.minibatch(data, 1)
    terms = learner.compute_gradient(batch, 0, dict, ())
    gradient = policy.flat.gradient.copy()
    expected = ppo.differentiate(learner.run.algo, policy, batch, 0, learner.run.total_steps)
    assert np.abs(gradient).max() > 0.01
    np.testing.assert_allclose(gradient, policy.flat.gradient, atol=1e-5, rtol=1e-4)
    assert (terms["loss"], terms["approx_kl"]) == pytest.approx((expected["loss"], expected["approx_kl"]), abs=1e-5)


def test_an_error_in_another_thread_is_raised(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shards, "count_usable_cores", lambda: 2)
    learner, _, data = make_learner(0, 2)
    columns = data["order"][0].copy()
    columns[-1] = 10**6
    with pytest.raises(ValueError, match="take requires"):
        learner.compute_gradient((data, columns, None), 0, dict, ())


@pytest.mark.slow
@pytest.mark.parametrize("env", [Valve, Masked])
def test_the_record_is_the_same_on_any_cores_and_without_bursts(
    env: type, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    records = []
    for cores, burst_weights in ((1, 10**6), (2, 10**6), (64, 10**6), (3, 0)):
        monkeypatch.setattr(shards, "count_usable_cores", lambda cores=cores: cores)
        monkeypatch.setattr(bursts, "MAX_BURST_WEIGHTS", burst_weights)
        result = ss.train(env, run=tmp_path / str(cores), split={"schedule": "rounds", "shards": 4}, **SMALL)
        entries = recording.read(result.directory / "schedule.bin")
        records.append((entries["loss"].tobytes(), ss.load(result).weights.tobytes()))
    assert len(set(records)) == 1
    assert ss.evaluate(result, 20).mean > 7
    assert ss.replay(tmp_path / "64").identical


@pytest.mark.trains
def test_shards_that_cannot_act_get_a_warning(tmp_path: Path) -> None:
    options = SMALL | {"total_steps": 200, "algorithm": "impala", "split": {"shards": 2}}
    result = ss.train(Valve, run=tmp_path / "run", **options)
    assert "split.shards: 2 changes nothing" in (result.directory / "log.jsonl").read_text()


def plan_on(cores: int, step_seconds: float, threads_per_core: int = 1, **options: Any) -> Run:
    facts = Facts("gaussian", features=8, dimensions=1, batched_step_seconds=step_seconds)
    plan = plan_for("Plant", {"total_steps": 30_000_000, **options}, facts)
    machine = replace(
        plan.machine, time_gradient=lambda *_: 2e-6, time_overhead=None, threads_per_core=threads_per_core
    )
    return complete_run(resolve_again(replace(plan, machine=machine), cores=cores).run)


@pytest.mark.parametrize("cores", [2, 5, 8, 16, 64])
def test_the_plan_keeps_the_batch_and_fits_the_cores(cores: int) -> None:
    for seconds in (2e-6, 20e-6, 2e-3):
        run = plan_on(cores, seconds)
        assert (count_batch_samples(run), run.updates_per_batch) == (7_680, 32)
        assert run.worker_count + run.split.shards <= max(cores, 3)


def test_the_cores_go_where_the_time_does() -> None:
    cheap, usual, slow = (plan_on(64, seconds) for seconds in (2e-6, 20e-6, 2e-3))
    assert cheap.worker_count < usual.worker_count < slow.worker_count
    assert cheap.worker_count + cheap.split.shards < 32
    assert usual.split.shards > 2
    assert slow.split.shards == 1
    assert plan_on(64, 20e-6, split={"shards": 1}).worker_count < usual.worker_count
    assert plan_on(64, 20e-6, workers=3).split.shards == 1


@pytest.mark.heavy
def test_a_large_machine_measures_the_cost_of_a_step(monkeypatch: pytest.MonkeyPatch) -> None:
    request, objects = make_request(Valve, None, {"backend": "thread"})
    for cores in (2, 16):
        monkeypatch.setattr(probe, "count_usable_cores", lambda cores=cores: cores)
        assert (make_plan(request, objects).facts.batched_step_seconds > 0) == (cores == 16)


def test_a_shard_takes_a_physical_core(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for cpu in range(4):
        (tmp_path / f"cpu{cpu}/topology").mkdir(parents=True)
        (tmp_path / f"cpu{cpu}/topology/thread_siblings_list").write_text(f"{cpu % 2},{cpu % 2 + 2}\n")
    for allowed, threads in (({0, 1, 2, 3}, 2), ({0, 1}, 1), ({7}, 1)):
        monkeypatch.setattr(resources, "list_allowed_cores", lambda cores=allowed: cores)
        assert resources.count_threads_per_core(tmp_path) == threads
    physical, shared = (plan_on(8, 20e-6, threads_per_core=threads) for threads in (1, 2))
    assert physical.worker_count + 2 * physical.split.shards > 8
    assert shared.worker_count + 2 * shared.split.shards <= 8
