"""Exported policies do what the original does, in every format; what a format cannot take is refused."""

from __future__ import annotations

import json
import runpy
import subprocess
import sys
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from export_formats import TORCH_FORMAT
from goal_envs import Reach
from random_runs import Arm, Choice, Parts, run_of

import slipstream as ss
from slipstream.cli import main as cli
from slipstream.errors import ConfigError
from slipstream.exporting.export import KIND_BY_SUFFIX
from slipstream.exporting.formats import FORMATS
from slipstream.exporting.verify import measure_differences
from slipstream.nets.distributions import Head

EXAMPLES = Path(__file__).parents[2] / "examples"
WITHOUT_EXTRA = [TORCH_FORMAT, "torch.export", "numpy"]


CRITICS = {"env_kwargs": {"max_episode_steps": 20}, "net": {"activation": "silu"}, "replay": {"capacity": 10_000}}
CASES: dict[str, tuple[str, Any, dict[str, Any], list[str]]] = {
    "vector": ("CartPole-v1", None, {}, WITHOUT_EXTRA),
    "value of its own": ("CartPole-v1", None, {"algorithm": "nstep_q", "net": {"activation": "relu"}}, ["numpy"]),
    "silu": ("CartPole-v1", None, {"net": {"activation": "silu"}}, ["numpy"]),
    "td3": ("Pendulum-v1", None, {**CRITICS, "algorithm": "td3"}, WITHOUT_EXTRA),
    "tqc": ("Pendulum-v1", None, {**CRITICS, "algorithm": "tqc", "algo": {"layer_norm": True}}, ["numpy"]),
    "parts": ("Parts", Parts, {"net": {"core": "lstm"}}, [TORCH_FORMAT, "torch.export", "numpy"]),
    "masks": ("Choice", Choice, {"algorithm": "dqn", "algo": {"quantiles": 4}}, [TORCH_FORMAT]),
    "half bounded": ("Arm", Arm, {"normalize_observations": True}, ["numpy", TORCH_FORMAT]),
    "attention": ("Choice", Choice, {"net": {"core": "attention", "window": 4, "core_size": 16}}, ["numpy", "c"]),
    "goals": ("Reach", Reach, {"algorithm": "xqc", "net": {"relative_goals": True}}, ["numpy", "c"]),
    "layer norm": ("Reach", Reach, {"algorithm": "tqc", "algo": {"layer_norm": True}}, ["numpy"]),
    "images": ("slipstream/Catch-v0", None, {"net": {"torso": "a3c", "core": "lstm"}}, [TORCH_FORMAT]),
}


@pytest.mark.heavy
@pytest.mark.exhaustive(keep=2)
@pytest.mark.parametrize("case", CASES)
def test_exported_policies_do_what_the_original_does(case: str, tmp_path: Path) -> None:
    env, maker, settings, formats = CASES[case]
    run = run_of(tmp_path / "run", env, maker, **settings)
    for kind in formats:
        if (case, kind) == ("parts", "torch.export") and torch.__version__ < "2.5":
            with pytest.raises(ss.ConfigError, match=r"of torch 2\.4.*torchscript or torch 2\.9 and later"):
                ss.export(run, kind, env=maker)
            continue
        made = ss.export(run, kind, env=maker)
        assert made.difference <= 1e-5
        assert made.observations >= 1000
        assert made.episodes > 10
        assert Path(made.file).parent == run / "exports"


@pytest.mark.slow
def test_onnx_supports_recurrent_policies_masks_and_images(tmp_path: Path) -> None:
    pytest.importorskip("onnxruntime", reason="needs the extra export")
    net = {"core": "attention", "window": 4, "core_size": 16}
    made = ss.export(run_of(tmp_path / "choice", "Choice", Choice, net=net), env=Choice)
    assert made.difference <= 1e-5
    assert [i["name"] for i in made.inputs] == ["observation", "mask", "state", "starts"]
    made = ss.export(run_of(tmp_path / "catch", "slipstream/Catch-v0", net={"torso": "a3c"}))
    assert made.inputs == [{"name": "observation", "shape": (1, 84, 84), "dtype": "uint8"}]

    import onnxruntime

    about = onnxruntime.InferenceSession(made.file).get_modelmeta().custom_metadata_map
    assert (about["run"], about["env"], about["steps"]) == ("catch", "slipstream/Catch-v0", "7")


