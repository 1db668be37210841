"""Stored verdicts read whole, a run keeps what its verdict delivers, and an interrupted time budget resumes."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from step_clock import TrainingClock
from stored_data import DATA, FOLDERS, copy_stored
from stored_envs import Market

import slipstream as ss
from slipstream.tools.report.write import report
from slipstream.training.race.event_log import repeat_decisions
from slipstream.training.race.ledger_file import read_ledger
from slipstream.verdict.statistics.claims import SEEN

GUARANTEE = pytest.mark.guarantee
SLOW = pytest.mark.slow  # CI would also run a slow guarantee


def read_stored_verdict(run: Path) -> dict | None:
    summary = run / "summary.json"
    return json.loads(summary.read_text()).get("verdict") if summary.exists() else None


def assert_contains(now: object, then: object, where: str) -> None:
    """Check that all stored values are there. A later release may have added others."""
    if isinstance(then, dict):
        for key, value in then.items():
            assert key in now, f"{where}.{key}"
            assert_contains(now[key], value, f"{where}.{key}")
    elif isinstance(then, list):
        assert len(now) == len(then), where
        for index, value in enumerate(then):
            assert_contains(now[index], value, f"{where}[{index}]")
    else:
        assert now == then, where


@pytest.mark.guarantee
@pytest.mark.parametrize("name", [name for name in FOLDERS if read_stored_verdict(DATA / name)])
def test_a_stored_verdict_is_read_whole(name: str) -> None:
    then = read_stored_verdict(DATA / name)
    verdict = ss.Verdict.from_dict(then)
    now = json.loads(json.dumps(verdict.to_dict()))
    assert_contains(now, {key: value for key, value in then.items() if key not in ("lines", "format")}, "verdict")
    assert ss.Verdict.from_dict(now).to_dict() == verdict.to_dict()


@pytest.mark.guarantee
@pytest.mark.parametrize("name", ["pendulum-budget", "pendulum-clone"])
def test_a_verdict_without_an_outcome_keeps_its_lines_and_its_delivery(name: str, tmp_path: Path) -> None:
    stored = copy_stored(f"runs-0.5/{name}", tmp_path)
    then = read_stored_verdict(stored)
    verdict = ss.Verdict.from_dict(then)
    assert str(verdict).splitlines()[1:3] == then["lines"][:2]
    assert (ss.load(stored).checkpoint.name == "clone") == verdict.delivers_clone


@pytest.mark.trains
@pytest.mark.parametrize(
    ("name", "outcome", "delivery", "tests"),
    [
        pytest.param("runs-0.7/crisscross-base", "lost", "controller", 2, marks=SLOW),
        pytest.param("runs-0.8/ballbeam-base-lqr", "lost", "controller", 2, marks=GUARANTEE),
        pytest.param("runs-0.8/distillation-proof", "won", "final", 2, marks=GUARANTEE),
        # 300 steps are no generation, so the same test repeats
        pytest.param("runs-0.9/heater-tuned", "won", "final", 1, marks=GUARANTEE),
    ],
)
def test_a_stored_run_with_base_keeps_its_delivery(
    name: str, outcome: str, delivery: str, tests: int, tmp_path: Path
) -> None:
    stored = copy_stored(name, tmp_path)
    then = json.loads((DATA / f"{name}.eval.json").read_text())
    verdict = ss.Verdict.from_dict(read_stored_verdict(stored))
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


@pytest.mark.heavy
@pytest.mark.slow
@pytest.mark.parametrize(("first", "withheld"), [(4, SEEN), (5, "")])
def test_a_stored_policy_file_knows_its_scenarios_of_training(first: int, withheld: str) -> None:
    scenarios = [{"options": {"file": f"{week}.csv"}} for week in range(first, first + 9)]
    file = DATA / "runs-0.11/market-limits.safetensors"
    played = ss.evaluate(file, env=Market, scenarios=scenarios, against=lambda obs: [0.0])
    assert played.against.withheld == withheld


@pytest.mark.trains
@pytest.mark.guarantee
@pytest.mark.quiet
@pytest.mark.usefixtures("step_clock")
def test_an_interrupted_time_budget_resumes(tmp_path: Path) -> None:
    stored = copy_stored("runs-0.5/unfinished/pendulum", tmp_path)
    before = json.loads((stored / "budget.json").read_text())["attempts"]
    result = ss.resume(stored, callbacks=TrainingClock(1e-3), show="none")
    assert [trial["score"] for trial in result.summary["attempts"][:4]] == [each["score"] for each in before[:4]]
    assert len(result.summary["attempts"]) > 4
    assert result.verdict.fresh


@pytest.mark.trains
@pytest.mark.quiet
@pytest.mark.guarantee
@pytest.mark.parametrize("release", ["runs-0.9", "runs-0.10", "runs-0.11"])
def test_an_interrupted_race_with_tuning_resumes_and_repeats_its_decisions(release: str, tmp_path: Path) -> None:
    stored = copy_stored(f"{release}/unfinished/heater", tmp_path)
    before = read_ledger(stored)
    earlier = len(list(repeat_decisions(stored)))
    result = ss.resume(stored, time_budget=10, show="none")
    trained = [each.name for each in before.trials if each.steps]
    assert [trial["name"] for trial in result.summary["attempts"][: len(trained)]] == trained != []
    if release == "runs-0.9":  # in later ones, a control experiment may leave no time for a test
        assert (result.verdict.fresh, result.verdict.outcome) == (True, "won")
    assert result.verdict.tuning is not None
    assert result.summary["time"]["taken"]["earlier calls"] == pytest.approx(before.used, abs=0.01)
    decisions = list(repeat_decisions(stored))
    assert len(decisions) > earlier > 0
    assert all(logged == repeated for logged, repeated in decisions)
