"""What people do in their first hour: files as they save them, habits of other tools, spaces of all kinds."""

from __future__ import annotations

import signal
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
from gymnasium import spaces
from harness import COMMAND, finish, start, until

import slipstream as ss
from slipstream.cli import main as cli
from slipstream.config.files import load_config

TINY: dict[str, Any] = {"workers": 1, "copies": 2, "total_steps": 60, "backend": "thread", "show": "none"}


def said(capsys: pytest.CaptureFixture[str], *arguments: object) -> str:
    """The one line that a command refuses with."""
    assert cli.run([str(a) for a in arguments]) == 2
    text = capsys.readouterr().err
    assert len(text.splitlines()) == 1, text
    return text


# -- configuration files ---------------------------------------------------------------------------


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_a_configuration_with_or_without_a_byte_order_mark(encoding: str, tmp_path: Path) -> None:
    file = tmp_path / "größe.yaml"
    file.write_bytes("env: CartPole-v1\r\nseed: 7  # für später\r\n".encode(encoding))
    assert load_config(file).seed == 7


@pytest.mark.parametrize(
    ("text", "named"),
    [
        ("env: CartPole-v1\n# für später\n".encode("cp1252"), "line 2: byte 0xfc is not UTF-8; save the file as UTF-8"),
        (b"env: CartPole-v1\nseed: [1\n", "line 3"),
        (b"env: CartPole-v1\nseed: 1\nseed: 2\n", "line 3"),
        (b"env: CartPole-v1\n\tseed: 1\n", "indent with spaces"),
        ("env: CartPole-v1\n".encode("utf-16"), "line 1: byte 0xff is not UTF-8; save the file as UTF-8"),
        ("env: CartPole-v1\n".encode("utf-16-le"), "line 1: has a control character; save the text as UTF-8"),
    ],
    ids=["code page", "no end", "twice", "tab", "UTF-16", "UTF-16 without a mark"],
)
def test_what_is_wrong_in_a_file_is_named_by_its_line(
    text: bytes, named: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "mine.yaml"
    file.write_bytes(text)
    found = said(capsys, "train", "--config", file)
    assert named in found
    assert str(file) in found


# -- names ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("given", "meant"),
    [
        ("--run-dir", "--run"),
        ("--steps", "--total-steps"),
        ("--lr", "--algo.learning-rate"),
        ("--worker", "--workers"),
        ("--gamma", "--algo.gamma"),
    ],
)
def test_options_of_other_libraries_get_a_suggestion(
    given: str, meant: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert f"{meant}?" in said(capsys, "train", "CartPole-v1", given, 1)


@pytest.mark.parametrize(
    ("old", "today"), [("PongDeterministic-v4", "Pong"), ("CartPole-v7", "CartPole-v1"), ("LunarLander-v2", "-v3")]
)
def test_outdated_ids_get_the_current_one(old: str, today: str, capsys: pytest.CaptureFixture[str]) -> None:
    found = said(capsys, "train", old, "--total-steps", 10, "--backend", "thread")
    assert today in found.partition(old)[2]


@pytest.mark.trains
def test_an_option_without_effect_is_a_warning(tmp_path: Path) -> None:
    ss.train("CartPole-v1", run=tmp_path / "r", net={"window": 9, "core_size": 9, "sparse": False}, **TINY)
    log = (tmp_path / "r" / "log.jsonl").read_text()
    assert "net.window: 9 changes nothing, as net.core is not attention" in log
    assert "net.core_size: 9 changes nothing, as net.core is none" in log
    assert "net.sparse: False changes nothing, as a3c has no Q-networks" in log
    assert log.count("changes nothing") == 3


@pytest.mark.trains
@pytest.mark.parametrize(("kind", "why"), [("none", "replay.hindsight"), ("auto", "the environment has no goals")])
def test_her_options_without_her_are_a_warning(kind: str, why: str, tmp_path: Path) -> None:
    ss.train("CartPole-v1", run=tmp_path / "r", algorithm="dqn", replay={"filtered": True, "hindsight": kind}, **TINY)
    assert f"replay.filtered: True changes nothing, as {why}" in (tmp_path / "r" / "log.jsonl").read_text()


@pytest.mark.slow
def test_commands_for_a_path_with_a_space_can_be_pasted(tmp_path: Path) -> None:
    run = tmp_path / "my first run"
    process = start("train", "CartPole-v1", "--run", run, "--total-steps", 10**9, "--target-return", "none")
    until(lambda: list((run / "checkpoints").glob("[0-9]*")), 60, what="the first checkpoint, after seconds")
    process.send_signal(signal.SIGTERM)
    done = finish(process)
    assert done.code == 143
    assert f"slipstream resume '{run}'" in done.err


@pytest.mark.trains
def test_a_run_without_a_checkpoint_says_so(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    process = start("train", "CartPole-v1", "--run", tmp_path / "r", "--total-steps", 10**9)
    until(lambda: (tmp_path / "r" / "parts.json").exists(), 60, what="a run that has begun")
    process.kill()
    process.communicate()
    for left in (tmp_path / "r" / "checkpoints").glob("*"):
        left.rename(tmp_path / left.name)
    assert "checkpoint" in said(capsys, "resume", tmp_path / "r")


@pytest.mark.slow
def test_many_workers_where_few_files_may_be_open(tmp_path: Path) -> None:
    """They start and end, and SIGTERM is heard while they start."""
    script = 'ulimit -n 64; exec "$@"'
    train = [*COMMAND, "train", "CartPole-v1", "--workers", "200", "--target-return", "None", "--run"]
    done = finish(start("sh", "-c", script, "sh", *train, tmp_path / "a", "--total-steps", 1000, program=[]), 120)
    assert done.code == 0, done.err
    process = start("sh", "-c", script, "sh", *train, tmp_path / "b", "--total-steps", 10**9, program=[])
    until(lambda: (tmp_path / "b" / "parts.json").exists(), 60, what="a run that has begun")
    process.send_signal(signal.SIGTERM)
    assert finish(process, 120).code == 143


# -- actions and masks ---------------------------------------------------------------------------------


class Told(gym.Env[Any, Any]):
    """Refuses actions that are not in its space, and those its mask forbids; says how often it was stepped."""

    observation_space = spaces.Box(-1, 1, (3,), np.float32)
    mask = np.array([1, 0, 1], np.int8)

    def __init__(self, space: spaces.Space[Any], how: str = "") -> None:
        self.action_space, self.how = space, how
        if how == "method":
            self.action_masks = lambda: self.mask.astype(bool)
        if how == "observation":
            self.observation_space = spaces.Dict({"x": Told.observation_space, "action_mask": spaces.MultiBinary(3)})

    def see(self) -> Any:
        x = np.zeros(3, np.float32)
        return {"x": x, "action_mask": self.mask} if self.how == "observation" else x

    def reset(self, *, seed: int | None = None, options: Any = None) -> tuple[Any, dict[str, Any]]:
        super().reset(seed=seed)
        self.time = 0
        return self.see(), {"action_mask": self.mask} if self.how == "info" else {}

    def step(self, action: Any) -> tuple[Any, float, bool, bool, dict[str, Any]]:
        assert self.action_space.contains(action), (action, self.action_space)
        assert not self.how or self.mask[action]
        self.time += 1
        return self.see(), 1.0, self.time == 5, False, {"action_mask": self.mask} if self.how == "info" else {}


ACTIONS = {
    "multi-binary": spaces.MultiBinary(4),
    "binary matrix": spaces.MultiBinary((2, 3)),
    "dict": spaces.Dict({"go": spaces.Discrete(3), "how far": spaces.Box(-2, 5, (2,), np.float32)}),
    "tuple": spaces.Tuple((spaces.Discrete(2, start=1), spaces.MultiDiscrete([2, 3]))),
}


@pytest.mark.trains
@pytest.mark.parametrize("name", ACTIONS)
@pytest.mark.smoke
def test_spaces_of_actions(name: str, tmp_path: Path) -> None:
    run = ss.train(lambda: Told(ACTIONS[name]), run=tmp_path / "r", **TINY)
    assert run.mean_return == 5
    policy = ss.load(run, env=lambda: Told(ACTIONS[name]))
    assert ACTIONS[name].contains(policy.act(np.zeros(3, np.float32)))


@pytest.mark.trains
@pytest.mark.parametrize("how", ["info", "method", "observation"])
def test_masks_wherever_they_are(how: str, tmp_path: Path) -> None:
    """No action that is forbidden is ever taken, in training and in evaluation: that would raise."""
    make = lambda: Told(spaces.Discrete(3), how)  # noqa: E731
    run = ss.train(make, run=tmp_path / "r", limits={"max_env_failures": 0}, **TINY)
    assert run.summary["environment_failures"] == 0
    assert ss.evaluate(run, 3, env=make).mean == 5


@pytest.mark.guarantee
@pytest.mark.trains
def test_a_solved_run_is_resumed(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """It says at which step it was solved, though the seconds until then were those of an earlier stretch."""
    run = str(tmp_path / "r")
    train = ["train", "deep-sea", "--env-kwargs", "{size: 2}", "--target-return", "0.3", "--run", run, "--workers", "1"]
    assert cli.run(train) == 0
    steps = ss.load(run).steps + 2_000
    assert "s after the start" in capsys.readouterr().out
    assert cli.run(["resume", run, "--total-steps", str(steps)]) == 0
    assert "episodes at step" in capsys.readouterr().out