def test_what_is_too_different_is_not_kept(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    run = run_of(tmp_path / "run", "CartPole-v1")
    command = ["export", str(run), "--format", TORCH_FORMAT, "--out", str(tmp_path / "out" / "policy.pt"), "--json"]
    assert cli.run([*command, "--tolerance", "0"]) == 1
    said = capsys.readouterr()
    assert "differs from the original by" in said.err
    assert not said.out
    assert not list((tmp_path / "out").iterdir())
    assert cli.run(command) == 0
    found = json.loads(capsys.readouterr().out)
    assert [str(p) for p in (tmp_path / "out").iterdir()] == [found["file"]]
    assert 0 < found["difference"] <= found["tolerance"]


def test_a_wrong_choice_is_found() -> None:
    """As from an action that is not counted from its start; equal choices may go either way."""
    head = Head("multi", (2, 3))
    one = {"parameters": np.array([[[0.0, 0.5, 1.0, 1.0, 0.2]]], np.float32), "action": np.array([[[1, 0]]])}
    assert measure_differences(head, one, {"action": np.array([[[1, 1]]])})["action"] == 0
    assert measure_differences(head, one, {"action": np.array([[[0, 0]]])})["action"] == 0.5
    assert measure_differences(head, one, {"action": np.array([[1, 0]])})["action"] == np.inf  # without its row


@pytest.mark.heavy
def test_numpy_says_what_it_cannot_take(tmp_path: Path) -> None:
    run = run_of(tmp_path / "run", "slipstream/Catch-v0")
    with pytest.raises(
        ConfigError, match=r"format: numpy takes the built-in torsos mlp, table and board.*onnx and torch.export do"
    ):
        ss.export(run, "numpy")
    assert not list((run / "exports").iterdir())


def test_the_suffix_chooses_the_format_unless_one_is_named(tmp_path: Path) -> None:
    assert all(KIND_BY_SUFFIX[kind.suffix] == name for name, kind in FORMATS.items())
    run = run_of(tmp_path / "run", "CartPole-v1", None)
    assert ss.load(ss.export(run, out=tmp_path / "a.safetensors").file).steps == ss.load(run).steps
    assert ss.export(run, out=tmp_path / "b.npz").format == "numpy"
    assert ss.export(run, "numpy", out=tmp_path / "c.pt").format == "numpy"


def test_unknown_formats_are_rejected(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"format: no such value 'onxx'\. Did you mean 'onnx'"):
        ss.export(tmp_path, "onxx")


@pytest.mark.exhaustive(keep=1)
@pytest.mark.parametrize(("kind", "script"), [("numpy", "run_numpy.py"), ("onnx", "run_onnx.py")])
def test_examples_run_a_policy_without_slipstream(kind: str, script: str, tmp_path: Path) -> None:
    if kind == "onnx":
        pytest.importorskip("onnxruntime", reason="needs the extra export")
    made = ss.export(run_of(tmp_path / "run", "CartPole-v1"), kind)
    code = (
        "import runpy, sys; script = sys.argv.pop(1); sys.modules |= {'slipstream': None, 'torch': None}; "
        "runpy.run_path(script, None, '__main__')"
    )
    command = [sys.executable, "-c", code, str(EXAMPLES / script), made.file]
    done = subprocess.run(command, capture_output=True, text=True, timeout=200)
    assert done.stdout.startswith("CartPole-v1, trained for 7 steps: return "), done.stderr


@pytest.mark.parametrize("case", ["silu", "td3", "tqc"])
def test_the_example_in_numpy_acts_as_the_policy_does(case: str, tmp_path: Path) -> None:
    env, _, settings, _ = CASES[case]
    run = run_of(tmp_path / "run", env, **settings)
    act, policy = runpy.run_path(str(EXAMPLES / "run_numpy.py"))["act"], ss.load(run)
    with np.load(ss.export(run, "numpy").file) as file:
        seen = np.random.default_rng(0).normal(size=(50, len(file["mean"]))).astype(np.float32)
        np.testing.assert_allclose(act(dict(file), seen), [policy.act(one) for one in seen], atol=1e-4)


@pytest.mark.trains
@pytest.mark.exhaustive(keep=1)
@pytest.mark.parametrize(
    ("env", "settings", "kind", "files"),
    [
        ("simple_spread_v4", {"agent_id": True, "net": {"critic": "central"}}, TORCH_FORMAT, 1),
        ("simple_spread_v4", {"net": {"core": "lstm"}, "policies": "per-agent"}, TORCH_FORMAT, 3),
        ("simple_speaker_listener_v4", {"policies": "per-agent", "normalize_observations": True}, "numpy", 2),
        ("simple_adversary_v3", {"policies": "per-kind", "env_kwargs": {"continuous_actions": True}}, "numpy", 2),
    ],
)
def test_a_team_gives_a_file_for_each_network(
    env: str, settings: dict[str, Any], kind: str, files: int, tmp_path: Path
) -> None:
    pytest.importorskip("mpe2", reason="needs the extra pettingzoo")
    run = ss.train(f"pettingzoo:mpe/{env}", run=tmp_path / "r", total_steps=300, workers=1, show="none", **settings)
    made = ss.export(run, kind)
    assert made.difference <= 1e-5
    assert sorted(map(Path, made.files)) == sorted((tmp_path / "r/exports").iterdir())
    assert len(made.files) == files
    assert sorted(agent for agents in made.files.values() for agent in agents) == sorted(ss.load(run).env.names)


@pytest.mark.slow
def test_onnx_has_the_opset_that_is_asked_for(tmp_path: Path) -> None:
    pytest.importorskip("onnxruntime", reason="needs the extra export")
    onnx = pytest.importorskip("onnx")
    run = run_of(tmp_path / "run", "CartPole-v1", net={"core": "lstm"})
    for opset in (13, 19):
        assert onnx.load(ss.export(run, opset=opset).file).opset_import[0].version == opset
    for kind, opset in (("onnx", 9), ("onnx", 99), ("numpy", 15)):
        with pytest.raises(ss.ConfigError, match="opset"):
            ss.export(run, kind, opset=opset)


def test_a_torch_without_torchscript_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(torch.jit, "trace", raising=False)
    with pytest.raises(ConfigError, match=r"has no TorchScript \(.pt\). Use torch.export \(.pt2\)"):
        ss.export(run_of(tmp_path / "run", "CartPole-v1", None), out=tmp_path / "policy.pt")
