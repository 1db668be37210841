"""Whole runs of games in turns: learning, deterministic replay, resume, the pool, `arena`, `play` and `watch`."""

from __future__ import annotations

import io
import json
from pathlib import Path
from typing import Any

import numpy as np
import pytest

pytest.importorskip("pettingzoo", reason="extra pettingzoo")
pyspiel = pytest.importorskip("pyspiel", reason="extra openspiel")

from games import DeclaredRace, Race  # noqa: E402

import slipstream as ss  # noqa: E402
from benchmarks.learning.own_games import ThreeInARow, win_or_block  # noqa: E402
from slipstream.tools.arena import human  # noqa: E402
from slipstream.tools.arena.tournament import arena  # noqa: E402

QUICK = {"workers": 1, "backend": "thread", "show": "none"}
DQN = {"algorithm": "dqn", "replay.start": 300, "replay.samples_per_insert": 8.0}


def best_move(policy: ss.Policy, count: int) -> int:
    game = Race()
    game.reset(0)
    game.count, agent = count, game.agent_selection
    obs = game.observe(agent)
    policy.reset()
    if policy.description.team is None:
        return int(policy.act(obs["observation"], action_mask=obs["action_mask"]))
    return int(policy.act({agent: obs})[agent])


@pytest.mark.trains
@pytest.mark.exhaustive(keep=1)
@pytest.mark.parametrize(
    ("game", "options"),
    [
        (Race, {}),
        (DeclaredRace, {}),
        (Race, DQN),
        (Race, {"algorithm": "impala"}),
        (Race, {"algorithm": "nstep_q"}),
        (Race, {"net.core": "lstm"}),
    ],
)
@pytest.mark.smoke
def test_it_learns_to_move_twice_and_win(game: type, options: dict[str, Any], tmp_path: Path) -> None:
    policy = ss.load(ss.train(game, total_steps=8_000, run=tmp_path / "r", **QUICK, **options))
    assert [best_move(policy, count) for count in (2, 3)] == [2, 2]  # any other move lets the opponent win
    assert arena([policy, "random"], 40).score(0, 1) > 0.75


@pytest.mark.trains
@pytest.mark.exhaustive(keep=1)
@pytest.mark.parametrize("game", [Race, DeclaredRace])
def test_a_pool_arena_play_and_watch(game: type, tmp_path: Path) -> None:
    kwargs = {"players": 3} if game is Race else {}
    options = {"self_play": "pfsp", "pool.every": 500, "env_kwargs": kwargs, **QUICK}
    run = ss.train(game, total_steps=2_000, run=tmp_path / "r", **options)
    assert ss.resume(run, total_steps=3_000, show="none").steps >= 3_000
    assert "episodes" not in "".join(line for line in (tmp_path / "r/log.jsonl").open() if '"warning"' in line)
    assert ss.replay(run).identical
    line = json.loads((tmp_path / "r/metrics.jsonl").read_text().splitlines()[-1])
    assert 0 < line["pool_score_random"] <= 1
    found = arena([str(run.directory), str(min((tmp_path / "r/pool").iterdir())), "random"], 12)
    assert sum(found.counts(0)) == 24
    with pytest.raises(ss.ConfigError, match="mcts:10 searches"):
        arena([str(run.directory), "mcts:10"], 2)
    said = io.StringIO()
    played = human.play_against(ss.load(run), "it", "1", True, io.StringIO("9\n" + "1\n" * 7), said)
    assert sum(played.moves) == 7
    assert played.result in ("won", "lost")
    assert "count 7" in said.getvalue()
    video = ss.record_video(run, 1, out=tmp_path / "game.gif")
    assert 4 <= video.frames <= 8


@pytest.mark.slow
def test_dqn_for_three_players_from_its_openings_to_the_export(tmp_path: Path) -> None:
    run = ss.train(ThreeInARow, algorithm="dqn", total_steps=20_000, against=win_or_block, run=tmp_path / "r", **QUICK)
    assert {each.opponent: each.outcome for each in run.verdict.matches}["random"] == "better"
    run = ss.resume(run, total_steps=22_000, show="none")
    assert "episodes" not in "".join(line for line in (tmp_path / "r/log.jsonl").open() if '"warning"' in line)
    assert ss.replay(run).identical
    options = ss.load(run).run
    assert (options.net.torso, options.random_opening > 4) == ("board", True)
    for kind in ("numpy", "c"):
        assert ss.export(run, kind).observations >= 1_000  # on which it is verified


@pytest.mark.slow
def test_poker_is_sampled_and_its_exploitability_is_openspiel_s(tmp_path: Path) -> None:
    from open_spiel.python import policy as policies
    from open_spiel.python.algorithms import exploitability

    run = ss.train("openspiel:kuhn_poker", total_steps=3_000, workers=2, run=tmp_path / "r", show="none")
    assert ss.resume(run, total_steps=5_000, show="none").steps >= 5_000
    assert ss.replay(run).identical
    policy = ss.load(ss.load(run).save(tmp_path / "kuhn.safetensors"))
    assert policy.run.algo.magnet > 0
    assert not ss.evaluate(policy, 4).deterministic
    game = pyspiel.load_game("kuhn_poker")
    table = policies.TabularPolicy(game)
    for state, row in zip(table.states, table.action_probability_array, strict=True):
        obs = np.array([*state.information_state_tensor(), *np.eye(2)[state.current_player()]], np.float32)
        agent = f"player_{state.current_player()}"
        row[1] = np.mean([policy.act({agent: obs}, action_mask={agent: np.ones(2)})[agent] for _ in range(300)])
        row[0] = 1 - row[1]
    found = arena([policy, "random"], 20).to_dict()["players"][0]
    assert found["exploitability"] == pytest.approx(exploitability.exploitability(game, table), abs=0.04)
    assert found["exploitability"] < 0.4  # that of random play is 0.458
    with pytest.raises(ss.ConfigError, match=r"algo.magnet: .* cannot be turned on or off"):
        ss.resume(run, total_steps=9_000, **{"algo.magnet": 0.0})
    said = io.StringIO()
    human.play_against(policy, "it", "1", False, io.StringIO("q\n"), said)
    assert "player_0 moves\n" in said.getvalue()


def test_a_game_that_never_ends_is_rejected_before_training(tmp_path: Path) -> None:
    with pytest.raises(ss.ConfigError, match="has not ended after 5,000 moves"):
        ss.train(Race, env_kwargs={"flaw": "endless", "max_moves": 5_000}, total_steps=500, run=tmp_path / "r", **QUICK)
