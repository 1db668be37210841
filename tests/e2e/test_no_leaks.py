"""A marker is planted in every kind of input. Only a run's private files may have it afterwards."""

from __future__ import annotations

import base64
import importlib.util
import json
import os
import re
import shutil
import stat
import sys
import zipfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import MagicMock

import gymnasium as gym
import pytest
import torch
from export_formats import HAS_TORCHSCRIPT
from IPython.lib.pretty import pretty
from stored_data import DATA

import slipstream as ss
from slipstream import sb3
from slipstream.cli import main as cli
from slipstream.config.files import load_config, run_from_dict
from slipstream.nets.stored import policy_file
from slipstream.store.run_lock import hold_directory
from slipstream.tools.federate.settings import serialize_config
from slipstream.tools.report.server import start
from slipstream.watch import trackers

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="it has no modes")

MARKER = "swordfish"
PIN = 47110815
SOURCE = """
import gymnasium as gym
import numpy as np

LICENCE = "none"


class Licensed(gym.Env):
    metadata = {"render_modes": ["rgb_array"], "render_fps": 10}
    observation_space = action_space = gym.spaces.Box(-1, 1, (1,))

    def __init__(self, who, link=None, number=0, gain=1.0, account=None, fails=False, render_mode=None):
        self.known = who, link, number, account, LICENCE
        self.gain, self.fails, self.render_mode = gain, fails, render_mode

    def reset(self, *, seed=None, options=None):
        super().reset(seed=seed)
        self.time, self.user = 0, (options or {}).get("user")
        self.wanted = self.np_random.uniform(-1, 1, 1).astype(np.float32)
        return self.wanted, {"session": self.known[0]}

    def step(self, action):
        self.time += 1
        if self.fails and self.np_random.random() < self.fails:
            raise ConnectionError(f"the server has refused {self.known} and {self.user}")
        reward = -self.gain * float(action[0] - self.wanted[0]) ** 2
        return self.wanted.copy(), reward, False, self.time == 5, {"session": self.known[0]}

    def render(self):
        return np.zeros((16, 16, 3), np.uint8)


def control(obs, info, login):
    return obs / 4
"""
KWARGS = {"who": f"{MARKER}-top", "link": {"hosts": [f"db://me:{MARKER}@host"]}, "number": PIN, "gain": 2.0}
SCENARIOS = [
    {"options": {"user": 3}},
    {"options": {"user": f"{MARKER}-option"}},
    {"env_kwargs": {"account": f"{MARKER}-scenario"}},
]
SHORT: dict[str, Any] = {"total_steps": 300, "workers": 1, "copies": 2, "show": "none"}
FLAGS = ["--env-kwargs", json.dumps(KWARGS), "--workers", "1", "--copies", "2", "--algo.rollout-steps", "16"]


class Network(torch.nn.Module):
    def __init__(self, hub: str) -> None:
        super().__init__()
        self.hub = hub
        self.log_std = torch.nn.Parameter(torch.zeros(1))
        self.policy = torch.nn.Linear(1, 1)
        self.value = torch.nn.Linear(1, 1)

    def forward(self, obs: torch.Tensor) -> tuple[torch.distributions.Normal, torch.Tensor]:
        return torch.distributions.Normal(self.policy(obs), self.log_std.exp()), self.value(obs)


@pytest.fixture
def licensed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    """The simulator's module, in a working directory under the most generous umask."""
    (code := tmp_path / "code").mkdir()
    (code / "licensed.py").write_text(SOURCE)
    monkeypatch.syspath_prepend(code)
    monkeypatch.setenv("PYTHONPATH", str(code), prepend=os.pathsep)
    monkeypatch.setattr("sys.argv", ["train.py", f"--login={MARKER}-argument"])
    monkeypatch.setitem(gym.registry, "Licensed-v0", gym.envs.registration.EnvSpec("Licensed-v0", "licensed:Licensed"))
    before = os.umask(0)
    (tmp_path / "work/shared").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "work")
    yield importlib.import_module("licensed")
    os.umask(before)
    del sys.modules["licensed"]


