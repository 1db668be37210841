"""The derived options of board games, and a run with them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

import slipstream as ss
from slipstream.cli import main as cli
from slipstream.config.facts import Facts
from slipstream.nets.torsos.board.sizes import is_board
from slipstream.planning.defaults import derive

BOARD = Facts("categorical", features=168, images=True, two_players=True, has_board=True, length=21.0)


@pytest.mark.parametrize("shape", [(4, 6, 7), (6, 7, 2), (8, 8, 3), (21, 8, 8), (5, 19, 19), (4, 4, 4)])
def test_boards_are_recognized(shape: tuple[int, ...]) -> None:
    assert is_board(shape)


@pytest.mark.parametrize("shape", [(42,), (6, 7), (4, 3, 3), (3, 3, 2), (9, 9, 17), (8, 8, 6), (3, 84, 84)])
def test_other_observations_are_no_boards(shape: tuple[int, ...]) -> None:
    assert not is_board(shape)


@pytest.mark.parametrize("algorithm", ["ppo", "dqn"])
@pytest.mark.parametrize("asked", [{"algo.optimizer": "adam"}, {"init": "runs/earlier"}, {"net.core": "lstm"}])
def test_the_high_learning_rate_is_only_for_muon_from_scratch(algorithm: str, asked: dict[str, Any]) -> None:
    assert derive(algorithm, BOARD, {}).options["algo.learning_rate"] >= 5e-3
    assert derive(algorithm, BOARD, asked).options.get("algo.learning_rate", 0) <= 2e-3


def test_stating_a_default_changes_nothing() -> None:
    plain = derive("ppo", BOARD, {}).options
    for asked in ({"algo.optimizer": "muon"}, {"net.core": "none"}, {"net.torso": "board"}):
        assert derive("ppo", BOARD, asked).options | asked == plain | asked


def test_stated_layers_get_an_mlp() -> None:
    assert derive("dqn", BOARD, {"net.hidden": [512]}).options["net.torso"] == "mlp"


@pytest.mark.trains
@pytest.mark.parametrize("algorithm", ["ppo", "dqn"])
def test_connect_four_is_resumed_replayed_and_exported(algorithm: str, tmp_path: Path) -> None:
    pytest.importorskip("pyspiel")
    ss.train("openspiel:connect_four", algorithm=algorithm, total_steps=3_000, verdict=False, run=tmp_path, show="none")
    ss.resume(tmp_path, total_steps=6_000, show="none")
    run = ss.load(tmp_path).run
    assert (run.net.torso, run.algo.optimizer, run.teams) == ("board", "muon", "per-agent")
    assert run.random_opening > 4
    assert ss.replay(tmp_path).identical
    assert cli.run(["export", str(tmp_path), "--format", "policy"]) == 0
