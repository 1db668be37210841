"""The script's switches of torch reach its workers, and TF32 is the default only where the script has not chosen."""

from __future__ import annotations

import json
import pickle
import subprocess
import sys

import pytest
import torch

from slipstream.nets.tf32 import HAS_PRECISIONS, allow_tf32
from slipstream.processes.pickling import pickle_job
from slipstream.system import torch_settings
from slipstream.system.process_state import apply_process_state, capture_process_state
from slipstream.system.torch_settings import apply_torch_settings, read_torch_settings

needs_precisions = pytest.mark.skipif(not HAS_PRECISIONS, reason="this torch has only the older switches")
SCRIPTS = [
    "torch.set_float32_matmul_precision('medium')",
    "torch.set_float32_matmul_precision('highest')",
    "backends.cuda.matmul.allow_tf32 = True",
    "backends.cudnn.allow_tf32 = False",
    "backends.cudnn.benchmark = backends.cudnn.deterministic = True; backends.cudnn.enabled = False",
    pytest.param("torch.use_deterministic_algorithms(True, warn_only=True)", marks=pytest.mark.heavy),
    pytest.param("backends.fp32_precision = 'tf32'", marks=needs_precisions),
    pytest.param(
        "backends.fp32_precision = 'tf32'; backends.cudnn.rnn.fp32_precision = 'ieee'", marks=needs_precisions
    ),
    pytest.param("backends.cuda.matmul.fp32_precision = 'tf32'", marks=needs_precisions),
]
WORKER = """
import importlib.util, json, sys
from slipstream.system.process_state import apply_process_state, capture_process_state
state = json.loads(sys.argv[1])
apply_process_state(state)
assert importlib.util.find_spec("torch") and "torch" not in sys.modules
assert capture_process_state()["torch"] == state["torch"]
import torch
print(torch.get_float32_matmul_precision(), torch.backends.cudnn.benchmark)
"""


@pytest.fixture(autouse=True)
def defaults(monkeypatch):
    monkeypatch.setattr(torch_settings, "_wanted", {})
    monkeypatch.setattr(torch_settings, "_defaults", {})
    before = read_torch_settings()
    apply_torch_settings(before)
    yield before
    apply_torch_settings({})


def run_script(script):
    exec(script, {"torch": torch, "backends": torch.backends})


@pytest.mark.parametrize("script", SCRIPTS)
def test_a_job_has_the_settings_of_its_own_script(script, defaults):
    run_script(script)
    wanted = read_torch_settings()
    apply_process_state({})
    assert read_torch_settings() == defaults
    apply_process_state(json.loads(json.dumps({"torch": wanted})))
    assert read_torch_settings() == wanted


@pytest.mark.heavy
def test_a_worker_takes_them_when_it_imports_torch():
    run_script("torch.set_float32_matmul_precision('high'); backends.cudnn.benchmark = True")
    state = json.dumps({"torch": capture_process_state()["torch"]})
    done = subprocess.run([sys.executable, "-c", WORKER, state], capture_output=True, text=True, check=False)
    assert done.stdout.split() == ["high", "True"], done.stderr


def test_tf32_is_allowed_within_the_block(defaults):
    with allow_tf32():
        assert torch.backends.cuda.matmul.allow_tf32
        assert torch.get_float32_matmul_precision() == "high"
    assert read_torch_settings() == defaults


@needs_precisions
@pytest.mark.parametrize("script", [*SCRIPTS[:3], SCRIPTS[-1], "backends.fp32_precision = 'ieee'"])
def test_the_choice_of_the_script_stays(script):
    run_script(script)
    chosen = read_torch_settings()
    with allow_tf32():
        assert read_torch_settings() == chosen
    assert read_torch_settings() == chosen


def test_a_function_may_name_cudnn():
    def read_flag():
        return torch.backends.cudnn.enabled

    assert pickle.loads(pickle_job(read_flag))() is True
