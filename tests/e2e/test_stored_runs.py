"""Runs that were stored by released versions open whole: they evaluate, replay, resume, export and report as then.

The last digits of arithmetic depend on the CPU and the libraries. So what is right on this machine is asked of the
released commit itself: where it replays a stored run bit for bit, so must we; where it does not, it records a new one.
"""

from __future__ import annotations

import hashlib
import json
import os
import shutil
import subprocess
import sys
import sysconfig
import zlib
from importlib.metadata import distributions
from pathlib import Path

import pytest
from export_formats import TORCH_FORMAT
from step_clock import TrainingClock

import slipstream as ss
from benchmarks.learning.demanding.development_operations import Deliveries
from slipstream.config.files import FORMAT, load_config
from slipstream.config.machine import describe_machine
from slipstream.nets.kernels.library import get_library
from slipstream.store import checkpoint
from slipstream.tools.report.write import report
from slipstream.training.race.event_log import repeat_decisions
from slipstream.training.race.ledger_file import read_ledger

pytestmark = pytest.mark.guarantee
ROOT = Path(__file__).parents[2]
DATA = ROOT / "tests" / "data"
RELEASED = {
    "b0a9f86": DATA / "runs-format-1" / "avx2",
    "13d0cc3": DATA / "runs-format-2",
    "4956add": DATA / "runs-format-3",
    "08393bc": DATA / "runs-format-4",
    "92be953e": DATA / "runs-0.5",
    "031af882": DATA / "runs-0.6",
    "9f22c60e": DATA / "runs-0.7",
    "9d0c2f5b": DATA / "runs-0.8",
    "f77d5474": DATA / "runs-0.9",
}
FOLDERS = [*RELEASED.values(), DATA / "runs-format-1" / "avx512"]
RUNS = [run for folder in FOLDERS for run in sorted(folder.iterdir()) if (run / "config.yaml").exists()]
WITHOUT_BASE = [run for run in RUNS if not (run / "controller.json").exists() and "base" not in run.name]


def copied(run: Path, place: Path) -> Path:
    return Path(shutil.copytree(run, place / "ours" / run.name))


def test_all_are_there() -> None:
    assert [sum(run.parent == folder for run in RUNS) for folder in FOLDERS] == [5, 4, 3, 3, 2, 1, 1, 2, 5, 5]


