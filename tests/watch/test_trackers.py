"""Weights & Biases and MLflow get what TensorBoard gets, in their offline modes; one that fails disturbs nobody."""

from __future__ import annotations

import json
import os
import struct
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import gymnasium as gym
import pytest
from hypothesis import given
from hypothesis import strategies as st

import slipstream as ss
from slipstream.config.files import run_from_dict, save_config
from slipstream.errors import ConfigError
from slipstream.planning.completion import complete_run
from slipstream.watch.log import Log, read
from slipstream.watch.trackers import Trackers, to_mlflow_name

LINES = [{"steps": 100 * i, "loss": 1 / i, "return": None, "worker_steps_per_second": [5.0, i]} for i in range(1, 5)]


def follow(directory: Path, lines: list[dict[str, Any]], patience: float = 120.0, **names: str) -> float:
    """What a run does: start the trackers, write metrics, close. Returns the seconds that starting took."""
    run = run_from_dict({"env": "CartPole-v1", "watch": names})
    save_config(run, directory / "config.yaml")
    log, metrics = Log(directory), directory / "metrics.jsonl"
    metrics.touch()
    begun = time.perf_counter()
    trackers = Trackers(directory, run.watch, log)
    took = time.perf_counter() - begun
    with metrics.open("a") as file:
        file.writelines(json.dumps(line) + "\n" for line in lines)
    trackers.close(patience)
    log.close()
    return took


