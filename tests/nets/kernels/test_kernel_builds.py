"""The kernels give the same bits with every instruction set and vector width, and are clean under sanitizers."""

from __future__ import annotations

import importlib
import platform
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest
from harness import environment
from kernel_workload import digests
from kernels import FOUND, kernels, needs_kernels

import slipstream
from slipstream.nets.kernels.library import INSTRUCTION_SETS, Library

PACKAGE = Path(slipstream.__file__).parent
EXPECTED = {
    "products": "c3e365f9075c8470",
    "policy_gradients": "2182afd22b0f098a",
    "critics": "733dc4d9f69e92cc",
    "convolutions": "b1cc0e79170071ba",
    "bias_free": "af5f0bfbfdfedbb2",
    "tables": "4f489d60170d5339",
    "own_layers": "6c5094e6b4cdf8fa",
    "penalties": "dd8a3a4d44d1af97",
}
"""A change of these changes the results of recorded runs, whose deterministic replay must then be kept by a switch."""


def test_they_are_built_wherever_they_can_be() -> None:
    """Their failure does not fail the installation, and every other test of them would be skipped."""
    compiler = (sysconfig.get_config_var("CC") or "cc").split()[0]
    if not shutil.which(compiler) or not Path(sysconfig.get_path("include"), "Python.h").exists():
        pytest.skip("no compiler, or Python's headers are not installed")
    if "CC" in environment():
        pytest.skip("CC names another compiler, or none")
    assert "not built" not in str(FOUND)


@needs_kernels
@pytest.mark.parametrize("name", INSTRUCTION_SETS)
def test_every_instruction_set_gives_the_same_bits(name: str) -> None:
    module = importlib.import_module("slipstream.nets.kernels._native")
    if not module.declarations(name):
        pytest.skip(f"this CPU lacks {name}")
    assert digests(Library(module, name)) == EXPECTED


@pytest.mark.slow
@needs_kernels
def test_address_and_undefined_behaviour_sanitizers(tmp_path: Path) -> None:
    """Of this CPU's instruction set, and of the portable code with AVX-512's vector width."""
    asked = ["gcc", "-print-file-name=libasan.so"]
    runtime = subprocess.check_output(asked, text=True).strip() if shutil.which("gcc") else ""
    if not Path(runtime).is_absolute():
        pytest.skip("GCC's AddressSanitizer is not installed")
    package = shutil.copytree(PACKAGE, tmp_path / "slipstream", ignore=shutil.ignore_patterns("*.so"))
    room = package / "nets" / "kernels"
    flags = [
        "-O1",
        "-fPIC",
        "-ffp-contract=off",
        "-fsanitize=address,undefined",
        "-fno-sanitize-recover=all",
        "-Wno-psabi",
    ]
    (room / "c" / "other.c").write_text('#include "kernel.h"\nconst Kernel avx512_kernels[1];\n')  # as `portable` below
    (room / "c" / "avx512.c").unlink()
    (room / "c" / "portable.c").write_text(
        '#include "kernel.h"\n#define LANES 16\n#define TABLE portable_kernels\n#include "all.h"\n'
    )
    sources = [*map(str, room.glob("c/*.c")), f"-I{sysconfig.get_path('include')}"]
    subprocess.run(["gcc", *flags, "-shared", *sources, "-o", room / "_native.so"], check=True)

    environ = environment(ready=False) | {"LD_PRELOAD": runtime, "ASAN_OPTIONS": "detect_leaks=0"}
    environ["PYTHONPATH"] = f"{tmp_path}:{environ['PYTHONPATH']}"

    def python(*arguments: object, instruction_set: str) -> str:
        command, own = [sys.executable, *map(str, arguments)], environ | {"SLIPSTREAM_KERNELS": instruction_set}
        done = subprocess.run(command, env=own, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout

    native = "portable" if kernels().name in ("neon", "portable") else "avx2"
    for name in {native, "portable"}:
        assert python("-m", "kernel_workload", instruction_set=name).strip() == str(EXPECTED)
    train = "-m", "slipstream", "train", "Pendulum-v1", "--workers", 1, "--limits.max-restarts", 0, "--net.hidden", 16
    sac = "--algo sac --total-steps 300 --replay.start 50 --replay.batch 16"
    for name, options in (("ppo", "--algo ppo --total-steps 600 --algo.rollout-steps 32"), ("sac", sac)):  # bursts
        python(*train, *options.split(), "--run", tmp_path / name, instruction_set=native)
    tests = Path(__file__).parents[2]
    loops = tests / "experience" / "test_compiled_steps.py", tests / "learners" / "evolution" / "test_player.py"
    python("-m", "pytest", "-q", "-p", "no:cacheprovider", "-k", "not million", *loops, instruction_set=native)


@needs_kernels
@pytest.mark.skipif(not Path("/proc/cpuinfo").exists() or platform.machine() != "x86_64", reason="for Linux on x86-64")
def test_the_instruction_sets_are_detected_without_the_compiler_s_runtime() -> None:
    module = importlib.import_module("slipstream.nets.kernels._native")
    flags = set(Path("/proc/cpuinfo").read_text().split())
    assert bool(module.declarations("avx2")) == ({"avx2", "fma", "bmi1"} <= flags)
    assert bool(module.declarations("avx512")) == ({"avx2", "fma", "bmi1", "avx512f"} <= flags)
    assert b"__cpu_model" not in Path(module.__file__).read_bytes()
