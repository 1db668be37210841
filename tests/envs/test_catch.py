"""Catch: its rules by hand, its pictures, and the vector form as copies of the plain one."""

from __future__ import annotations

import gymnasium as gym
import numpy as np
import pytest
from gymnasium.utils.env_checker import check_env

from slipstream.envs.builtin.catch import COLUMNS, ROWS, SIZE, Catch, CatchVector, draw_all_boards


def cells(image: np.ndarray) -> np.ndarray:
    """The board of an image: its pixel in the middle of each cell."""
    rows, columns = ((np.arange(n) + 0.5) * SIZE / n for n in (ROWS, COLUMNS))
    return image[0][rows.astype(int)][:, columns.astype(int)] > 0


def test_images_are_boards_enlarged():
    shown = draw_all_boards()
    assert shown.shape == (ROWS * COLUMNS + 1, COLUMNS, 1, SIZE, SIZE)
    for ball, paddle in ((0, 2), (7, 0), (46, 4), (ROWS * COLUMNS, 1)):
        board = np.zeros((ROWS, COLUMNS), bool)
        board[-1, paddle] = True
        if ball < ROWS * COLUMNS:
            board[divmod(ball, COLUMNS)] = True
        np.testing.assert_array_equal(cells(shown[ball, paddle]), board)
    assert shown[0, 2].sum() == 255 * (shown[0, 2] > 0).sum()


@pytest.mark.parametrize("offset", range(-2, 3))
def test_a_ball_is_caught_by_the_paddle_below_it(offset):
    env = Catch()
    obs, _ = env.reset(seed=3)
    column = int(np.flatnonzero(cells(obs)[0])[0])
    assert cells(obs)[-1].tolist() == [c == 2 for c in range(COLUMNS)]
    aim = min(max(column + offset, 0), COLUMNS - 1)
    moves = [int(np.sign(aim - 2)) + 1] * abs(aim - 2)
    for t in range(ROWS - 1):
        obs, reward, terminated, truncated, _ = env.step(moves[t] if t < len(moves) else 1)
        assert cells(obs)[t + 1, column]
        assert terminated == (t == ROWS - 2)
        assert reward == ((1 if aim == column else -1) if terminated else 0)
        assert not truncated


def test_the_hidden_ball_is_seen_at_first_and_the_paddle_moves_after_that():
    env = gym.make("slipstream/CatchHidden-v0")
    lengths = set()
    for seed in range(20):
        obs, _ = env.reset(seed=seed)
        seen, moved, t = [cells(obs)[:-1].any()], [], 0
        terminated = False
        while not terminated:
            before = cells(obs)[-1]
            obs, _, terminated, *_ = env.step(2 * (t % 2))
            seen.append(cells(obs)[:-1].any())
            moved.append(bool((cells(obs)[-1] != before).any()))
            t += 1
        assert seen == [True] * 3 + [False] * (t - 2)
        assert not any(moved[:2])
        assert any(moved[2:])
        lengths.add(t)
    assert len(lengths) > 1  # time alone tells nothing


def test_balls_that_drift_have_to_be_counted():
    env = CatchVector(1, games=3, sight=3, drift=1)
    env.reset(seed=1)
    landed = []
    ended = False
    while not ended:
        column, ball = int(env.column[0]), int(env.ball[0])
        goal = (column + ball) % COLUMNS
        step = int(np.sign(goal - env.paddle[0])) + 1
        _, reward, terminated, *_ = env.step(np.array([step]))
        landed += [float(reward[0])] if reward[0] else []
        ended = bool(terminated[0])
    assert landed == [1, 1, 1]


@pytest.mark.parametrize("kwargs", [{}, {"sight": 3}, {"games": 3, "sight": 2, "drift": 2}])
def test_the_vectorized_environment_equals_single_ones(kwargs):
    n, rng = 4, np.random.default_rng(0)
    many, ones = CatchVector(n, **kwargs), [Catch(**kwargs) for _ in range(n)]
    obs, _ = many.reset(seed=7)
    np.testing.assert_array_equal(obs, [e.reset(seed=7 + i)[0] for i, e in enumerate(ones)])
    over = np.zeros(n, bool)
    for _ in range(80):
        action = rng.integers(3, size=n)
        obs, reward, terminated, truncated, _ = many.step(action)
        for i, e in enumerate(ones):
            one = (*e.reset(), 0.0, False)[:4] if over[i] else e.step(action[i])
            expected = (one[0], 0.0, False) if over[i] else one[:3]
            np.testing.assert_array_equal(obs[i], expected[0])
            assert (reward[i], terminated[i]) == expected[1:3]
        over = terminated
        assert not truncated.any()


@pytest.mark.parametrize("name", ["slipstream/Catch-v0", "slipstream/CatchHidden-v0"])
def test_it_keeps_to_gymnasiums_rules_and_renders(name):
    env = gym.make(name, render_mode="rgb_array")
    check_env(env.unwrapped)
    env.reset(seed=0)
    assert env.render().shape == (SIZE, SIZE, 3)


@pytest.mark.parametrize(
    ("kwargs", "said"), [({"games": 0}, "games: 0"), ({"sight": 9}, "sight: 9"), ({"drift": 1}, "give sight")]
)
def test_invalid_arguments_are_rejected(kwargs, said):
    with pytest.raises(ValueError, match=said):
        CatchVector(2, **kwargs)
