"""Metrics, constraints, `robust` and the stress test in a batched simulator, through the verdict."""

from __future__ import annotations

from collections import deque
from pathlib import Path
from typing import Any

import numpy as np
import pytest

import slipstream as ss
from tests.support.batches import LENGTH, PI, Carts

pytestmark = pytest.mark.trains
LIMIT = 0.8  # of the sum of the squared actions; the best free policy needs about twice as much


class MeteredCarts(Carts):
    def step(self, actions: Any) -> tuple[Any, ...]:
        *results, info = super().step(actions)
        return *results, info | {"effort": actions[:, 0] ** 2}


class EndingCarts(MeteredCarts):
    """A cart observes its age, so a truncation would bootstrap from an age at which no step begins."""

    def step(self, actions: Any) -> tuple[Any, ...]:
        obs, reward, terminated, truncated, info = super().step(actions)
        return obs, reward, terminated | truncated, np.zeros_like(truncated), info


def play_alone(policy: Any, delay: int = 0, episodes: int = 200) -> tuple[float, float]:
    """Return the mean return and the mean effort in a plain loop."""
    env = MeteredCarts(1)
    total = effort = 0.0
    for seed in range(episodes):
        obs, _ = env.reset(seed=seed)
        policy.reset()
        commands: deque[Any] = deque(maxlen=delay + 1)
        for _ in range(LENGTH):
            commands.append(np.clip(np.reshape(policy.act(obs[0]), (1, 1)), -1, 1))
            obs, reward, _, _, info = env.step(commands[0])
            total += reward[0]
            effort += info["effort"][0]
    return total / episodes, effort / episodes


class Gentle(PI):
    def reset(self) -> None:
        self.integral = None


@pytest.mark.parametrize(
    ("options", "seeds"),
    [
        pytest.param({"total_steps": 150_000}, 1, id="ppo"),
        pytest.param({"algorithm": "cmaes", "total_steps": 200_000}, 5, id="cmaes", marks=pytest.mark.slow),
        pytest.param(
            {"algorithm": "sac", "total_steps": 120_000},
            1,
            id="sac",
            marks=[pytest.mark.slow, pytest.mark.timeout(1800)],
        ),
        # The effort of its usual noise alone exceeds the limit.
        pytest.param(
            {"algorithm": "mbpg", "total_steps": 20_000, "algo": {"noise": 0.2}}, 1, id="mbpg", marks=pytest.mark.slow
        ),
    ],
)
def test_a_limit_is_learned_and_a_plain_loop_confirms_it(
    options: dict[str, Any], seeds: int, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    """It judges the seed with the median effort, as a run may end too near the limit for its test to decide."""
    if "algorithm" in options:  # these learners end near the limit, which only a test of the users' size can show
        request.getfixturevalue("large_verdicts")
    env = EndingCarts if options.get("algorithm") == "sac" else MeteredCarts  # SAC's critics diverge in the other
    options = options | {"constraints": {"effort": LIMIT}, "show": "none"}
    runs = [ss.train(env, seed=seed, run=tmp_path / str(seed), **options) for seed in range(seeds)]
    run = sorted(runs, key=lambda each: each.verdict.metrics["effort"].mean)[seeds // 2]
    result = run.verdict.metrics["effort"]
    total, effort = play_alone(ss.load(ss.export(run, "policy").file), episodes=2_000)  # 200 err by about 6 %
    assert result.feasible
    assert LIMIT / 3 < effort < LIMIT
    assert effort == pytest.approx(result.mean, rel=0.25)
    assert total > -8  # standing still returns -14
    assert ss.replay(run).identical


@pytest.mark.slow
def test_the_stress_test_finds_the_loss_that_robust_training_avoids(tmp_path: Path) -> None:
    options = {"base": Gentle, "tune": ["kp", "ki"], "show": "none"}
    fragile = ss.train(MeteredCarts, total_steps=30_000, run=tmp_path / "fragile", **options)
    margins = ss.stress(fragile, sizes={"delay": 3}, show="none")
    assert fragile.verdict.outcome == "won"
    assert {each.stress.size: each.outcome for each in margins.results if each.stress.name}[3] == "lost"
    robust = ss.train(MeteredCarts, robust={"delay": (0, 3)}, total_steps=60_000, run=tmp_path / "robust", **options)
    assert robust.verdict.outcome == "won"
    assert [each.outcome for each in robust.verdict.stresses] == ["no loss seen"] * 2
    returns = [play_alone(player, delay=3)[0] for player in (ss.load(fragile), Gentle(), ss.load(robust))]
    assert returns == sorted(returns)
    assert robust.verdict.stresses[1].mean == pytest.approx(returns[2], rel=0.2)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"metrics": {"far": np.size}}, r"metrics\.far: .* one batch; report the number in info"),
        ({"robust": {"env_kwargs": {"call_seconds": (0.0, 0.001)}}}, r"robust\.env_kwargs\.call_seconds: .* one batch"),
    ],
)
def test_what_needs_single_copies_is_refused_by_its_name(options: Any, message: str, tmp_path: Path) -> None:
    with pytest.raises(ss.ConfigError, match=message):
        ss.train(MeteredCarts, total_steps=2_000, run=tmp_path / "run", show="none", **options)
