"""Replay for an agent of two levels: turns that last several steps, and hindsight on both levels."""

from __future__ import annotations

from typing import Any

import gymnasium as gym
import numpy as np
import pytest
from test_hierarchy import Plane
from test_hierarchy_networks import CELLS, Grid

from slipstream.envs.core.goals import find_compute_terminated, make_goals
from slipstream.envs.families.gym import find
from slipstream.experience.replay_buffer.buffer import ReplayBuffer
from slipstream.experience.replay_buffer.flags import STARTS, TERMINATED, TRUNCATED, VALID, WAITS
from slipstream.rollout import Batch
from slipstream.training.features.hierarchy.levels import FAILURE_COST, Levels, make
from slipstream.training.features.hierarchy.relabelling import LevelsHindsight
from slipstream.training.features.hierarchy.subgoals import DIRECT

EVERY, REACH, GAMMA, SCALE = 4, 0.8, 0.9, 2.0
UPPER, LOWER = 0, 1


class Near(Plane):
    """Each step is paid for; episodes are short, and end at various steps: by a limit, or by a fall."""

    def step(self, action: Any) -> Any:
        obs, reward, ended, cut, info = super().step(action)
        cut, fall = (self.np_random.random(2) < 0.03).tolist()
        return obs, reward + 1.0, ended or fall, cut or self.age >= self.steps, info


@pytest.fixture(scope="module")
def written() -> tuple[Levels, Any]:
    """Two copies that have acted at random, and a memory of that."""
    env = make(Near, 2, np.random.SeedSequence(0), {"steps": 30}, 0, EVERY, REACH)
    return env, record_steps(env, np.random.default_rng(1).uniform(-1, 1, (1200, 2)).astype(np.float32))


def record_steps(env: Levels, actions: Any) -> Any:
    """Return the memory of two copies that have taken these actions, one for each cell."""
    rows, columns = len(actions) // 4, 4
    obs, _ = env.reset()
    starts = np.ones(columns, bool)
    memory: Any = object.__new__(ReplayBuffer)
    memory.rows, memory.columns, memory.actors, memory.stack = rows, columns, 1, 1
    flat = {
        "obs": np.zeros((rows * columns, *env.shape), np.float32),
        "mask": np.ones((rows * columns, 1), bool),
        "action": actions,
        "reward": np.zeros(rows * columns, np.float32),
        "flags": np.zeros(rows * columns, np.uint8),
    }
    memory.flat, memory.numbers = flat, np.ones((1, 16), np.int64)  # somebody waits
    for t in range(rows - 1):
        now = slice(t * columns, (t + 1) * columns)
        flat["obs"][now] = obs
        step = env.step(flat["action"][now])
        waits = ~(step.valid | step.starts)
        flat["reward"][now] = SCALE * step.reward
        flat["flags"][now] = (
            starts * STARTS
            | step.valid * VALID
            | waits * WAITS
            | step.terminated * TERMINATED
            | step.truncated * TRUNCATED
        )
        obs, starts = step.obs, step.starts
    flat["obs"][(rows - 1) * columns :] = obs
    return memory


def drawn(memory: Any, level: int) -> tuple[np.ndarray[Any, Any], np.ndarray[Any, Any], Batch]:
    """All transitions of a level but the newest: their cells, these as rows, and what is gathered."""
    heads = np.array([memory.rows - 1])
    valid = np.flatnonzero(memory.flat["flags"] & VALID)
    cells = valid[(valid % 2 == level) & (valid < (memory.rows - 40) * memory.columns)]
    batch = memory.gather(cells, heads, 1, GAMMA, np.ones(len(cells), np.float32))
    return cells, heads, batch


def follow(memory: Any, cell: int, level: int) -> list[int]:
    """The cells of a transition, one a step, then the one it led to."""
    found = [cell]
    while True:
        over = memory.flat["flags"][found[-1]] & (TERMINATED | TRUNCATED)
        found.append(found[-1] + memory.columns)
        if over or level == LOWER or not memory.flat["flags"][found[-1]] & WAITS:
            return found


