"""Environments by name: what `slipstream envs` lists, and what is said of an id that there is not."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from slipstream.envs import registry
from slipstream.envs.families import packages as families
from slipstream.envs.families.gym import find
from slipstream.envs.families.turn_based import spiel
from slipstream.errors import ConfigError
from slipstream.tools import catalogue


@pytest.mark.parametrize(
    ("package", "given", "meant"),
    [
        ("gymnasium", "cartpole", "CartPole-v1"),
        ("gymnasium", "CartPole-v9", "CartPole-v1"),
        ("ale_py", "pong", "ALE/Pong-v5"),
        ("ale_py", "PongDeterministic-v9", "ALE/Pong-v5"),
        ("gymnasium_robotics", "fetchreach-v4", "FetchReach-v4"),
        ("gymnasium_robotics", "AntMase_UMaze-v5", "AntMaze_UMaze-v5, AntMaze"),
        ("panda_gym", "pandareach", "PandaReach-v3"),
        ("minigrid", "MiniGrid-DoorKey-8x8", "MiniGrid-DoorKey-8x8-v0"),
    ],
)
def test_an_id_that_is_not_there_is_answered_with_the_nearest(package: str, given: str, meant: str) -> None:
    pytest.importorskip(package)
    with pytest.raises(ConfigError, match=f"no environment '{given}'.* Did you mean {meant}"):
        find(given)


@pytest.mark.parametrize("given", ["Room.fmu", "Room.fmu:Room", "C:\\models\\Room.FMU", "gone/plant.slx", "plant.idf"])
def test_a_model_file_is_answered_with_the_guide(given: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("Room.fmu").touch()
    Path("plant.idf").touch()
    with pytest.raises(ConfigError, match=r"docs/guides/external-simulators\.md") as caught:
        registry.find(given)
    assert "Did you mean" not in str(caught.value)


def test_what_is_installed_is_listed() -> None:
    found = {e["id"]: e["needs"] for e in catalogue.list_environments()}
    examples = {
        "ale_py": "ALE/Pong-v5",
        "gymnasium_robotics": "FetchReach-v4",
        "panda_gym": "PandaReach-v3",
        "minigrid": "BabyAI-GoToObj-v0",
        "pyspiel": "openspiel:tic_tac_toe",
    }
    assert set(examples) == {*families.FAMILIES.values(), "pyspiel"}
    for package, name in examples.items():
        assert (found.get(name) == "") == catalogue.is_installed(package), name


def test_what_is_not_installed_is_listed_with_its_extra(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (catalogue, families, spiel):
        monkeypatch.setattr(module, "is_installed", lambda _: False)
    found = {e["id"]: e["needs"] for e in catalogue.list_environments()}
    assert found["Fetch*"] == "needs gymnasium_robotics: pip install 'slipstream-rl[robotics]'"
    assert found["openspiel:*"] == "needs OpenSpiel: pip install 'slipstream-rl[openspiel]'"


def test_listed_games_can_be_loaded() -> None:
    pytest.importorskip("pyspiel")
    names = spiel.list_names()
    assert {"openspiel:chess", "openspiel:connect_four", "openspiel:kuhn_poker"} <= set(names)
    assert "openspiel:goofspiel" not in names
    for name in names:
        assert registry.find(name) == name


def test_a_broken_package_keeps_nobody_from_the_others(monkeypatch: pytest.MonkeyPatch) -> None:
    def load(package: str, env_id: str = "") -> None:
        raise ImportError(f"{package} needs something")

    monkeypatch.setattr(families, "load", load)
    with pytest.raises(ConfigError, match="Did you mean CartPole-v1"):
        find("CartPoll-v1")
    assert any(e["id"] == "CartPole-v1" for e in catalogue.list_environments())


def test_an_old_id_of_atari_loads_no_other_package() -> None:
    pytest.importorskip("ale_py")
    code = (
        "import sys; from slipstream.envs.families.gym import find; find('Pong-v4'); print('minigrid' in sys.modules)"
    )
    assert subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout == "False\n"


def test_ids_of_a_family_are_known_whatever_their_case() -> None:
    assert families.find_package("fetchPush") == "gymnasium_robotics"
    assert families.find_package("CartPole-v1") == ""


@pytest.mark.heavy
def test_robotics_says_nothing_of_its_adroit_hands_to_others() -> None:
    pytest.importorskip("gymnasium_robotics")
    ours = "from slipstream.envs.families.gym import find; find('{}')"
    codes = ours.format("FetchReach-v4"), ours.format("AdroitHandDoor-v1"), "import gymnasium_robotics"
    others, hands, itself = (
        subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stderr
        for code in codes
    )
    assert (others, hands) == ("", itself)
