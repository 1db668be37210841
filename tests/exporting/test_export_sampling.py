"""An export that samples draws from the distribution of its policy, in every format."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from export_formats import TORCH_FORMAT
from exported import open_export
from random_runs import Choice, run_of

import slipstream as ss
from slipstream.exporting.verify import measure_differences
from slipstream.nets.distributions import Head

DRAWS = 2_000
SMALL = {"replay": {"capacity": 1_000}, "net": {"hidden": [8]}}
SWING = np.float32([0.3, -0.2, 0.1])
CASES: dict[str, tuple[str, Any, dict[str, Any], Any, Any]] = {
    "logits": ("Choice", Choice, {}, 2, np.array([True, False, True])),
    "Q-values": ("Choice", Choice, SMALL | {"algorithm": "dqn"}, 2, np.array([True, False, True])),
    "Gaussian": ("Pendulum-v1", None, {}, SWING, None),
    "squashed": ("Pendulum-v1", None, SMALL | {"algorithm": "sac"}, SWING, None),
    "noisy": ("Pendulum-v1", None, SMALL | {"algorithm": "td3"}, SWING, None),
}


@pytest.mark.heavy
@pytest.mark.exhaustive(keep=4)
@pytest.mark.parametrize("format", ["c", "numpy", TORCH_FORMAT, "onnx"])
@pytest.mark.parametrize("case", CASES)
def test_the_file_samples_as_the_policy_does(case: str, format: str, tmp_path: Path) -> None:
    if format == "c" and not shutil.which("cc"):
        pytest.skip("needs a C compiler")
    if format == "onnx":
        pytest.importorskip("onnxruntime")
    env, maker, settings, obs, mask = CASES[case]
    run = run_of(tmp_path / "run", env, maker, **settings)
    policy = ss.load(run)
    made = ss.export(run, format, out=tmp_path / "policy", env=maker, deterministic=False)
    act = open_export(Path(made.file), format, policy)()
    theirs = np.ravel([act(obs, mask) for _ in range(DRAWS)])
    ours = np.ravel([policy.act(obs, False, mask) for _ in range(DRAWS)])
    assert theirs.std() > 0
    assert mask is None or set(theirs) == {7, 9}
    for level in np.quantile(ours, [0.1, 0.3, 0.5, 0.7, 0.9]):  # six standard errors
        assert np.mean(theirs <= level + 1e-6) == pytest.approx(np.mean(ours <= level + 1e-6), abs=0.095)


def test_samples_of_another_distribution_are_found() -> None:
    rng = np.random.default_rng(0)
    mode = np.zeros((250, 4, 1))
    ours = {"action": mode, "sample": rng.normal(size=mode.shape)}

    def measure(mean: float, deviation: float) -> float:
        theirs = {"action": rng.normal(mean, deviation, mode.shape)}
        return measure_differences(Head("gaussian", (1,)), ours, theirs)["action"]

    assert measure(0, 1) == 0
    assert measure(0, 0) == measure(0, 2) == measure(0.5, 1) == np.inf
