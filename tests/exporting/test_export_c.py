"""The C header compiles strictly and acts as the original does."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
from goal_envs import Reach
from random_runs import Arm, Choice, Parts, run_of

import slipstream as ss

CC = os.environ.get("CC") or "cc"
pytestmark = pytest.mark.skipif(not shutil.which(CC), reason="needs a C compiler")
BUFFER = {"replay": {"capacity": 10_000}}
CASES: dict[str, tuple[str, Any, dict[str, Any]]] = {
    "lstm and every space": ("Parts", Parts, {"net": {"core": "lstm"}}),
    "masks": ("Choice", Choice, {"algorithm": "dqn", "algo": {"quantiles": 4, "dueling": True}, **BUFFER}),
    "half bounded": ("Arm", Arm, {"normalize_observations": True, "net": {"activation": "silu"}}),
    "offset": ("Arm", Arm, {"observation_offset": [1, 2, 3], "observation_scale": [0.5, 1, 2]}),
    "td3": ("Pendulum-v1", None, {"algorithm": "td3", "net": {"activation": "relu"}, **BUFFER}),
    "goals": ("Reach", Reach, {"algorithm": "sac", "net": {"relative_goals": True}, **BUFFER}),
}
CARTPOLE = """
#include <math.h>
#include <stdio.h>
#include "pole.h"

int main(void) {
    float s[4] = {0.01f, -0.02f, 0.03f, 0.04f};
    int steps = 0;
    for (; steps < 500 && fabs(s[0]) < 2.4 && fabs(s[2]) < 0.2094; steps++) {
        pole_action push;
        pole_act(s, 0, 0, &push);
        double t = ((push ? 10 : -10) + 0.05 * s[3] * s[3] * sin(s[2])) / 1.1, c = cos(s[2]);
        double angular = (9.8 * sin(s[2]) - c * t) / (0.5 * (4.0 / 3 - 0.1 * c * c / 1.1));
        s[0] += 0.02 * s[1], s[1] += 0.02 * (t - 0.05 * angular * c / 1.1), s[2] += 0.02 * s[3], s[3] += 0.02 * angular;
    }
    printf("%d", steps);
    return 0;
}
"""


@pytest.mark.heavy
@pytest.mark.parametrize("case", CASES)
def test_headers_do_what_the_original_does(case: str, tmp_path: Path) -> None:
    env, maker, settings = CASES[case]
    made = ss.export(run_of(tmp_path / "run", env, maker, **settings), "c", env=maker)
    assert made.difference <= 2e-5
    assert made.observations >= 1000
    assert "#include" not in Path(made.file).read_text()


@pytest.mark.slow
def test_a_header_balances_the_pole(tmp_path: Path) -> None:
    run = ss.train("CartPole-v1", workers=1, run=tmp_path / "run", show="none")
    ss.export(run, "c", out=tmp_path / "pole.h")
    (tmp_path / "main.c").write_text(CARTPOLE)
    flags = ["-std=c99", "-Wall", "-Wextra", "-pedantic", "-Werror"]
    subprocess.run([CC, *flags, "main.c", "-o", "main", "-lm"], cwd=tmp_path, check=True)
    assert int(subprocess.check_output([tmp_path / "main"])) >= 200  # an untrained policy: about 10


def test_a_name_stays_inside_the_comment(tmp_path: Path) -> None:
    run = run_of(tmp_path / "run", "Arm */ #error $_ ${state} \\", Arm)
    assert "#error" not in Path(ss.export(run, "c", out=tmp_path / "7 größen.h", env=Arm).file).read_text()


@pytest.mark.heavy
def test_what_cannot_be_written_or_verified_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(ss.ConfigError, match="not Convolutions"):
        ss.export(run_of(tmp_path / "cnn", "slipstream/Catch-v0", net={"torso": "a3c"}), "c")
    monkeypatch.setenv("CC", "no-such-compiler")
    with pytest.raises(ss.ConfigError, match="there is no no-such-compiler; set CC"):
        ss.export(run_of(tmp_path / "mlp", "CartPole-v1"), "c")
    assert not list(tmp_path.glob("*/exports/*"))


def test_the_header_names_every_entry_with_its_indices(tmp_path: Path) -> None:
    from test_space_changes import Arm as Sensors

    def make() -> Sensors:
        return Sensors([f"sensor{i:02}" for i in range(30)])

    header = Path(ss.export(run_of(tmp_path / "run", "Sensors", make), "c", env=make).file).read_text()
    assert all(f"observation[{2 * i}..{2 * i + 1}]: sensor{i:02} Box" in header for i in range(30))
