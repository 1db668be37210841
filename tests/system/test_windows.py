"""The commands on Windows, as a user runs them. `make test-windows` runs this file under Wine."""

from __future__ import annotations

import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import contextmanager
from pathlib import Path

import gymnasium as gym
import psutil
import pytest

import slipstream as ss
from slipstream.config.files import write_file
from slipstream.nets.kernels import library
from slipstream.system.desktop import join_command
from slipstream.tools.report import control

pytestmark = pytest.mark.skipif(sys.platform != "win32", reason="see `make test-windows`")
DATA = Path(__file__).parents[1] / "data"
os.environ["XDG_STATE_HOME"] = str(DATA.parents[1] / "build" / "state")  # as conftest.py does, which may be left out
PLANT = """
import os, subprocess, sys, time
import gymnasium as gym

class Plant(gym.Wrapper):
    def __init__(self, solver=False, sleep=0.0, compute=0.0):
        super().__init__(gym.make("CartPole-v1"))
        self.sleep, self.compute = sleep, compute
        print("Kühlung → 温度")
        if solver:
            subprocess.Popen([sys.executable, "-c", "import time; time.sleep(200)"])

    def step(self, action):
        if os.path.exists(f"hang-{os.getpid()}"):
            time.sleep(200)
        if self.sleep:
            time.sleep(self.sleep)
        end = time.perf_counter() + self.compute
        while time.perf_counter() < end:
            pass
        return super().step(action)
"""
ENDLESS = ("--total-steps", 10**9, "--workers", 2, "--copies", 1, "--algo", "a3c", "--watch.checkpoint-every", 1)


@pytest.fixture(autouse=True)
def plant(tmp_path, monkeypatch):
    """The name of an environment on drive C:, whose folder is the working directory; the console has cp1252."""
    (folder := tmp_path / "My Files é").mkdir()
    (folder / "env.py").write_text(PLANT, encoding="utf-8")
    monkeypatch.chdir(folder)
    monkeypatch.setenv("PYTHONIOENCODING", "cp1252")
    return f"{folder / 'env.py'}:Plant"


@contextmanager
def start(*arguments, python=sys.executable):
    pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen([python, "-m", "slipstream", *map(str, arguments)], encoding="cp1252", **pipes) as process:
        try:
            yield process
        finally:
            process.kill()


def command(*arguments, code=0, **options):
    with start(*arguments, **options) as process:
        output = process.communicate(timeout=240)[0]
    assert process.returncode == code, output
    return output


def until(condition, seconds=90):
    deadline = time.monotonic() + seconds
    while not (outcome := condition()):
        assert time.monotonic() < deadline
        time.sleep(0.1)
    return outcome


def read_log():
    return Path("r/log.jsonl").read_text(encoding="utf-8")


def test_two_workers_solve_cartpole_and_every_command_opens_the_run():
    subprocess.run([sys.executable, "-m", "venv", "--system-site-packages", "--without-pip", "venv"], check=True)
    print(command("train", "CartPole-v1", "--workers", 2, "--run", "r", "--trace", python=r"venv\Scripts\python.exe"))
    assert json.loads(Path("r/summary.json").read_bytes())["solved_at"] is not None
    assert ss.evaluate("r", episodes=20).episodes == 20
    for arguments in (["replay"], ["report"], ["trace"], ["export", "--format", "numpy"], ["eval", "--save", "e.csv"]):
        command(arguments[0], "r", *arguments[1:])
    assert b"\r\r" not in Path("e.csv").read_bytes()
    shutil.rmtree("r")  # no file is left open


@pytest.mark.guarantee
def test_a_file_with_a_drive_and_spaces_is_checked_trained_moved_and_resumed(plant, tmp_path):
    assert "ppo" in command("check", plant)
    command("train", plant, "--total-steps", 6_000, "--workers", 2, "--run", "r", "--evaluate-every", 3_000)
    assert json.dumps("Kühlung → 温度") in read_log()
    command("report", "r")
    assert tmp_path.name not in Path("r/report.html").read_text(encoding="utf-8")
    moved = shutil.copytree(".", tmp_path / "moved")
    Path("env.py").unlink()
    command("resume", moved / "r", "--total-steps", 9_000)
    command("replay", moved / "r")


@pytest.mark.guarantee
@pytest.mark.skipif(not (library.get_library() or "WINEPREFIX" in os.environ), reason="needs the kernels")
@pytest.mark.parametrize("name", ["pendulum-rounds", "car-counts"])
def test_a_run_from_linux_replays(name):
    assert ss.replay(shutil.copytree(DATA / "runs-format-4" / name, name)).identical


@pytest.mark.guarantee
@pytest.mark.parametrize(
    "options",
    [
        {"algorithm": "ppo", "update": "sync", "total_steps": 5_000},
        {"algorithm": "a3c", "update": "server", "total_steps": 3_000},
        {"algorithm": "sac", "net.hidden": (32, 32), "total_steps": 1_500},
    ],
    ids=lambda options: options["algorithm"],
)
def test_concurrent_updates_replay(options):
    result = ss.train("Pendulum-v1", workers=2, run="r", show="none", verdict=False, **options)
    assert result.summary["restarts"] == 0
    assert ss.replay("r").identical