@pytest.mark.heavy
def test_wandb_gets_the_curves_of_tensorboard(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    pytest.importorskip("wandb", reason="needs the extra wandb")
    monkeypatch.setenv("WANDB_MODE", "offline")
    follow(tmp_path, LINES[:3], wandb="project")
    first = json.loads((tmp_path / "trackers" / "wandb.json").read_text())
    follow(tmp_path, LINES[2:], wandb="project")  # a resumed run does some steps again
    assert not [line for line in read(tmp_path) if line["level"] != "info"]
    assert json.loads((tmp_path / "trackers" / "wandb.json").read_text()) == {"id": first["id"], "steps": 400}
    history, runs = [], set()
    for file in sorted(tmp_path.glob("trackers/wandb/offline-run-*/*.wandb")):
        points, about = wandb_history(file)
        history += points
        runs.add(about)
    assert runs == {("project", first["id"], tmp_path.name)}
    assert [(p["_step"], p["loss/total"], p["workers/1_steps_per_second"]) for p in history] == [
        (100 * i, 1 / i, i) for i in range(1, 5)
    ]
    assert "episode/return_window" not in history[0]  # no episode had ended


def wandb_history(file: Path) -> tuple[list[dict[str, Any]], tuple[str, str, str]]:
    """Points and (project, id, name) in a file that waits to be sent."""
    from wandb.proto.wandb_internal_pb2 import Record

    points, about = [], ("", "", "")
    for data in leveldb_log(file.read_bytes()):
        record = Record.FromString(data)
        if record.WhichOneof("record_type") == "run":
            about = (record.run.project, record.run.run_id, record.run.display_name)
        if record.WhichOneof("record_type") == "history":
            items = {(i.key or "/".join(i.nested_key)): json.loads(i.value_json) for i in record.history.item}
            points.append({"_step": record.history.step.num, **items})
    return points, about


def leveldb_log(data: bytes) -> Iterator[bytes]:
    """Records of LevelDB's log format, in which W&B writes after a header of 7 bytes: checksum, length, kind, part."""
    at, whole = 7, b""
    while at + 7 <= len(data):
        if (left := 32768 - at % 32768) < 7:  # no part's head crosses a block
            at += left
            continue
        size, kind = struct.unpack("<HB", data[at + 4 : at + 7])
        whole += data[at + 7 : at + 7 + size]
        at += 7 + size
        if kind in (1, 4):  # the only part, the last one
            yield whole
            whole = b""


@pytest.mark.slow
@pytest.mark.parametrize("place", ["sqlite:///{}/mlflow.db", "file://{}/mlruns"])
def test_mlflow_gets_the_curves_of_tensorboard(place: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    pytest.importorskip("mlflow", reason="needs the extra mlflow")
    monkeypatch.setenv("MLFLOW_TRACKING_URI", place.format(tmp_path))
    monkeypatch.setenv("MLFLOW_ALLOW_FILE_STORE", "true")
    follow(tmp_path, LINES[:3], mlflow="experiment")
    follow(tmp_path, LINES[2:], mlflow="experiment")
    assert not [line for line in read(tmp_path) if line["level"] != "info"]

    from mlflow import MlflowClient

    client = MlflowClient()
    (run,) = client.search_runs([client.get_experiment_by_name("experiment").experiment_id])
    assert run.info.run_name == tmp_path.name
    assert run.info.status == "FINISHED"
    assert run.data.params["algo.gamma"] == "0.99"
    found = client.get_metric_history(run.info.run_id, "loss/total")
    assert sorted((m.step, m.value) for m in found) == [(100 * i, 1 / i) for i in range(1, 5)]


@pytest.mark.slow
def test_mlflow_takes_any_metric_name_and_knows_how_the_run_ended(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    mlflow = pytest.importorskip("mlflow", reason="needs the extra mlflow")
    monkeypatch.setenv("MLFLOW_TRACKING_URI", f"file://{tmp_path}/mlruns")
    monkeypatch.setenv("MLFLOW_ALLOW_FILE_STORE", "true")
    info = {"cost (€)": 1.0, "cost [€]": 2.0, "#jobs": 3.0, "../a//b": 4.0}

    class Informative(gym.Wrapper[Any, Any, Any, Any]):
        def step(self, action: Any) -> Any:
            return *self.env.step(action)[:4], dict(info)

    def fail(progress: ss.Progress) -> None:
        if progress.steps > 1_000:
            raise ZeroDivisionError

    monkeypatch.setattr("slipstream.watch.writer.FLUSH_SECONDS", 120.0)
    with pytest.raises(ZeroDivisionError):
        ss.train(
            lambda: Informative(gym.make("CartPole-v1")),
            algorithm="a3c",
            workers=1,
            backend="thread",
            show="none",
            run=tmp_path / "run",
            watch={"mlflow": "experiment"},
            on_update=fail,
        )
    client = mlflow.MlflowClient()
    (run,) = client.search_runs([client.get_experiment_by_name("experiment").experiment_id])
    assert run.info.status == "FAILED"
    assert sorted(v for name, v in run.data.metrics.items() if name.startswith("environment/")) == [1, 2, 3, 4]


@given(st.text(), st.integers(0, 300))
@pytest.mark.heavy
def test_mlflow_accepts_every_name(text: str, padding: int) -> None:
    validation = pytest.importorskip("mlflow.utils.validation", reason="needs the extra mlflow")
    validation._validate_metric(to_mlflow_name(f"environment/{text}{'é' * padding}"), 1.0, 0, 0)
    assert to_mlflow_name("loss/total") == "loss/total"


BROKEN = {
    "fails": (
        "def init(**_):\n    raise RuntimeError('no\\nkey')",
        "wandb takes no metrics, training continues: no key",
    ),
    "hangs": ("import time\ntime.sleep(1000)", "wandb had not taken everything 1 s after the end; a resume sends it"),
    "dies": ("import os\nos._exit(3)", "wandb: its process ended with code 3; see trackers/wandb.txt"),
}


@pytest.mark.parametrize("how", BROKEN)
@pytest.mark.heavy
def test_a_tracker_that_is_broken_is_one_warning(how: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    code, expected = BROKEN[how]
    (tmp_path / "library").mkdir()
    (tmp_path / "library" / "wandb.py").write_text(f"class Settings:\n    def __init__(self, **_): pass\n{code}\n")
    monkeypatch.syspath_prepend(str(tmp_path / "library"))
    follow(tmp_path, LINES, 1.0 if how == "hangs" else 120.0, wandb="project")
    assert [(line["level"], line["message"]) for line in read(tmp_path)] == [("warning", expected)]
    assert not [p for p in os.listdir("/proc") if p.isdigit() and str(tmp_path) in arguments(p)]


@pytest.mark.trains
def test_training_starts_its_tracker_and_ends_without_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(str(tmp_path))
    (tmp_path / "wandb.py").write_text("raise ImportError('half installed')")
    made = ss.train(
        "CartPole-v1",
        run=tmp_path / "run",
        total_steps=500,
        workers=1,
        backend="thread",
        show="none",
        watch={"wandb": "project"},
    )
    assert made.steps >= 500
    warnings = [line["message"] for line in read(made.directory) if line["level"] == "warning"]
    assert warnings == ["wandb takes no metrics, training continues: half installed"]


def arguments(pid: str) -> str:
    try:
        return Path("/proc", pid, "cmdline").read_text()
    except OSError:
        return ""


def test_a_tracker_that_is_not_installed_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("slipstream.planning.checks.find_spec", lambda name: None)
    with pytest.raises(ConfigError, match=r"watch.mlflow: needs mlflow: pip install 'slipstream-rl\[mlflow\]'"):
        complete_run(run_from_dict({"env": "CartPole-v1", "watch": {"mlflow": "experiment"}}))
