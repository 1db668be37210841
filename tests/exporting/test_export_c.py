"""The C header compiles strictly and acts as the original does."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from exported import STRICT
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
    "offset": ("Arm", Arm, {"measured": {"observation_offset": [1, 2, 3], "observation_scale": [0.5, 1, 2]}}),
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
    subprocess.run([CC, *STRICT, "main.c", "-o", "main", "-lm"], cwd=tmp_path, check=True)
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


COMPILERS = ["gcc", "clang", "x86_64-w64-mingw32-gcc"]
TUTORIAL = Path(__file__).parents[2] / "docs/tutorial.md"
TANK = """
#include <stdio.h>
#include "tank.h"

static float clip(float x, float low, float high) { return x < low ? low : x > high ? high : x; }

int main(void) {
    double temperature, demand, total = 0;
    int episodes = 0, t;
    while (scanf("%lf", &temperature) == 1) {
        float state[TANK_STATE + 1] = {0}, integral = 5;
        for (t = 0, demand = 0.5, episodes++; t < 100; t++) {
            float observation[3], correction[1], error = 55 - (float)temperature, u;
            integral = clip(integral + 2 * error, 0, 10);
            u = clip(integral + 2 * error, 0, 10);
            observation[0] = (float)temperature, observation[1] = (float)demand, observation[2] = u;
            if (tank_act(observation, 0, state, correction) != TANK_OK) return 1;
            if (clip(*correction, -2, 2) != *correction) return 1;
            temperature += 0.5 * clip(u + *correction, 0, 10) - (0.03 + 0.07 * demand) * (temperature - 15);
            if (t % 20 == 19 && scanf("%lf", &demand) != 1) return 2;
            total -= temperature > 55 ? temperature - 55 : 55 - temperature;
        }
    }
    printf("%.9g", total / episodes);
    return 0;
}
"""
OLD_PROGRAM = """
#include <stdio.h>
#include "pole.h"

int main(void) {
    float s[4], state[POLE_STATE + 1] = {0};
    pole_action push;
    if (scanf("%f %f %f %f", s, s + 1, s + 2, s + 3) != 4) return 1;
    pole_act(s, 0, state, &push);
    printf("%ld %d", push, state[0] != 0);
    return 0;
}
"""


def compile_and_run(compiler: str, source: str, place: Path, given: str, *flags: str) -> str | None:
    """Return None for a program of Windows, unless WINEPREFIX names a Wine that runs it."""
    if not shutil.which(compiler):
        pytest.skip(f"needs {compiler}; see `make compilers`")
    (place / "main.c").write_text(source)
    subprocess.run([compiler, *STRICT, "-O2", *flags, "main.c", "-o", "main.exe"], cwd=place, check=True)
    is_foreign = "mingw" in compiler
    if is_foreign and "WINEPREFIX" not in os.environ:
        return None
    command = [*["wine"] * is_foreign, place / "main.exe"]
    return subprocess.run(command, input=given, capture_output=True, text=True, check=True).stdout


@pytest.mark.heavy
@pytest.mark.parametrize("compiler", COMPILERS)
def test_a_program_that_ignores_the_error_code_compiles_and_keeps_its_state(
    compiler: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if "mingw" not in compiler and shutil.which(compiler):
        monkeypatch.setenv("CC", compiler)
    ss.export(run_of(tmp_path / "run", "CartPole-v1", net={"core": "lstm"}), out=tmp_path / "pole.h")
    assert compile_and_run(compiler, OLD_PROGRAM, tmp_path, "0.1 0 0 0") in ("0 1", "1 1", None)
    for flags in ([], ["-ffast-math"]):
        assert compile_and_run(compiler, OLD_PROGRAM, tmp_path, "0.1 nan 0 0", *flags) in ("0 0", None)


@pytest.fixture(scope="module")
def tank(tmp_path_factory: pytest.TempPathFactory) -> ss.Result:
    file = tmp_path_factory.mktemp("tank") / "tank.py"
    file.write_text(re.findall(r"```python\n(# tank.py.*?)```", TUTORIAL.read_text(encoding="utf-8"), re.S)[0], "utf-8")
    options = {"residual": {"limit": 0.2}, "algorithm": "lqr", "total_steps": 20_000, "show": "none"}
    return ss.train(f"{file}:Tank", base=f"{file}:PI", run=file.with_name("run"), **options)


@pytest.mark.slow
@pytest.mark.trains
@pytest.mark.parametrize("compiler", COMPILERS)
def test_the_tutorials_tank_in_c_has_the_return_of_its_verdict(compiler: str, tank: ss.Result, tmp_path: Path) -> None:
    assert tank.verdict.beats_base
    ss.export(tank, out=tmp_path / "tank.h")
    generators = [np.random.default_rng(seed) for seed in tank.verdict.seeds]
    scenarios = " ".join(str(x) for rng in generators for x in (rng.uniform(40, 60), *rng.random(5).tolist()))
    if (printed := compile_and_run(compiler, TANK, tmp_path, scenarios)) is not None:
        print(f"{compiler}: {printed}; verdict: {tank.verdict.mean} in {len(generators)} episodes")
        assert float(printed) == pytest.approx(tank.verdict.mean, rel=1e-3)
