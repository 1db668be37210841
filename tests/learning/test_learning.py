"""Real learning with fixed seeds and budgets: a broken loss, mask, advantage or update rule would not get there."""

from __future__ import annotations

from pathlib import Path

import pytest

import slipstream as ss

BUDGET = 500_000  # steps; the median need is about 90,000


@pytest.mark.slow
@pytest.mark.parametrize(
    ("rule", "backend"), [("lock", "process"), pytest.param("hogwild", "thread", marks=pytest.mark.slow)]
)
def test_cartpole_is_solved_within_its_budget(rule: str, backend: str, tmp_path: Path) -> None:
    """Mean return of 475 over 100 episodes, and a policy that plays so; these runs vary: of two seeds one is to."""
    reached = []
    for seed in (3, 4):
        run = ss.train(
            "CartPole-v1",
            update=rule,
            backend=backend,
            workers=2,
            seed=seed,
            total_steps=BUDGET,
            run=tmp_path / str(seed),
            show="none",
        )
        solved = run.solved_at is not None
        reached.append((run.mean_return, ss.evaluate(run, episodes=20).mean if solved else None))
        if solved and reached[-1][1] >= 450:
            return
    raise AssertionError(f"mean returns reached, and evaluated: {reached}")


@pytest.mark.slow
def test_ppo_solves_cartpole_within_the_published_steps(tmp_path: Path) -> None:
    """475 within 100,000 steps. A run under `sync` is the same each time, but for the processor's last digits."""
    reached = []
    for seed in (3, 4):
        run = ss.train(
            "CartPole-v1",
            algorithm="ppo",
            workers=2,
            seed=seed,
            total_steps=100_000,
            run=tmp_path / str(seed),
            show="none",
        )
        reached.append(run.mean_return)
        if run.solved_at is not None:
            return
    raise AssertionError(f"mean returns: {reached}")


@pytest.mark.slow
def test_catch_is_learned_from_pixels(tmp_path: Path) -> None:
    run = ss.train(
        "slipstream/Catch-v0", workers=2, seed=1, target_return=0.8, total_steps=120_000, run=tmp_path, show="none"
    )
    assert run.solved_at is not None, run.mean_return


@pytest.mark.slow
def test_dqn_balances_a_pole(tmp_path: Path) -> None:
    """Learned from observations that are not normalized it reaches some 300 by then."""
    reached = []
    for seed in (0, 1, 2):
        run = ss.train(
            "CartPole-v1", algorithm="dqn", seed=seed, total_steps=25_000, run=tmp_path / str(seed), show="none"
        )
        reached.append(ss.evaluate(run, episodes=20).mean)
        if reached[-1] >= 400:
            return
    raise AssertionError(f"mean returns: {reached}")
