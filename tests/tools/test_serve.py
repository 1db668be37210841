"""`slipstream serve` with real clients on loopback, and the examples of simulators in other programs."""

from __future__ import annotations

import json
import re
import shutil
import socket
import subprocess
import sys
import threading
from pathlib import Path

import gymnasium as gym
import pytest
from gymnasium import spaces
from stored_data import DATA

import slipstream as ss
from benchmarks.common.clients import Client, drive, find_token, play, serving, stated
from slipstream.tools.serve import server as tcp
from slipstream.tools.serve.services import LearningBackend
from slipstream.tools.serve.spaces import read_space
from slipstream.training.session.session import Session

EXAMPLES = Path(__file__).parents[2] / "examples" / "external"


def numbers(place: Path, *command: object) -> list[float]:
    """Those in the last line that a program prints."""
    done = subprocess.run(list(map(str, command)), cwd=place, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return [float(n) for n in re.findall(r"\d+\.\d+", done.stdout.strip().rpartition("\n")[2])]


def test_every_space_can_be_stated() -> None:
    parts = spaces.Discrete(3, start=-1), spaces.MultiDiscrete([2, 3]), spaces.MultiBinary(2)
    space = spaces.Dict(a=spaces.Tuple(parts), b=spaces.Box(0, 255, (4, 4, 3), "uint8"))
    assert read_space(stated(space), "observations") == space
    assert not read_space({"low": None, "high": [1, None]}, "actions").bounded_above[1]
    for huge in ({"n": 10**9}, {"low": 0, "high": 1, "shape": [10**5] * 2}, {"tuple": [{"n": 10**5}] * 2}):
        with pytest.raises(ss.ConfigError, match="limit of 131,072"):
            read_space(huge, "observations")


def test_another_address_needs_a_token() -> None:
    with pytest.raises(ss.ConfigError, match="needs a token"):
        tcp.listen("0.0.0.0", 0, "")


@pytest.mark.heavy
def test_only_the_user_is_admitted_by_default(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    env = gym.make("CartPole-v1")
    with serving(DATA / "runs-format-3" / "cartpole-appo.safetensors") as (_, port):
        assert (tmp_path / "slipstream" / "token").stat().st_mode & 0o077 == 0
        for token in (None, "", "0" * 64):
            assert "token" in Client(port, env, token=token).greeted["error"]
        assert Client(port, env).greeted == {"ok": True}


@pytest.mark.slow
def test_bad_clients_harm_nobody_and_a_stopped_run_continues(tmp_path: Path) -> None:
    env, command = gym.make("CartPole-v1"), ("--total-steps", 4_000, "--run", tmp_path, "--token", "sésame", "--wait")
    with serving(*command) as (server, port):
        good, bad = Client(port, env, token="sésame"), Client(port, env, token="sésame")
        for seed in range(20):
            play(good, env, seed)
        assert "token" in Client(port, env).greeted["error"]
        assert "the client has" in Client(port, gym.make("Acrobot-v1"), token="sésame").greeted["error"]
        assert "not JSON" in (page := Client(port)).ask(b"POST / HTTP/1.1\r\n\r\n{}")["error"]
        assert not page.lines.read()
        step = {"obs": [0] * 4, "reward": 1}
        bad.act(step["obs"])
        for message, cause in [
            (step | {"obs": [0]}, "shape"),
            (step | {"reward": float("nan")}, "finite"),
            (step | {"obs": [0, 0, None, 0]}, "NaN"),
            (step | {"terminate": True}, "Did you mean 'terminated'"),
            (step | {"truncated": "false"}, "neither true nor false"),
            (b"[" * 100_000, "nested deeper"),
            (b"[" * 17 + b"]" * 17, "nested deeper"),
            (b"1" * (3 * tcp.LONGEST_LINE), "longer than"),
            (b"\xff", "not JSON"),
        ]:
            assert cause in bad.ask(message)["error"]
        odd = json.dumps(step | {"info": {"\ud800": 1, "success": 10**400, "": [[]]}}).encode()
        bad.socket.sendall((odd + b"\r\n") * 50 + b'{"obs": [0')
        bad.socket.shutdown(socket.SHUT_WR)
        assert [next(iter(json.loads(line))) for line in bad.lines] == ["action"] * 50 + ["error"]
        crowd = [Client(port) for _ in range(tcp.MAX_CLIENTS)]
        assert b"limit of 256" in crowd[-1].lines.readline()
        play(good, env)
        server.terminate()
        assert server.wait(30) == 143
    assert 0 < ss.load(tmp_path).steps < 4_000
    with serving(*command) as (server, port):
        drive(good := Client(port, env, token="sésame"), env)
        good.close()
        assert server.wait(30) == 0
    assert ss.load(tmp_path).steps >= 4_000


@pytest.mark.parametrize(
    ("form", "space"),
    [
        ({"n": 2.0, "start": [1]}, spaces.Discrete(2, start=1)),
        ({"n": [2], "low": [], "high": [], "shape": None}, spaces.Discrete(2)),
        ({"nvec": [[2.0], [3]]}, spaces.MultiDiscrete([2, 3])),
        ({"low": [0], "high": [9, 9], "dtype": ["float32"], "n": {}}, spaces.Box(0, 9, (2,))),
        ({"low": [], "high": 0, "shape": 2.0, "dtype": "float32"}, spaces.Box(-float("inf"), 0, (2,))),
    ],
)
def test_spaces_as_other_languages_write_them(form: dict, space: gym.Space) -> None:
    assert read_space(form, "observations") == space


@pytest.mark.trains
def test_an_endless_client_with_the_same_fields_in_every_line(tmp_path: Path, capfd: pytest.CaptureFixture) -> None:
    line = {"protocol": [1], "observations": {"n": 3}, "actions": {"n": 2}, "obs": [], "reward": 0, "info": []}
    line |= {"token": [find_token()]}
    line |= {"terminated": [False], "action_mask": {}}
    with serving("--total-steps", 600, "--run", tmp_path, "--show", "none") as (server, port):
        mistaken, client = Client(port), Client(port)
        assert mistaken.ask(line | {"actions": {"n": 5}}) == {"ok": True}
        assert "'{\"obs\": 1' and ';5}'" in mistaken.ask(b'{"obs": 1;5}')["error"]
        mistaken.socket.shutdown(socket.SHUT_WR)
        assert not mistaken.lines.read()
        assert client.ask(line) == {"ok": True}
        assert all("error" in client.ask({"done": False}) for _ in range(3))
        while "training" not in (answer := client.ask(line | {"obs": [2.0], "action_mask": [[0], [1]]})):
            assert answer == {"action": 1}
        assert answer == {"action": 1, "training": False}
        server.terminate()
        assert json.loads(client.lines.readline()) == {"error": "the server has ended", "training": False}
    said = capfd.readouterr().err
    assert said.count("'done'") == said.count("client 2 has joined") == 1


@pytest.mark.slow
@pytest.mark.parametrize("start", ["random play", "policy", "resumed run", "controller"])
def test_no_answer_waits_for_the_start_of_the_learner(
    start: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    env, options = gym.make("CartPole-v1", max_episode_steps=12), {"total_steps": 400, "show": "none"}
    if start == "controller":
        options |= {"init": lambda obs: int(obs[2] > 0), "cloning_steps": 20}
    elif start != "random play":
        earlier = tmp_path / ("run" if start == "resumed run" else "source")
        with ss.Agent(env.observation_space, env.action_space, run=earlier, **options) as agent:
            play(agent, env)
        options |= {"init": str(earlier)} if start == "policy" else {}
    may_start, run_session = threading.Event(), Session.run
    monkeypatch.setattr(Session, "run", lambda session: run_session(session) if may_start.wait(60) else None)
    service = LearningBackend(options | {"run": tmp_path / "run"})
    service.prepare()
    service.admit(env.observation_space, env.action_space)
    for seed in range(4):
        play(service.agent, env, seed)
    if start != "random play":
        expected = options["init"] if start == "controller" else ss.load(earlier).act
        states = [env.reset(seed=seed)[0] for seed in range(12)]
        assert [service.episode().act(obs) for obs in states] == [expected(obs) for obs in states]
    may_start.set()
    drive(service.agent, env)
    assert service.agent.close().steps >= 400


@pytest.mark.slow
@pytest.mark.skipif(not (shutil.which("cc") and shutil.which("node")), reason="needs a C compiler and Node.js")
def test_clients_in_c_and_node_train_one_policy(tmp_path: Path) -> None:
    numbers(tmp_path, "cc", "-Wall", "-Werror", EXAMPLES / "client.c", "-o", "client")
    clients = [[tmp_path / "client"], ["node", EXAMPLES / "client.mjs"]]
    with serving("--total-steps", 12_000, "--run", tmp_path / "run", "--show", "none") as (server, port):
        running = [subprocess.Popen([*client, str(port)]) for client in clients]
        assert [process.wait(120) for process in (*running, server)] == [0, 0, 0]
    with serving(ss.load(tmp_path / "run").save(tmp_path / "tank.safetensors")) as (_, port):
        assert all(3.5 < numbers(tmp_path, *client, port)[0] < 6.5 for client in clients)


@pytest.mark.slow
def test_the_simpy_model(tmp_path: Path) -> None:
    trained, random = numbers(tmp_path, sys.executable, EXAMPLES / "simpy_dispatcher.py")
    assert trained < 0.6 * random


TRIPPING_ROOM = """
import fmu_env

fmu_env.check_simulation("Room.fmu")
with fmu_env.Heating("Room.fmu") as env:
    for _ in range(2):
        env.reset(seed=0)
        steps = [env.step([1e9])]
        while not steps[-1][2]:
            steps.append(env.step([1e9]))
        print(len(steps), steps[-1][1] / fmu_env.TRIP_PENALTY, steps[-1][4]["trips"])
try:
    fmu_env.check_simulation("Room.fmu", substeps=1)
except ValueError as error:
    print(error)
"""


@pytest.mark.heavy
def test_the_example_penalizes_a_trip_of_its_fmu_and_finds_a_coarse_step(tmp_path: Path) -> None:
    pytest.importorskip("fmpy")
    pytest.importorskip("pythonfmu")
    model = (EXAMPLES / "room_model.py").read_text().replace("return True", "return self.temperature < 35")
    (tmp_path / "room_model.py").write_text(model)
    (tmp_path / "fmu_env.py").write_text((EXAMPLES / "fmu_env.py").read_text())
    subprocess.run([sys.executable, "-m", "pythonfmu", "build", "-f", "room_model.py"], cwd=tmp_path, check=True)
    lines = subprocess.check_output([sys.executable, "-c", TRIPPING_ROOM], cwd=tmp_path, text=True).splitlines()
    # At the 4,000 W that the space allows, the room passes 35 degrees in its seventh step of 36.
    assert lines[:2] == ["7 -30.0 1"] * 2
    assert "raise SUBSTEPS" in lines[2]


@pytest.mark.slow
def test_the_fmu(tmp_path: Path) -> None:
    numbers(tmp_path, sys.executable, "-m", "pythonfmu", "build", "-f", EXAMPLES / "room_model.py")
    assert numbers(tmp_path, sys.executable, EXAMPLES / "fmu_env.py", "Room.fmu")[0] < 1.5  # random play: about 6
