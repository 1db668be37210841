"""Hindsight from replay: which goals transitions get, which are drawn, and runs that reach their goals."""

from __future__ import annotations

import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest
from goal_envs import Reach
from gymnasium import spaces
from test_critics import batch

import slipstream as ss
from slipstream.envs.core.goals import Goals
from slipstream.envs.core.spaces import make_observation_encoder
from slipstream.experience.replay_buffer.flags import STARTS, VALID
from slipstream.experience.replay_buffer.transforms import Selection
from slipstream.training.features.hindsight.relabelling import Hindsight
from slipstream.training.features.hindsight.sampling import HindsightSampling


def remembered(kind: str, ends: tuple[int, ...], rows: int = 64) -> tuple[Any, Any]:
    """One column of steps whose goal reached is the number of the row, with episodes that end at `ends`."""
    at = np.arange(rows)
    flags = np.full(rows, VALID, np.uint8)
    flags[[0, *(e + 1 for e in ends)]] |= STARTS
    seen = np.stack([at, np.full(rows, -1), at], -1).astype(np.float32)
    memory = SimpleNamespace(
        cells=rows,
        rows=rows,
        columns=1,
        actors=1,
        flat={"flags": flags, "obs": seen},
        get_cell_index=lambda a, r, c: (a * rows + r % rows) + c,
        count_expiring_rows=lambda n: n,
        locate_cells=lambda cells, heads: (np.zeros_like(cells), cells, np.zeros_like(cells)),
        observations=lambda a, r, c: seen[r % rows],
    )
    one = spaces.Box(-1e3, 1e3, (1,), np.float32)
    space = spaces.Dict({"achieved_goal": one, "desired_goal": one, "observation": one})
    goals = Goals(
        make_observation_encoder(space),
        lambda reached, wanted, info: -(np.abs(reached - wanted) > 0.5).astype(np.float32)[..., 0],
    )
    return Hindsight(memory, goals, kind, 1.0, 2.0, 0.9), memory  # type: ignore[arg-type]


@pytest.mark.parametrize("kind", ["future", "final", "episode"])
def test_new_goals_are_achieved_goals_of_the_same_episode(kind: str) -> None:
    ends = (9, 29, 30)
    hindsight, memory = remembered(kind, ends)
    for start in range(0, 50, 5):
        hindsight.index_rows(0, start, start + 5)
    cells = np.repeat(np.arange(50), 40)
    obs, following = memory.flat["obs"][cells], memory.flat["obs"][cells + 1]
    b = batch()
    b.obs, b.following = obs.copy(), following.copy()
    b.reward, b.discount = np.zeros(len(cells), np.float32), np.full(len(cells), 0.9, np.float32)
    hindsight.relabel(b, cells, np.array([50]), np.random.default_rng(0))
    wanted = b.obs[:, 1]
    np.testing.assert_array_equal(wanted, b.following[:, 1])
    first = np.array([max([0, *(e + 1 for e in ends if e < c)]) for c in cells])
    last = np.array([min([49, *(e for e in ends if e >= c)]) for c in cells])
    assert (wanted <= last + 1).all()
    assert (wanted >= {"future": cells + 1, "final": last + 1, "episode": first + 1}[kind]).all()
    np.testing.assert_array_equal(b.reward, np.where(wanted == cells + 1, 0, -2))
    early = cells == 12
    assert len(set(wanted[early])) > (1 if kind == "final" else 10) - (kind == "final")


def test_episodes_without_a_change_are_detected() -> None:
    hindsight, memory = remembered("future", (9, 29))
    memory.flat["obs"][10:31, 0] = 7.0  # nothing happens in the second
    hindsight.index_rows(0, 0, 50)
    cells = np.arange(50)
    still = hindsight.find_unmoved(cells, np.array([50]))
    assert still.tolist() == [10 <= c < 30 for c in cells]


def test_episodes_without_a_change_are_rarely_sampled() -> None:
    """Of episodes of which a tenth shows a change: three more draws make them a third."""
    changed = np.arange(1000) < 100
    rng = np.random.default_rng(0)
    cells = rng.integers(0, 1000, 20_000)

    def resample(at: Any) -> None:
        cells[at] = rng.integers(0, 1000, len(at))

    hindsight: Any = SimpleNamespace(find_unmoved=lambda cells, heads: ~changed[cells], balance=lambda *_: None)
    HindsightSampling(hindsight, moved=True, filtered=False).select(Selection(cells, np.zeros(1), rng, resample))
    assert changed[cells].mean() == pytest.approx(1 - 0.9**4, abs=0.02)


