"""Short trainings by values: fixed budgets that a wrong sign, mask or target would not do with."""

from __future__ import annotations

from pathlib import Path

import pytest

import slipstream as ss


def test_tic_tac_toe_is_learned_by_self_play(tmp_path: Path) -> None:
    """A learner with the sign of the opponent's turns wrong loses to perfect play; so does one without masks."""
    pytest.importorskip("pyspiel")
    from slipstream.envs.families.board_games import rows
    from slipstream.tools.arena import match, players

    run = ss.train(
        "openspiel:tic_tac_toe",
        total_steps=150_000,
        run=tmp_path / "r",
        show="none",
        algo={"explore_steps": 60_000, "schedule_steps": 150_000},
    )
    game = rows.load("openspiel:tic_tac_toe")
    policy = players.make_player(ss.load(run), game, 0)
    for opponent, least in (("perfect", 0.45), ("random", 0.93)):
        tally = match.play_games(game, policy, players.make_player(opponent, game, 1), 400, 0)
        assert tally.score >= least, (opponent, tally)


def test_dqn_remembers(tmp_path: Path) -> None:
    """A pole whose velocities are hidden: without a memory it falls after some 40 steps."""
    reached = []
    for seed in (0, 1):
        run = ss.train(
            "slipstream/CartPoleHidden-v1",
            algorithm="dqn",
            seed=seed,
            total_steps=35_000,
            run=tmp_path / str(seed),
            show="none",
        )
        reached.append(ss.evaluate(run, episodes=20).mean)
        if reached[-1] >= 150:
            return
    raise AssertionError(f"mean returns: {reached}")


def test_n_step_q_learning_without_replay(tmp_path: Path) -> None:
    """The best actions, that is, without the random ones it learns from."""
    reached = []
    for seed in (0, 1):
        run = ss.train(
            "CartPole-v1",
            algorithm="nstep_q",
            workers=2,
            seed=seed,
            total_steps=200_000,
            run=tmp_path / str(seed),
            show="none",
            algo={"schedule_steps": 200_000},
        )
        reached.append(ss.evaluate(run, episodes=20).mean)
        if reached[-1] >= 195:
            return
    raise AssertionError(f"mean returns: {reached}")