def has_marker(data: bytes) -> bool:
    encoded = [base64.b64decode(text[: len(text) // 4 * 4]) for text in re.findall(rb"[\w+/]{200,}", data)]
    return any(secret.encode() in part for secret in (MARKER, str(PIN)) for part in (data, *encoded))


def read_whole(file: Path) -> bytes:
    if not zipfile.is_zipfile(file):
        return file.read_bytes()
    with zipfile.ZipFile(file) as archive:
        return b" ".join(map(archive.read, archive.namelist()))


def list_open_entries(directory: Path) -> list[Path]:
    return [path for path in (directory, *directory.rglob("*")) if path.stat().st_mode & 0o077]


def run_command(*words: str) -> None:
    assert cli.run(list(words)) == 0, words


def write_everything_of_a_run(licensed: Any, sent: dict[str, object]) -> None:
    options = {"env_kwargs": KWARGS, "evaluate_env_kwargs": {"who": f"{MARKER}-test"}, "scenarios": SCENARIOS}
    notify = "cat > shared/finished.json"
    run = ss.train("Licensed-v0", run="runs/a", algorithm="a3c", trace=True, notify=notify, **options, **SHORT)
    run = ss.resume(run, env_kwargs=KWARGS | {"who": f"{MARKER}-later"}, total_steps=600, show="none")
    policy = ss.load(run)
    sent["notebook"] = [pretty(each) for each in (run, run.verdict, policy, ss.evaluate(run))]
    sent["check"] = str(ss.check_env("Licensed-v0", env_kwargs=KWARGS))
    run_command("eval", "runs/a")
    run_command("trace", "runs/a", "--out", "shared/trace.json")
    run_command("report", "runs/a", "--out", "shared/report.html")
    for kind, name in (("policy", "a.safetensors"), ("c", "a.h"), ("numpy", "a.npz"), ("torch.export", "a.pt2")):
        run_command("export", "runs/a", "--format", kind, "--out", f"shared/{name}")
    if importlib.util.find_spec("imageio_ffmpeg"):
        run_command("watch", "runs/a", "--episodes", "1", "--out", "shared/a.gif")
    sent["flower"] = serialize_config(ss.Run(env_kwargs=KWARGS, evaluate_env_kwargs=KWARGS))
    with pytest.MonkeyPatch.context() as patch:
        for name in ("wandb", "mlflow", "mlflow.entities"):
            patch.setitem(sys.modules, name, MagicMock())
        for name in ("MLFLOW_HTTP_REQUEST_MAX_RETRIES", "MLFLOW_HTTP_REQUEST_TIMEOUT"):
            patch.setenv(name, "1")
        for make in trackers.KINDS.values():
            make(load_config("runs/a/config.yaml"), Path("runs/a"), None)
        sent["trackers"] = [sys.modules[name].mock_calls for name in ("wandb", "mlflow", "mlflow.entities")]
    assert str(sent["trackers"]).count("'gain': 2.0") == 2


def write_everything_of_objects(licensed: Any, sent: dict[str, object]) -> None:
    """No file of these runs knows the secrets that their errors quote."""
    env = partial(licensed.Licensed, f"{MARKER}-partial")
    base = partial(licensed.control, login=f"{MARKER}-controller")
    run = ss.train(env, base=base, run="runs/base", algorithm="ppo", **SHORT)
    ss.load(run).save("shared/base.safetensors")
    ss.load("shared/base.safetensors", base=base)
    run = ss.train(env, network=Network(f"{MARKER}-network"), run="runs/network", verdict=False, **SHORT)
    ss.load(run).save("shared/network.safetensors")
    ss.export(run, "torch.export", out="shared/network.pt2")
    with pytest.raises(ss.RunFailed, match=MARKER):
        ss.train(
            partial(env, fails=1.0), run="runs/failed", algorithm="a3c", notify="cat > shared/failed.json", **SHORT
        )
    run_command("report", "runs/base", "runs/network", "--out", "shared/objects.html")


@pytest.mark.trains
@pytest.mark.timeout(600)
def test_a_marker_is_found_only_in_the_private_files_of_runs(licensed: Any) -> None:
    licensed.LICENCE = f"{MARKER}-constant"
    sent: dict[str, object] = {}
    write_everything_of_a_run(licensed, sent)
    write_everything_of_objects(licensed, sent)

    variants = {"a": {}, "b": {"env_kwargs": {"fails": 0.01, "account": f"{MARKER}-variant"}}}
    test = {"evaluate_env_kwargs": {"fails": 0.05, "account": None}, "env_kwargs": KWARGS, "algorithm": "a3c"}
    compared = ss.compare("Licensed-v0", configurations=variants, seeds=1, out="runs/compared", **test, **SHORT)
    assert "ConnectionError: the server has refused" in str(compared)
    sent["comparison"] = [str(compared), *map(Path.read_bytes, compared.files.values())]
    grid = ["--algos", "a2c", "--seeds", "1", "--total-steps", "300", "--episodes", "2", "--out", "runs/grid"]
    run_command("compare", "licensed:Licensed", *grid, "--", *FLAGS)
    sent["grid"] = [file.read_bytes() for file in Path("runs/grid").glob("comparison.*")]
    if importlib.util.find_spec("optuna"):
        search = ["--algo", "a3c", "--trials", "1", "--check", "0", "--total-steps", "300", "--out", "runs/search"]
        run_command("search", "licensed:Licensed", *search, "--save", "shared/best.yaml", "--", *FLAGS)
        assert load_config("shared/best.yaml").env_kwargs == KWARGS
    model = sb3.PPO("MlpPolicy", sb3.make_vec_env("Licensed-v0", env_kwargs=KWARGS), tensorboard_log=MARKER)
    model.save("shared/model")
    with start(Path("runs"), "127.0.0.1", 0) as dashboard:
        names = [str(file.parent.relative_to("runs")) for file in Path("runs").rglob("config.yaml")]
        sent["dashboard"] = [dashboard.rows.render_content(dashboard.root, ""), *map(dashboard.render_page, names)]
    assert "ConnectionError: the server has refused" in str(sent["dashboard"])

    assert [name for name, value in sent.items() if has_marker(str(value).encode())] == []
    files = [file for file in Path().rglob("*") if file.is_file()]
    marked = [file for file in files if has_marker(read_whole(file))]
    assert Path("runs/a/config.yaml") in marked
    assert [file for file in marked if file.parts[0] != "runs" or "tensorboard" in file.parts] == []
    assert [path for run in Path("runs").iterdir() for path in list_open_entries(run)] == []
    assert [file for file in Path("shared").iterdir() if not file.stat().st_mode & stat.S_IROTH] == []

    with pytest.raises(ss.ConfigError, match=r"may be a secret.*\{'who': \.\.\., 'link': \.\.\., 'number': \.\.\.\}"):
        ss.evaluate("shared/a.safetensors", 1)
    own = {"who": "me", "link": None, "number": 0}
    assert ss.evaluate("shared/a.safetensors", 1, env_kwargs=own).env_kwargs["gain"] == "2.0"


def test_a_policy_file_keeps_harmless_arguments(tmp_path: Path) -> None:
    kwargs = {"map_name": "8x8", "render_mode": "rgb_array", "is_slippery": False}
    file = policy_file.read(DATA / "runs-0.10/yaml-texts.safetensors")
    file.env, file.env_kwargs = "FrozenLake-v1", kwargs
    file.write(tmp_path / "policy.safetensors")
    assert ss.load(tmp_path / "policy.safetensors").run.env_kwargs == kwargs


def test_an_older_run_and_its_backup_become_private(tmp_path: Path) -> None:
    run = shutil.copytree(DATA / "runs-0.10/yaml-texts", tmp_path / "mine/run")
    for folder in (run, run.parent):
        folder.chmod(0o755)
    with hold_directory(run):
        assert list(run.glob("before-format-*/config.yaml"))
        assert list_open_entries(run) == []
    assert stat.S_IMODE(run.parent.stat().st_mode) == 0o755


@pytest.mark.heavy
def test_a_device_gives_its_own_secrets_and_keeps_them() -> None:
    pytest.importorskip("flwr", reason="needs the extra federated")
    from slipstream.tools.federate import client

    config = {"run": serialize_config(run_from_dict({"env_kwargs": {"who": MARKER}})), "client-env-kwargs": "[]"}
    message = SimpleNamespace(content={"config": config})

    def fail(message: Any, context: Any) -> Any:
        raise ConnectionError(client._read_server_config(message, context, ())[0].env_kwargs["who"])

    for own, words in (("", "give who as env-kwargs"), ("{who: open the door}", "^ConnectionError: <private>$")):
        with pytest.raises(ss.RunFailed, match=words):
            client._hide_errors(fail)(message, SimpleNamespace(node_config={"env-kwargs": own}, node_id=0))


NETWORK_SOURCE = """
import torch


class Network(torch.nn.Module):
    def __init__(self):
        super().__init__()
        self.head = torch.nn.Linear(4, 3)

    def forward(self, x):
        y = self.head(torch.sin(x))  # swordfish
        return y[:, :2], y[:, 2]
"""


@pytest.mark.trains
@pytest.mark.slow
def test_an_export_has_no_path_and_no_line_of_the_source(tmp_path: Path) -> None:
    pytest.importorskip("onnxscript")
    source = tmp_path / MARKER / "traced_network.py"
    source.parent.mkdir()
    source.write_text(NETWORK_SOURCE)
    run = ss.train("CartPole-v1", network=f"{source}:Network", run=tmp_path / "run", verdict=False, **SHORT)
    files = [("onnx", "a.onnx", {}), ("onnx", "b.onnx", {"opset": 17}), ("torch.export", "a.pt2", {})]
    for kind, name, options in files + [("torchscript", "a.pt", {})] * HAS_TORCHSCRIPT:
        ss.export(run, kind, out=tmp_path / name, **options)
        content = (tmp_path / name).read_bytes()
        if kind != "onnx":
            with zipfile.ZipFile(tmp_path / name) as archive:
                content = b"".join(map(archive.read, archive.namelist()))
        for private in (MARKER, str(Path(ss.__file__).parent), str(Path(torch.__file__).parent)):
            assert private.encode() not in content, name