@pytest.mark.guarantee
def test_dead_and_hung_workers_are_replaced_and_a_killed_parent_leaves_nothing(plant):
    options = "--env-kwargs", "{solver: true, sleep: 0.001}", "--limits.hang-seconds", 15
    with start("train", plant, "--run", "r", *ENDLESS, *options) as process:
        until(lambda: list(Path("r/checkpoints").glob("0*")) and read_log().count('"started"') == 2)
        parent = psutil.Process(int(Path("r/.lock").read_text().split()[0]))
        killed, hung = (child for child in parent.children() if child.children())
        solvers = killed.children()
        killed.kill()
        Path(f"hang-{hung.pid}").touch()
        until(lambda: read_log().count('"started"') == 4)
        assert "killed because it gave no heartbeat" in read_log()
        assert "in step" in read_log()  # the stack of the worker that hung
        assert not psutil.wait_procs(solvers, 5)[1]
        family = parent.children(recursive=True)
        process.kill()
    assert len(family) >= 4
    assert not psutil.wait_procs(family, 10)[1]
    until(lambda: not list(Path(tempfile.gettempdir()).glob(f"slipstream-{parent.pid}-*")), 10)


def test_a_live_run_is_locked_and_can_be_stopped():
    with start("train", "Acrobot-v1", "--run", "r", "--target-return", None, *ENDLESS) as process:
        until(lambda: list(Path("r/checkpoints").glob("0*")))
        assert "trains in it" in command("resume", "r", code=2)
        control.stop(Path("r"))
        assert "stopped by SIGTERM" in process.communicate(timeout=60)[0]


def test_ctrl_c_leaves_a_checkpoint():
    program = """
import ctypes, functools, os, signal
import slipstream as ss
ctypes.windll.kernel32.SetConsoleCtrlHandler(None, False)  # a test runner may have disabled Ctrl-C
press = functools.cache(lambda: ctypes.windll.kernel32.GenerateConsoleCtrlEvent(signal.CTRL_C_EVENT, 0))
ss.train("Acrobot-v1", workers=2, run="r", on_update=lambda run: run.steps > 5_000 and press() and None)
"""
    own_console = subprocess.CREATE_NO_WINDOW
    done = subprocess.run([sys.executable, "-c", program], input=b"", capture_output=True, creationflags=own_console)
    assert b"SIGINT" in done.stdout + done.stderr, done
    assert list(Path("r/checkpoints").glob("0*"))
    assert "ended:" not in read_log()


def test_a_coarse_cpu_clock_tells_waiting_from_computing(plant):
    for kind, waits in (("sleep", True), ("compute", False)):
        assert ss.check_env(plant, env_kwargs={kind: 0.002}).config["waits"] is waits


def test_an_agent_trains_and_its_run_is_served():
    env = gym.make("CartPole-v1")
    with ss.Agent(env.observation_space, env.action_space, total_steps=3_000, run="r", wait=True) as agent:
        while agent.training:
            episode = agent.episode()
            step = env.step(episode.act(env.reset()[0]))
            while not (step[2] or step[3]):
                step = env.step(episode.act(*step[:2]))
            episode.end(*step[:2], terminated=step[2])
    assert agent.result.updates
    with start("serve", "r", "--port", 0, "--token", "t") as server:
        port = int(next(line for line in server.stdout if "listening" in line).rpartition(":")[2])
        with socket.create_connection(("127.0.0.1", port)) as client, client.makefile() as answers:
            spaces = b'"observations": {"low": null, "high": null, "shape": [4]}, "actions": {"n": 2}'
            client.sendall(b'{"protocol": 1, "token": "t", ' + spaces + b'}\r\n{"obs": [0, 0, 0, 0]}\r\n')
            assert json.loads(answers.readline())["ok"]
            assert json.loads(answers.readline())["action"] in (0, 1)


def test_a_script_for_stable_baselines3_needs_no_main_guard():
    from slipstream.sb3 import PPO

    PPO("MlpPolicy", "CartPole-v1", n_steps=256).learn(1_000).save("model")
    assert PPO.load("model").predict([0, 0, 0, 0])[0] in (0, 1)


def test_a_time_budget_delivers_a_policy(plant):
    result = ss.train(plant, time_budget=40, run="r", show="none")
    assert ss.evaluate(result, episodes=5).mean > 100


def test_a_file_is_replaced_once_its_reader_has_closed_it():
    write_file(file := Path("summary.json"), b"old\n")
    threading.Timer(0.3, os.close, [os.open(file, os.O_RDONLY)]).start()
    write_file(file, b"new\n")
    assert file.read_bytes() == b"new\n"


def test_commands_are_quoted_for_its_shells():
    assert join_command(["eval", r"C:\My Files\a&b", r"runs\a", "$x"]) == r"""eval "C:\My Files\a&b" runs\a '$x'"""


def test_an_extra_that_cannot_work_says_so_in_one_line():
    assert (
        command("train", "CartPole-v1", "--algorithm", "appo", "--cluster", "auto", code=2)
        .strip()
        .endswith("use it in WSL2")
    )