@pytest.mark.parametrize("level", [UPPER, LOWER])
def test_a_turn_has_the_rewards_of_all_its_steps(written: tuple[Levels, Any], level: int) -> None:
    _, memory = written
    cells, _, batch = drawn(memory, level)
    flat = memory.flat
    assert len(cells) > 100
    for i, cell in enumerate(cells.tolist()):
        *during, then = follow(memory, cell, level)
        assert len(during) <= (EVERY if level == UPPER else 1)
        assert batch.reward[i] == pytest.approx(flat["reward"][during].sum())
        assert batch.discount[i] == pytest.approx(0 if flat["flags"][during[-1]] & TERMINATED else GAMMA)
        np.testing.assert_array_equal(batch.following[i], flat["obs"][then])


def hindsight(written: tuple[Levels, Any], ends: bool = False) -> LevelsHindsight:
    env, memory = written
    goals = make_goals(env.level.all, env.level.env)
    if not ends:  # where its goal is reached an episode goes on
        goals.terminated = None
    made = LevelsHindsight(memory, goals, "future", 1.0, SCALE, GAMMA, env.level)
    made.index_rows(0, 0, memory.rows - 1)
    return made


@pytest.mark.parametrize("ends", [False, True])
def test_the_high_level_is_relabelled_with_the_achieved_goal(written: tuple[Levels, Any], ends: bool) -> None:
    _, memory = written
    made, (cells, heads, batch) = hindsight(written, ends), drawn(memory, UPPER)
    chosen = batch.action.copy()
    reached, wanted = (made.goals.parts[name] for name in ("achieved_goal", "desired_goal"))
    found = np.linalg.norm(batch.following[:, reached] - batch.following[:, wanted], axis=1) < 0.5
    fell = (batch.discount == 0) & ~found
    assert fell.sum() > 5
    made.relabel(batch, cells, heads, np.random.default_rng(0))
    np.testing.assert_array_equal(batch.obs[:, wanted], batch.following[:, wanted])
    places = memory.flat["obs"][:, reached]
    later = kept = 0
    for i, cell in enumerate(cells.tolist()):
        *during, then = follow(memory, cell, UPPER)
        ahead = [then]
        while not memory.flat["flags"][ahead[-1] - memory.columns] & (TERMINATED | TRUNCATED):
            ahead.append(ahead[-1] + memory.columns)
        ways = np.abs(places[[*during[1:], *ahead]] - batch.obs[i, wanted]).max(1)
        assert ways.min() < 1e-6  # it is a place that came after, in the same episode
        later += ways.argmin() >= len(during)
        near = np.linalg.norm(places[[*during[1:], then]] - batch.obs[i, wanted], axis=1) < 0.5
        assert batch.reward[i] == SCALE * (near.any() if ends else near.sum())
        if ends:
            assert batch.discount[i] == pytest.approx(0 if near.any() or fell[i] else GAMMA)
        if (batch.action[i] == chosen[i]).all():
            kept += 1
        else:
            way = np.clip((places[then] - places[cell]) / REACH, -1, 1)
            np.testing.assert_allclose(batch.action[i], way, rtol=1e-5, atol=1e-6)
    assert later > 20
    assert 0.3 < kept / len(cells) < 0.7


def test_turns_take_the_place_of_steps(written: tuple[Levels, Any]) -> None:
    """About half of the lower level's; each is the turn that the step is of."""
    _, memory = written
    made, (cells, heads, _) = hindsight(written), drawn(memory, LOWER)
    balanced = cells.copy()
    made.balance(balanced, heads, np.random.default_rng(0))
    new = balanced != cells
    assert 0.3 < new.mean() < 0.6
    assert (memory.flat["flags"][balanced] & VALID).all()
    assert (balanced[new] % 2 == UPPER).all()
    steps = (cells[new] - LOWER - balanced[new]) // memory.columns
    assert set(steps.tolist()) == set(range(EVERY))


