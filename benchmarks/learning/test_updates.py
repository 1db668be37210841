"""CartPole with gradients that are compressed, averaged or compensated, and with its velocities hidden."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

import slipstream as ss

BUDGET = 500_000  # steps; the median need is about 90,000


@pytest.mark.parametrize(
    "settings",
    [
        {"update": "sync"},
        {"update": "server"},
        {"update": "server", "rule": {"quorum": 2, "max_staleness": 4}, "compress": "topk:0.01"},
        {"update": "server", "compress": "topk:0.05,qsgd:8"},
        {"update": "server", "compress": "int8", "rule": {"staleness_scaling": True}},
        {"update": "lock", "rule": {"delay_compensation": "adaptive"}},
        {"update": "hogwild", "rule": {"delay_compensation": "constant"}},
    ],
    ids=["sync", "server", "quorum-topk", "topk-qsgd", "int8-scaled", "lock-adaptive", "hogwild-constant"],
)
def test_cartpole_is_solved_whatever_becomes_of_gradients(settings: dict[str, Any], tmp_path: Path) -> None:
    """Of two seeds one is to, as above; compressed, averaged or compensated gradients must still lead there."""
    reached = []
    for seed in (3, 4):
        run = ss.train(
            "CartPole-v1", workers=2, seed=seed, total_steps=BUDGET, run=tmp_path / str(seed), show="none", **settings
        )
        reached.append(run.mean_return)
        if run.solved_at is not None:
            return
    pytest.fail(f"mean returns reached: {reached}")


def test_top_k_without_error_feedback_is_worse(tmp_path: Path) -> None:
    """What is not sent must be kept and added: with it 1 % of the gradient is enough, without it is not.

    Asynchronous runs vary with the machine's other work, so one more seed may be needed.
    """
    found = []
    for seed in (1, 2):
        solved = {}
        for name, spec in (("with", "topk:0.01"), ("without", "topk:0.01,feedback=no")):
            run = ss.train(
                "CartPole-v1",
                update="server",
                workers=2,
                seed=seed,
                total_steps=300_000,
                compress=spec,
                run=tmp_path / f"{name}-{seed}",
                show="none",
            )
            solved[name] = run.solved_at
        if solved["with"] is not None and (solved["without"] or 10**9) > 1.25 * solved["with"]:
            return
        found.append(solved)
    pytest.fail(f"steps to the target: {found}")


def test_memory_is_needed_where_velocities_are_hidden(tmp_path: Path) -> None:
    """In the same steps the LSTM leaves the MLP, which cannot do it, well behind (the same each time under `sync`)."""
    found = {}
    for core in ("lstm", "none"):
        run = ss.train(
            "slipstream/CartPoleHidden-v1",
            workers=2,
            seed=1,
            total_steps=300_000,
            run=tmp_path / core,
            show="none",
            net={"core": core},
            update="sync",
        )
        found[core] = run.mean_return
    assert found["none"] < 100 < 300 < found["lstm"], found
