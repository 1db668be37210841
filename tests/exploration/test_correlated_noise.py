"""Correlated action noise keeps the policy's distribution, and belongs to the run's seed."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import numpy as np
import pytest

import slipstream as ss
from slipstream.exploration.action_noise import CorrelatedNoise
from slipstream.nets.distributions import Head, sample
from slipstream.store import checkpoint

STEPS, ROWS = 30, 5_000


@pytest.mark.parametrize("head", [Head("gaussian", (1, 1)), Head("mixed", (3,), 2)], ids=lambda head: head.kind)
def test_each_action_has_the_policys_distribution_and_the_noise_is_correlated_within_a_rollout(head: Head) -> None:
    noise, rng = CorrelatedNoise(head, 0.3, STEPS, partial(sample, head)), np.random.default_rng(0)
    params = np.tile(np.float32([*[0] * head.choices, 1, -2, np.log(0.5), np.log(3)]), (ROWS, 1))
    mask = np.tile([True, False, True], (ROWS, 1)) if head.choices else None
    actions = np.stack([noise(params, rng, mask) for _ in range(STEPS + 1)])
    unit = (actions[..., -2:] - [1, -2]) / [0.5, 3]
    assert unit.mean(1) == pytest.approx(0, abs=0.05)
    assert unit.std(1) == pytest.approx(1, abs=0.05)
    for lag in (1, 20):
        assert (unit[0] * unit[lag]).mean() == pytest.approx(0.3 * 0.95**lag, abs=0.04)
    assert (unit[-2] * unit[-1]).mean() == pytest.approx(0, abs=0.04)  # the next rollout
    assert (unit[..., 0] * unit[..., 1]).mean() == pytest.approx(0, abs=0.02)
    assert not head.choices or set(actions[..., 0].ravel()) == {0, 2}


@pytest.mark.guarantee
@pytest.mark.slow
def test_it_changes_a_run_and_survives_a_resume(tmp_path: Path) -> None:
    def train(name: str, steps: int, fraction: float) -> Path:
        options = {"algorithm": "ppo", "workers": 1, "stagger": 0, "algo.schedule_steps": 4_000}
        options["correlated_noise"] = fraction
        return ss.train("Pendulum-v1", total_steps=steps, run=tmp_path / name, show="none", **options).directory

    whole, white, halves = train("whole", 3_000, 0.5), train("white", 3_000, 0.0), train("halves", 1_400, 0.5)
    ss.resume(halves, total_steps=3_000, show="none")
    weights = [checkpoint.load_newest(run).arrays["weights"] for run in (whole, white, halves)]
    assert [np.array_equal(weights[0], other) for other in weights[1:]] == [False, True]
    assert ss.replay(whole).identical


@pytest.mark.heavy
@pytest.mark.parametrize("fraction", [-0.1, 1.0, float("nan")])
def test_other_values_than_fractions_are_refused(fraction: float, tmp_path: Path) -> None:
    with pytest.raises(ss.ConfigError, match="correlated_noise"):
        ss.train("Pendulum-v1", correlated_noise=fraction, run=tmp_path / "run")