def test_the_low_level_is_relabelled_with_the_achieved_subgoal(written: tuple[Levels, Any]) -> None:
    _, memory = written
    made, (cells, heads, batch) = hindsight(written), drawn(memory, LOWER)
    inputs = made.level.inputs
    before, ways = batch.action.copy(), batch.obs[:, inputs.subgoal].copy()
    made.relabel(batch, cells, heads, np.random.default_rng(0))
    aims = [seen[:, inputs.place] + REACH * seen[:, inputs.subgoal] for seen in (batch.obs, batch.following)]
    np.testing.assert_allclose(*aims, rtol=1e-5, atol=1e-5)
    places = memory.flat["obs"][:, inputs.place]
    away = [np.linalg.norm(aims[0] - seen[:, inputs.place], axis=1) for seen in (batch.obs, batch.following)]
    end = memory.flat["obs"][cells + memory.columns - LOWER]  # as the upper level sees it
    found = np.linalg.norm(made.goals.get_achieved(end) - made.goals.get_desired(end), axis=1)
    fell = (batch.discount == 0) & (found >= 0.5)
    assert fell.any()
    np.testing.assert_allclose(batch.reward, SCALE * ((away[0] - away[1]) / REACH - FAILURE_COST * fell), atol=1e-5)
    np.testing.assert_array_equal(batch.action, before)  # what it did is what it did
    came = 0
    for aim, way, cell in zip(aims[0], batch.obs[:, inputs.subgoal], cells.tolist(), strict=True):
        near = [cell + k * memory.columns for k in range(1, EVERY + 1)]
        came += (there := np.abs(places[near] - aim).max(1).min() < 1e-5)
        assert there or np.abs(ways - way).max(1).min() < 1e-5  # or it has the way that another step had
    assert 0.4 < came / len(cells) < 0.6


@pytest.mark.parametrize("cells", CELLS)
def test_relabelling_keeps_the_meaning_of_discrete_choices(cells: str) -> None:
    """The low level is a network of the user's, so the subgoals of both levels are in `desired_goal`."""
    env = make(Grid, 2, np.random.SeedSequence(0), {"cells": cells}, 0, EVERY, 2.0, has_own_network=True)
    memory = record_steps(env, np.random.default_rng(1).integers(4, size=1200))
    level = env.level
    goals = make_goals(level.all, level.env)
    made = LevelsHindsight(memory, goals, "future", 1.0, SCALE, GAMMA, level)
    made.index_rows(0, 0, memory.rows - 1)

    def read_goals(seen: Any) -> tuple[Any, Any]:
        return level.points.decode(goals.get_achieved(seen)), level.points.decode(goals.get_desired(seen))

    def list_subgoals(batch: Batch) -> list[Any]:
        assert level.choices is not None
        return list(map(level.choices.locate_subgoal, batch.action, *read_goals(batch.obs)))

    at, heads, batch = drawn(memory, UPPER)
    before = list_subgoals(batch)
    made.relabel(batch, at, heads, np.random.default_rng(0))
    np.testing.assert_array_equal(list_subgoals(batch), before)
    assert (read_goals(batch.obs)[1][batch.action == DIRECT] != [5, 1]).any()

    at, heads, batch = drawn(memory, LOWER)
    before = read_goals(batch.obs.copy())[1]
    made.relabel(batch, at, heads, np.random.default_rng(0))
    (place, subgoal), (after, same) = read_goals(batch.obs), read_goals(batch.next_obs)
    np.testing.assert_array_equal(subgoal, same)
    assert (subgoal != before).any()
    nearer = np.linalg.norm(subgoal - place, axis=1) - np.linalg.norm(subgoal - after, axis=1)
    np.testing.assert_allclose(batch.reward, SCALE * nearer / 2, atol=1e-5)


@pytest.mark.parametrize("continuing", [False, True])
def test_the_ends_of_mazes_are_those_that_they_say_one_by_one(continuing: bool) -> None:
    pytest.importorskip("gymnasium_robotics")
    env: Any = gym.make(find("PointMaze_Large-v3"), continuing_task=continuing).unwrapped
    there, wanted = np.random.default_rng(0).uniform(-0.5, 0.5, (2, 300, 2))
    found: Any = find_compute_terminated(env)
    said = [env.compute_terminated(a, b, {}) for a, b in zip(there, wanted, strict=True)]
    assert found(there, wanted, {}).tolist() == said
    assert any(said) is not continuing
