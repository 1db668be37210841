"""A proof stays with its policy until another fair test replaces it, and `judge` completes a test that had no time."""

from __future__ import annotations

import json
import shutil
import signal
import time
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from plants import Valve, open_valve

import slipstream as ss
from slipstream.cli import main as cli
from slipstream.store import checkpoint, delivery
from slipstream.training.race.delivery import deliver

pytestmark = pytest.mark.trains
OBS = np.float32([0.0, 0.5])
RUINOUS = {"learning_rate": 0.5, "desired_kl": 0.0, "epochs": 40}


def open_too_far(obs: np.ndarray) -> float:
    return open_valve(obs) + 8


class Shifted(Valve):
    """With a shift of 8, `open_too_far` is right."""

    def __init__(self, shift: float = 0.0, seconds: float = 0.0) -> None:
        super().__init__()
        self.shift = shift
        self.seconds = seconds

    def pay(self, action: Any) -> float:
        time.sleep(self.seconds)
        return super().pay(action - self.shift)


@pytest.fixture(scope="module")
def untested(tmp_path_factory: pytest.TempPathFactory) -> Path:
    place = tmp_path_factory.mktemp("proof") / "run"
    options = {"total_steps": 8_000, "workers": 1, "verdict": False, "show": "none", "waits": False}
    verdict = ss.train("test_proof:Shifted", base="test_proof:open_too_far", run=place, **options).verdict
    assert verdict.advice == f"`slipstream judge {place}` completes the test, and delivers the correction if it wins."
    return place


@pytest.fixture
def proven(untested: Path, tmp_path: Path) -> Path:
    run = Path(shutil.copytree(untested, tmp_path / "run"))
    assert ss.load(run).act(OBS) == pytest.approx(open_too_far(OBS))
    assert cli.run(["judge", str(run), "--episodes", "20"]) == 0
    assert ss.load(run).act(OBS) != pytest.approx(open_too_far(OBS))
    return run


def press_ctrl_c(progress: ss.Progress, pressed: list[bool]) -> None:
    if progress.steps > 9_000 and not pressed:
        pressed.append(True)
        signal.raise_signal(signal.SIGINT)


@pytest.mark.slow
def test_the_printed_command_delivers_a_correction_that_wins(proven: Path) -> None:
    summary = json.loads((proven / "summary.json").read_text())
    verdict = ss.Verdict.from_dict(summary["verdict"])
    assert (verdict.beats_base, verdict.episodes, verdict.is_incomplete) == (True, 20, False)
    assert "unchanged" not in summary["policy"]
    assert ss.evaluate(proven, 20).mean == pytest.approx(verdict.mean)


@pytest.mark.slow
@pytest.mark.parametrize("is_of_earlier_version", [False, True])
def test_ctrl_c_in_further_training_leaves_the_proven_policy(is_of_earlier_version: bool, proven: Path) -> None:
    if is_of_earlier_version:  # which had only verdict.json
        shutil.rmtree(proven / "proof")
        (proven / "test-record.json").unlink()
    before = ss.load(proven)
    with pytest.raises(ss.Interrupted):
        ss.resume(proven, total_steps=10**7, on_update=partial(press_ctrl_c, pressed=[]), show="none")
    after = ss.load(proven)
    assert ss.load(proven, "last").steps > after.steps == before.steps
    assert after.act(OBS) == before.act(OBS)
    assert ss.export(proven, "numpy").steps == before.steps


@pytest.mark.slow
def test_a_newer_policy_that_loses_leaves_the_proven_one(proven: Path) -> None:
    before = ss.load(proven)
    verdict = ss.resume(proven, total_steps=11_000, algo=RUINOUS, verdict=True, show="none").verdict
    assert (verdict.beats_base, verdict.proven_steps) == (True, before.steps)
    assert verdict.deterministic_mean < verdict.mean
    assert f"The policy of step {before.steps:,} stays delivered" in str(verdict)
    assert ss.load(proven).act(OBS) == before.act(OBS)


@pytest.mark.slow
def test_a_fair_test_that_it_loses_withdraws_a_proof_and_keeps_its_file(proven: Path) -> None:
    before = ss.load(proven)
    assert ss.judge(proven, 20, env=partial(Shifted, 8), show="none").delivers_base
    assert ss.load(proven).act(OBS) == pytest.approx(open_too_far(OBS))
    assert ss.load(proven / "proof" / f"policy-{before.steps}.safetensors").act(OBS) == before.act(OBS)


@pytest.mark.slow
def test_a_smaller_or_a_failed_test_leaves_the_verdict(proven: Path) -> None:
    before = (proven / "verdict.json").read_text()
    with pytest.raises(ss.ConfigError, match="episodes: 5 cannot replace the run's test of 20"):
        ss.judge(proven, 5)
    with pytest.raises(ss.RunFailed, match="the earlier verdict stays, as its evaluation failed"):
        ss.judge(proven, 20, env=partial(Shifted, seconds=-1), show="none")
    assert (proven / "verdict.json").read_text() == before


@pytest.mark.slow
def test_the_next_winner_of_a_race_leaves_the_proven_policy(proven: Path, untested: Path) -> None:
    assert not deliver(untested, proven)
    assert not delivery.read_verdict(checkpoint.load_newest(proven)).beats_base
    assert not ss.load(proven).usage.follows_base


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--episodes", "2"], "episodes: 2 is not a whole number of at least 3"),
        (["--env", "plants:Valve"], "env: Valve is not the run's, which has Shifted"),
        (["--base", "plants:open_valve"], "open_valve is not the run's, which has open_too_far"),
    ],
)
def test_judge_refuses_what_is_no_test(
    arguments: list[str], message: str, untested: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert cli.run(["judge", str(untested), *arguments]) == 2
    assert message in capsys.readouterr().err


@pytest.mark.slow
def test_a_budget_that_cannot_hold_a_test_says_so_first(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """An episode takes 3 s, so that of the control experiment does not even end in its quarter of the budget."""
    options = {"env_kwargs": {"seconds": 0.3}, "time_budget": 10, "workers": 2, "algorithm": "ppo", "show": "plain"}
    verdict = ss.train(Shifted, base=open_too_far, run=tmp_path, **options).verdict
    lines = [line for line in capsys.readouterr().out.splitlines() if not line.startswith("note: ")]
    first_lines = " ".join(lines[:2])
    assert int(lines[0].removeprefix(f"run {tmp_path}: ").split()[0]) >= 0  # the seconds that are left
    assert "the time cannot hold a fair test" in first_lines
    assert "the controller will be delivered" in first_lines
    assert f"slipstream judge {tmp_path}" in first_lines
    assert verdict.delivers_base
    assert "slipstream judge" in verdict.advice