@pytest.mark.parametrize("share", [0.0, 0.8, 1.0])
def test_steps_that_begin_at_their_goal_are_rarely_sampled(share: float) -> None:
    """Two episodes of 20 steps, each at its own goal from the sixth on: three more draws leave a third of such."""
    hindsight, memory = remembered("future", (20, 41))
    seen, rng = memory.flat["obs"], np.random.default_rng(0)
    for first in (0, 21):
        seen[first : first + 21, 0], seen[first : first + 21, 1] = first + np.minimum(np.arange(21), 5), first + 5
        memory.flat["flags"][first + 20] = 0  # what was seen last
    hindsight.share, steps = share, np.r_[:20, 21:41]
    hindsight.index_rows(0, 0, 42)
    cells = rng.choice(steps, 20_000)
    chosen, goals = hindsight.filter(cells, np.array([42]), rng, lambda at: cells.put(at, rng.choice(steps, len(at))))
    assert len(chosen) / len(cells) == pytest.approx(share, abs=0.02)
    for episode in (cells < 21, cells >= 21):
        assert (cells[episode] % 21 >= 5).mean() == pytest.approx(0.75**4, abs=0.02)
    assert (seen[cells[chosen] + 1, 0] <= goals[:, 0]).all()  # goals are of the cells drawn last
    assert (goals[:, 0] <= seen[cells[chosen], 1]).all()


SMALL: dict[str, Any] = {
    "workers": 1,
    "copies": 1,
    "seed": 3,
    "show": "none",
    "net": {"hidden": (32, 32), "activation": "relu"},
}


@pytest.mark.guarantee
@pytest.mark.slow  # test_demonstrations.py has a shorter one
@pytest.mark.parametrize("algorithm", ["sac", "td3", "tqc"])
def test_a_run_reaches_goals_and_is_replayed(algorithm: str, tmp_path: Path) -> None:
    """Hindsight, resume and replay of a whole run."""
    # At a constant learning rate the last update moves the policy by more than the goal's radius in one run of ten.
    algo = {"random_steps": 300, "learning_rate": 2e-3, "learning_rate_schedule": "linear", "gamma": 0.9, "tau": 0.02}
    settings = {**SMALL, "algo": algo}
    replay = {"kind": "uniform", "batch": 64, "start": 300, "updates_per_step": 1.0, "hindsight": "auto"}
    run = ss.train(Reach, run=tmp_path / "r", algorithm=algorithm, total_steps=700, replay=replay, **settings)
    assert abs(run.updates - 400) <= 40  # one for each step after the first 300
    ss.resume(run, total_steps=2_000, env=Reach, show="none")
    assert ss.replay(tmp_path / "r", env=Reach).identical
    found = ss.evaluate(tmp_path / "r", episodes=10, env=Reach)
    assert found.success_rate is not None
    assert found.success_rate >= 0.8
    last = json.loads((tmp_path / "r" / "metrics.jsonl").read_text().splitlines()[-1])
    assert last["success_rate"] > 0.3


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["uniform", "prioritized"])
def test_a_run_with_filtered_hindsight_learns_from_fewer_steps_at_goals(kind: str, tmp_path: Path) -> None:
    """Without a discount values are rewards, which are lower away from the goal."""
    values = {}
    for filtered in (False, True):
        replay = {"kind": kind, "batch": 64, "start": 200, "moved": True, "filtered": filtered, "learners": 1}
        algo = {"gamma": 0.0, "learning_rate": 1e-2}
        path = tmp_path / str(filtered)
        ss.train(ReachRoughly, run=path, algorithm="td3", total_steps=400, replay=replay, algo=algo, **SMALL)
        lines = map(json.loads, (path / "metrics.jsonl").read_text().splitlines())
        values[filtered] = np.mean([line["q_value"] for line in lines if "q_value" in line])
    assert values[True] < values[False] - 0.1
    assert ss.replay(path, env=ReachRoughly).identical


class ReachRoughly(Reach):
    """Most of what is reached later in an episode is near enough already."""

    near = 0.3


class ReachByChoice(Reach):
    """The same with three actions."""

    action_space = spaces.Discrete(3)  # type: ignore[assignment]

    def step(self, action: Any) -> Any:
        return super().step(np.array([action - 1], np.float32))


@pytest.mark.slow
def test_dqn_reaches_goals(tmp_path: Path) -> None:
    replay = {"kind": "uniform", "batch": 64, "start": 300, "updates_per_step": 1.0, "hindsight": "future"}
    algo = {"explore_steps": 1_000, "learning_rate": 2e-3, "gamma": 0.9, "tau": 0.02, "target_every": 1}
    ss.train(ReachByChoice, run=tmp_path / "r", algorithm="dqn", total_steps=4_000, replay=replay, algo=algo, **SMALL)
    assert ss.replay(tmp_path / "r", env=ReachByChoice).identical
    assert (ss.evaluate(tmp_path / "r", episodes=20, env=ReachByChoice).success_rate or 0) > 0.2
