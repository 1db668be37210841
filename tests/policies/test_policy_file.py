"""A policy file acts as its run does, without the environment; a damaged or hostile one gets one line."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
from goal_envs import Reach
from harness import command
from helpers import Normed
from random_runs import Arm, Choice, Parts, run_of

import slipstream as ss
from slipstream.nets.stored import policy_file

SMALL: dict[str, Any] = {"total_steps": 300, "workers": 1, "show": "none"}
BUFFER = {"replay": {"capacity": 10_000}}
KINDS: dict[str, tuple[str, Any, dict[str, Any]]] = {
    "recurrent": ("Parts", Parts, {"net": {"core": "lstm"}}),
    "attention": ("CartPole-v1", None, {"net": {"core": "attention", "window": 4, "core_size": 16}}),
    "masked": ("Choice", Choice, {"algorithm": "dqn", "algo": {"quantiles": 4, "dueling": True}, **BUFFER}),
    "normalized": ("Arm", Arm, {"normalize_observations": True}),
    "goals": ("Reach", Reach, {"algorithm": "tqc", "replay": {"capacity": 10_000, "hindsight": "future"}}),
    "images": ("slipstream/Catch-v0", None, {"net": {"torso": "a3c"}}),
}


def actions(policy: ss.Policy, space: gym.Space[Any]) -> list[Any]:
    space.seed(0)
    policy.reset()
    return [np.asarray(policy.act(space.sample())).tolist() for _ in range(30)]


@pytest.fixture(scope="module")
def pole(tmp_path_factory: pytest.TempPathFactory) -> Path:
    place = tmp_path_factory.mktemp("pole")
    return ss.load(run_of(place / "run", "CartPole-v1")).save(place / "pole.safetensors")


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.heavy
def test_a_file_acts_as_its_run_does(kind: str, tmp_path: Path) -> None:
    name, maker, settings = KINDS[kind]
    original = ss.load(run_of(tmp_path / "run", name, maker, **settings), env=maker)
    file = original.save(tmp_path / "a.safetensors")
    loaded, space = ss.load(file), original.description.observation_space
    assert loaded.steps == 7
    assert all(
        np.array_equal(p.view_in(loaded._flat.weights), p.view_in(original._flat.weights)) for p in loaded._flat.pieces
    )
    assert actions(loaded, space) == actions(original, space)
    assert loaded.save(tmp_path / "b.safetensors").read_bytes() == file.read_bytes()


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["team", "hierarchy"])
def test_policies_of_several_networks_evaluate_as_their_run_does(kind: str, tmp_path: Path) -> None:
    if kind == "team":
        pytest.importorskip("mpe2", reason="needs the extra pettingzoo")
        run = ss.train("pettingzoo:mpe/simple_speaker_listener_v4", run=tmp_path / "r", policies="per-agent", **SMALL)
    else:
        run = ss.train(Reach, run=tmp_path / "r", algorithm="sac", hierarchy={"every": 5}, **BUFFER, **SMALL)
    file, env = ss.export(run, "policy").file, None if kind == "team" else Reach
    assert ss.evaluate(file, 3, env=env).returns == ss.evaluate(run, 3).returns


@pytest.mark.heavy
def test_commands_take_a_file(pole: Path, tmp_path: Path) -> None:
    ours, theirs = (json.loads(command("eval", p, "--episodes", 3, "--json").out) for p in (pole, pole.parent / "run"))
    assert ours["returns"] == theirs["returns"]
    assert command("export", pole, "--format", "numpy", "--out", tmp_path / "p.npz").code == 0
    pytest.importorskip("imageio_ffmpeg", reason="needs the extra video")
    assert Path(ss.record_video(pole, out=tmp_path / "p.mp4").file).stat().st_size


@pytest.mark.trains
def test_the_arena_takes_a_file(tmp_path: Path) -> None:
    pytest.importorskip("pyspiel", reason="needs the extra openspiel")
    run = ss.train("openspiel:tic_tac_toe", run=tmp_path / "r", **SMALL)
    done = command("arena", ss.load(run).save(tmp_path / "p.safetensors"), "random", "--games", 4)
    assert done.code == 0, done.err


@pytest.mark.slow
def test_a_custom_torso_and_environment_are_asked_for(tmp_path: Path) -> None:
    run = ss.train(Arm, torso=Normed, run=tmp_path / "r", **SMALL)
    file = ss.load(run).save(tmp_path / "p.safetensors")
    with pytest.raises(ss.ConfigError, match=r"custom torso 'Normed.*'; give it as torso="):
        ss.load(file)
    assert actions(ss.load(file, torso=Normed), Arm.observation_space) == actions(ss.load(run), Arm.observation_space)
    with pytest.raises(ss.ConfigError, match=r"trained on '.*Arm'.*--env"):
        ss.evaluate(file, 1, torso=Normed)


def test_every_cut_and_changed_byte_gets_one_line(pole: Path, tmp_path: Path) -> None:
    whole, rng, file = pole.read_bytes(), np.random.default_rng(0), tmp_path / "p.safetensors"
    places = [*rng.integers(0, 3000, 100), *rng.integers(0, len(whole), 20)]
    changed = [whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :] for at in places]
    for data in [b"", *(whole[:at] for at in places), *changed]:
        file.write_bytes(data)
        with pytest.raises(ss.ConfigError, match=r"^[^\n]*p\.safetensors[^\n]*$"):
            ss.load(file)


def test_a_newer_format_says_to_upgrade(pole: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    contents = policy_file.read(pole)
    with monkeypatch.context() as later:
        later.setattr(policy_file, "FORMAT", 7)
        contents.write(tmp_path / "p.safetensors")
    done = command("eval", tmp_path / "p.safetensors")
    assert done.code == 2
    assert "is of format 7, this version reads up to 6; a newer Slipstream opens it" in done.err


@pytest.mark.parametrize(
    "change",
    [
        {"env": "planted:Env"},
        {"env": "planted:CartPole-v1"},
        {"env": "planted.py"},
        {"env": "pettingzoo:planted/game_v0"},
        {"options": {"algorithm": "planted:Algorithm"}},
        {"options": {"net": {"torso": "planted:Torso"}}},
        {"options": {"net.torso": "planted:Torso"}},
        {"options": {"update": "planted:Rule"}},
        {"options": {"explore": {"bonus": "planted:Bonus"}}},
        {"custom_torso": "planted:Torso"},
    ],
    ids=str,
)
def test_nothing_that_a_file_names_is_imported(
    change: dict[str, Any], pole: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "planted.py").write_text(f"open({str(tmp_path / 'imported')!r}, 'w').close()")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.chdir(tmp_path)
    contents = policy_file.read(pole)
    vars(contents).update(change | {"options": contents.options | change.get("options", {})})
    contents.write(tmp_path / "p.safetensors")
    with pytest.raises(ss.ConfigError):
        ss.evaluate("p.safetensors", 1)
    assert not (tmp_path / "imported").exists()


def test_only_a_policy_file_is_overwritten(pole: Path, tmp_path: Path) -> None:
    policy, theirs = ss.load(pole), tmp_path / "theirs.safetensors"
    theirs.write_text("mine")
    with pytest.raises(ss.ConfigError, match="not overwritten"):
        policy.save(theirs)
    assert theirs.read_text() == "mine"
    for notes in ({"a": 1}, {"a": 2}):
        assert ss.load(policy.save(tmp_path / "ours.safetensors", notes)).file.notes == notes


def test_loading_makes_no_environment(pole: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(gym.registry, "CartPole-v1")
    assert ss.load(pole).act([0] * 4) in (0, 1)