def checkout(commit: str, place: Path) -> Path:
    """The source of a commit, with its compiled module where this checkout has one."""
    archive = subprocess.run(["git", "archive", commit], cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        pytest.skip(f"this checkout has no commit {commit} in its history")
    place.mkdir()
    subprocess.run(
        ["tar", "-x", "-C", place, "--exclude", "tests", "--exclude", "docs"], input=archive.stdout, check=True
    )
    if (place / "setup.py").exists() and any((ROOT / "src").rglob("*.so")):
        include = f"-I{sysconfig.get_paths()['include']}"
        module = place / "src" / "slipstream" / "nets"
        build = ["-O3", "_sparse.c", "-o", "_sparse.so"]
        if (module / "kernels").exists():  # whose bits do not depend on the optimization
            build = ["-O1", "-ffp-contract=off", *map(str, module.glob("kernels/c/*.c")), "-o", "kernels/_native.so"]
        subprocess.run(["cc", "-shared", "-fPIC", include, *build, "-lm"], cwd=module, check=True)
    return place / "src"


def ask_commit(commit: str, place: Path) -> Path:
    """Return the folder with what a commit makes of its runs. It is cached by everything that this depends on."""
    script = ROOT / "tests" / "support" / "released.py"
    files = [script, *sorted(file for file in RELEASED[commit].rglob("*") if file.is_file())]
    libraries = sorted(f"{each.name} {each.version}" for each in distributions() if "slipstream" not in each.name)
    machine = sys.version, describe_machine(), libraries, any((ROOT / "src").rglob("*.so"))
    key = hashlib.sha256(repr([machine, [zlib.crc32(file.read_bytes()) for file in files]]).encode()).hexdigest()
    cached = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache"), "slipstream-tests", f"{commit}-{key[:16]}")
    if (cached / "found.json").exists():  # it is written last
        return cached
    source = checkout(commit, place / "checkout")
    shutil.rmtree(cached, ignore_errors=True)
    cached.mkdir(parents=True)
    command = [sys.executable, str(script), str(RELEASED[commit]), str(cached)]
    environ = {**os.environ, "PYTHONPATH": os.pathsep.join([str(source), str(ROOT)]), "SLIPSTREAM_STANDBY": "0"}
    done = subprocess.run(command, env=environ, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert json.loads((cached / "found.json").read_text())["source"].startswith(str(source))
    return cached


@pytest.mark.trains
@pytest.mark.parametrize("commit", RELEASED)
def test_they_evaluate_and_replay_as_with_the_commit_that_stored_them(commit: str, tmp_path: Path) -> None:
    shutil.copytree(ask_commit(commit, tmp_path), tmp_path, dirs_exist_ok=True)
    then = json.loads((tmp_path / "found.json").read_text())
    del then["source"]
    assert then
    for name, found in then.items():
        stored = copied(RELEASED[commit] / name, tmp_path)
        assert ss.evaluate(stored, episodes=20).returns == found["returns"], name
        recorded = stored if found["replays"] else tmp_path / name
        ss.resume(
            recorded,
            total_steps=checkpoint.load_newest(recorded).state["steps"] + 300,
            show="none",
            watch={"keep_checkpoints": 9},
        )
        again = ss.replay(recorded)  # bit for bit: what that commit recorded, and what this one added
        assert (again.identical, again.compared_with_checkpoint, again.checkpoints >= 2) == (True, True, True), name


@pytest.mark.trains
@pytest.mark.parametrize("run", WITHOUT_BASE, ids=lambda run: f"{run.parent.name}-{run.name}")
def test_it_is_resumed_exported_and_reported(run: Path, tmp_path: Path) -> None:
    stored = copied(run, tmp_path)
    then = json.loads(run.with_suffix(".eval.json").read_text())
    # another CPU may change an action, and with it a whole episode
    assert ss.evaluate(stored, episodes=20).mean == pytest.approx(then["mean"], abs=then["std"] / 2 + 1e-3)
    before = load_config(stored / "config.yaml")
    steps = checkpoint.load_newest(stored).state["steps"]
    assert ss.resume(stored, total_steps=steps + 300, show="none").steps >= steps + 300
    assert f"format: {FORMAT}" in (stored / "config.yaml").read_text()
    after = load_config(stored / "config.yaml")
    assert vars(after) == {**vars(before), "total_steps": steps + 300}  # nothing is derived for a stored run
    assert "the environment has changed" not in (stored / "log.jsonl").read_text()
    if "tag" not in stored.name:  # multi-agent policies are not exported
        made = ss.export(stored, TORCH_FORMAT if before.net.core != "none" or "her" in stored.name else "numpy")
        assert Path(made.file).stat().st_size > 0
    assert stored.name in report([stored]).read_text()


@pytest.mark.heavy
@pytest.mark.parametrize("file", sorted(DATA.glob("runs-*/*.safetensors")), ids=lambda file: file.stem)
def test_a_stored_policy_file_acts_as_its_run(file: Path, tmp_path: Path) -> None:
    stored = copied(file.with_suffix(""), tmp_path)
    assert ss.evaluate(file, episodes=3).returns == ss.evaluate(stored, episodes=3).returns


@pytest.mark.heavy
@pytest.mark.skipif(get_library() is None, reason="only the kernels give the same bits on every CPU")
@pytest.mark.parametrize("name", ["car-counts", "pendulum-rounds"])
def test_a_stored_run_of_the_kernels_replays(name: str, tmp_path: Path) -> None:
    assert ss.replay(copied(RELEASED["08393bc"] / name, tmp_path)).identical


@pytest.mark.heavy
def test_a_stored_policy_for_tables_keeps_its_network(tmp_path: Path) -> None:
    run = RELEASED["031af882"] / "tables" / "deliveries-table"
    then = json.loads(run.with_suffix(".eval.json").read_text())
    for stored in (copied(run, tmp_path), run.with_suffix(".safetensors")):
        assert ss.load(stored).run.net.tables == ("stops",)
        assert ss.evaluate(stored, 20, env=Deliveries).mean == pytest.approx(then["mean"], abs=then["std"] / 2)
        assert ss.export(stored, out=tmp_path / "policy.npz", env=Deliveries).difference < 1e-4


@pytest.mark.parametrize("name", ["pendulum-budget", "pendulum-clone"])
def test_a_stored_verdict_is_read(name: str, tmp_path: Path) -> None:
    stored = copied(RELEASED["92be953e"] / name, tmp_path)
    then = json.loads((stored / "summary.json").read_text())["verdict"]
    verdict = ss.Verdict.from_dict(then)
    assert str(verdict).splitlines()[1:3] == then["lines"][:2]
    assert (ss.load(stored).checkpoint.name == "clone") == verdict.delivers_clone


@pytest.mark.trains
@pytest.mark.parametrize(
    ("name", "outcome", "delivery", "tests"),
    [
        ("runs-0.7/crisscross-base", "lost", "controller", 2),
        ("runs-0.8/ballbeam-base-lqr", "lost", "controller", 2),
        ("runs-0.8/distillation-proof", "won", "final", 2),
        ("runs-0.9/heater-tuned", "won", "final", 1),  # 300 steps are no generation, so the same test repeats
    ],
)
def test_a_stored_run_with_base_keeps_its_delivery(
    name: str, outcome: str, delivery: str, tests: int, tmp_path: Path
) -> None:
    stored = copied(DATA / name, tmp_path)
    then = json.loads((DATA / f"{name}.eval.json").read_text())
    verdict = ss.Verdict.from_dict(json.loads((stored / "summary.json").read_text())["verdict"])
    assert (verdict.outcome, verdict.delivery) == (outcome, delivery)
    assert f"<strong>{outcome.capitalize()}: " in report([stored]).read_text()
    before = ss.load(stored)
    assert before.usage.follows_base == (delivery == "controller")
    assert ss.evaluate(stored, episodes=20).mean == pytest.approx(then["mean"], abs=then["std"] / 2)
    ss.resume(stored, total_steps=before.steps + 300, verdict=False, show="none")
    judged = ss.judge(stored, max(22, verdict.played) if outcome == "won" else 6, show="none")
    assert (judged.beats_base, judged.test_number) == (outcome == "won", tests)
    assert ss.load(stored).usage.follows_base == before.usage.follows_base
    kept = [ss.load(file).weights.tobytes() for file in stored.glob("proof/*")]
    assert (before.weights.tobytes() in kept) == (outcome == "won")


@pytest.mark.slow
@pytest.mark.quiet
@pytest.mark.usefixtures("step_clock")
def test_an_interrupted_time_budget_resumes(tmp_path: Path) -> None:
    stored = copied(RELEASED["92be953e"] / "unfinished" / "pendulum", tmp_path)
    before = json.loads((stored / "budget.json").read_text())["attempts"]
    result = ss.resume(stored, callbacks=TrainingClock(1e-4), show="none")
    assert [trial["score"] for trial in result.summary["attempts"][:4]] == [each["score"] for each in before[:4]]
    assert len(result.summary["attempts"]) > 4
    assert result.verdict.fresh


@pytest.mark.trains
@pytest.mark.quiet
def test_an_interrupted_race_with_tuning_resumes_and_repeats_its_decisions(tmp_path: Path) -> None:
    stored = copied(RELEASED["f77d5474"] / "unfinished" / "heater", tmp_path)
    before = read_ledger(stored)
    earlier = len(list(repeat_decisions(stored)))
    result = ss.resume(stored, time_budget=10, show="none")
    assert [trial["name"] for trial in result.summary["attempts"][:2]] == [each.name for each in before.trials[:2]]
    assert (result.verdict.fresh, result.verdict.outcome) == (True, "won")
    assert result.summary["time"]["taken"]["earlier calls"] == pytest.approx(before.used, abs=0.01)
    decisions = list(repeat_decisions(stored))
    assert len(decisions) > earlier > 0
    assert all(logged == repeated for logged, repeated in decisions)


def test_a_run_of_a_newer_format_is_rejected_in_one_line(tmp_path: Path) -> None:
    run = copied(RUNS[0], tmp_path)
    config = run / "config.yaml"
    config.write_text(f"format: {FORMAT + 1}\n{config.read_text()}")
    for call in (ss.resume, ss.replay):
        with pytest.raises(ss.ConfigError, match=f"of format {FORMAT + 1}") as e:
            call(run)
        assert len(str(e.value).splitlines()) == 1


@pytest.mark.trains
def test_a_replay_that_differs_names_the_other_machine_first(tmp_path: Path) -> None:
    run = ss.train("CartPole-v1", total_steps=300, workers=1, run=tmp_path / "run", show="none").directory
    (part,) = json.loads((run / "parts.json").read_text())
    assert {"CPU", "torch", "numpy", "gymnasium"} <= set(part["machine"])
    part["config"]["algo"]["value_coefficient"] *= 1.001  # stands for other arithmetic
    (run / "parts.json").write_text(json.dumps([part]))
    with pytest.raises(ss.RunFailed, match=r"^the replay differs first in loss"):
        ss.replay(run)
    part["machine"] |= {"CPU": "Z80", "torch": "0.1"}
    (run / "parts.json").write_text(json.dumps([part]))
    with pytest.raises(ss.RunFailed, match=r"^the run was recorded with CPU Z80 \(here: .+\), torch 0\.1 \(here: "):
        ss.replay(run)
