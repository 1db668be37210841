"""Batched simulators through training, the verdict and the exports. `make test-jax` has the real libraries."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pytest

import slipstream as ss
from slipstream.config.facts import SLOW_OPENING_SECONDS
from slipstream.config.files import load_config
from tests.support.batches import PI, Carts, IsaacCarts, OnceCarts, OnceCpuCarts, SlowCarts

pytestmark = pytest.mark.trains


def play_alone(policy: Any, episodes: int = 100) -> float:
    """Return the mean return in a plain loop, with only the policy's entry of the observation."""
    env = Carts(1)
    total = 0.0
    for seed in range(episodes):
        obs, _ = env.reset(seed=seed)
        policy.reset()
        ended = False
        while not ended:
            obs, reward, terminated, truncated, _ = env.step(np.reshape(policy.act({"policy": obs[0]}), (1, 1)))
            total += reward[0]
            ended = terminated[0] or truncated[0]
    return total / episodes


@pytest.mark.guarantee
def test_a_privileged_critic_wins_and_its_policy_needs_no_privileged_entry(tmp_path: Path) -> None:
    run = ss.train(IsaacCarts, against=PI, total_steps=100_000, run=tmp_path / "run", show="none")
    policy = ss.load(run)
    assert (policy.run.privileged, policy.run.net.critic) == (("critic",), "central")
    assert run.verdict.outcome == "won"
    assert play_alone(policy) == pytest.approx(run.verdict.mean, abs=0.5)
    assert ss.replay(run).identical
    obs = {"policy": np.float32([0.4, 0.1])}
    action = policy.act(obs)
    np.testing.assert_array_equal(policy.act(obs | {"critic": np.float32([7, 8, 9])}), action)
    np.testing.assert_array_equal(ss.load(policy.save(tmp_path / "p.safetensors")).act(obs), action)
    np.testing.assert_allclose(policy.as_module()({"policy": obs["policy"][None]})[0], action, atol=1e-5)
    for kind in ("numpy", "c", "torchscript"):
        exported = ss.export(run, kind).file
    scripted = pytest.importorskip("torch").jit.load(exported)
    inputs = pytest.importorskip("torch").from_numpy(obs["policy"][None])
    np.testing.assert_allclose(scripted(inputs)[2][0].detach(), action, atol=1e-5)


@pytest.mark.guarantee
def test_a_tuning_plays_its_generations_as_one_batch(tmp_path: Path) -> None:
    run = ss.train(IsaacCarts, base=PI, tune=["kp", "ki"], total_steps=30_000, run=tmp_path / "run", show="none")
    assert run.verdict.outcome == "won"
    assert play_alone(ss.load(run)) == pytest.approx(run.verdict.mean, abs=0.5)
    assert ss.replay(run).identical


@pytest.mark.slow
@pytest.mark.parametrize(
    "options",
    [
        {"base": PI, "total_steps": 60_000},
        {"base": PI, "algorithm": "cmaes", "residual": {"form": "input"}, "total_steps": 15_000},
        {"against": PI, "algorithm": "cmaes", "total_steps": 60_000},
        {"against": PI, "algorithm": "lqr", "total_steps": 3_000},
        pytest.param({"against": PI, "algorithm": "mbpg", "total_steps": 8_000}, marks=pytest.mark.slow),
        pytest.param({"against": PI, "algorithm": "sac", "total_steps": 20_000}, marks=pytest.mark.slow),
        pytest.param({"base": PI, "time_budget": 20}, marks=[pytest.mark.slow, pytest.mark.quiet]),
    ],
    ids=["correction", "input", "cmaes", "lqr", "mbpg", "sac", "budget"],
)
def test_each_learner_beats_the_controller_in_a_batch(tmp_path: Path, options: dict[str, Any]) -> None:
    run = ss.train(partial(Carts, keeps_finals=False), run=tmp_path / "run", show="none", **options)
    assert run.verdict.outcome == "won"
    if "base" in options:
        assert ss.export(run, "numpy").observations


@pytest.mark.slow
@pytest.mark.parametrize(
    "options",
    [
        {"kernels": False},
        pytest.param({"algorithm": "sac", "kernels": False}, marks=pytest.mark.slow),
        pytest.param({"algorithm": "impala", "kernels": False, "net": {"core": "lstm"}}, marks=pytest.mark.slow),
        pytest.param({"algorithm": "a3c", "explore": "rnd", "net": {"core": "attention"}}, marks=pytest.mark.slow),
    ],
)
def test_a_simulator_may_set_the_default_device_of_torch(tmp_path: Path, options: dict[str, Any]) -> None:
    env = partial(IsaacCarts, 8, device_of_torch="meta")
    assert ss.train(env, total_steps=3_000, verdict=False, run=tmp_path / "run", show="none", **options).updates


@pytest.mark.parametrize(
    "options",
    [
        {"against": PI, "evaluate_env_kwargs": {"copies": 32}},
        pytest.param({"against": PI}, marks=pytest.mark.slow),
        pytest.param({"against": PI, "evaluate_every": 20_000}, marks=pytest.mark.slow),
        pytest.param({"base": PI, "tune": ["kp", "ki"]}, marks=pytest.mark.slow),
    ],
    ids=["test data", "kept", "periodic", "tuning"],
)
def test_no_process_opens_a_simulator_on_a_gpu_twice(tmp_path: Path, options: dict[str, Any]) -> None:
    run = ss.train(OnceCarts, total_steps=60_000, run=tmp_path / "run", show="none", **options)
    assert load_config(run.directory / "config.yaml").keep_open
    assert "has had its simulation" not in (tmp_path / "run/log.jsonl").read_text()
    assert run.verdict.outcome == "won"


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "is_kept"), [(OnceCpuCarts, False), (SlowCarts, True)])
def test_a_process_is_kept_only_if_it_can_open_its_batch_again(kind: type, is_kept: bool, tmp_path: Path) -> None:
    env = partial(kind, seconds=2 * SLOW_OPENING_SECONDS)
    run = ss.train(env, against=PI, total_steps=60_000, run=tmp_path / "run", show="none")
    assert load_config(run.directory / "config.yaml").measured.keep_workers == is_kept
    assert "has had its simulation" not in (tmp_path / "run/log.jsonl").read_text()
    assert run.verdict.outcome == "won"
