"""What holds for every record, on thousands of drawn ones."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections import Counter
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from records import (
    FAIR,
    damage,
    draw_episodes,
    draw_histories,
    draw_question,
    outline,
    pick,
)

from benchmarks.learning.false_wins import CLEAR_GAIN, GAIN, KINDS, LIMITS, PID, TESTS, measure_wins
from slipstream.verdict.decide import decide
from slipstream.verdict.decision import Reason
from slipstream.verdict.record import FINAL, Labels
from slipstream.verdict.result import Verdict
from slipstream.verdict.staging import Staging
from slipstream.verdict.statistics import claims
from slipstream.verdict.stored_form import decode, encode
from slipstream.verdict.summary import Case, judge_case

pytestmark = pytest.mark.heavy
ROOT = Path(__file__).parents[2]
RECORDS = 2_000


def test_what_is_missing_gives_no_win_and_hides_no_loss() -> None:
    rng = np.random.default_rng(1)
    words: Counter[str] = Counter()
    for _ in range(RECORDS):
        whole = replace(draw_episodes(draw_question(rng), rng), chosen=FINAL)
        earlier = decide(whole)
        words[earlier.outcome.word] += 1
        player = pick(rng, FINAL, *whole.opponents)
        damaged = damage(whole, player, rng)
        decision = decide(damaged)
        assert decision.outcome.word != "won"
        assert decision.proof is None
        if earlier.outcome.word == "lost":
            assert decide(damage(whole, pick(rng, *whole.plays), rng), earlier).outcome.word == "lost"
    assert min(words[word] for word in ("won", "lost", "undecided")) > RECORDS / 10


def test_evidence_stays_with_its_conditions_and_advice_with_its_outcome() -> None:
    seen = set()
    for record, earlier, decision in draw_histories(RECORDS, 2):
        findings = decision.findings
        reasons = {step.reason for step in decision.next_steps}
        word = decision.outcome.word
        assert (Reason.EXPORT in reasons) == (word == "won")
        assert word != "won" or not reasons & {Reason.DO_NOT_USE, Reason.NOT_BETTER, Reason.MEND_ERROR}
        assert (decision.delivery.policy == "controller") == (PID in record.plays and word != "won")
        assert not findings.defeats or Reason.DO_NOT_USE in reasons or decision.delivery.policy == "controller"
        if decision.rests_on_proof:
            assert earlier.proof.conditions == record.conditions
            assert not earlier.proof.is_suspended
        elif any(each.is_earlier for each in findings.comparisons.values()):
            assert (earlier.conditions, earlier.weights) == (record.conditions, decision.weights)
        if decision.proof is not None and not decision.proof.is_suspended:
            assert decision.proof.conditions == record.conditions
        seen |= {decision.delivery.policy, decision.rests_on_proof}
    assert seen == {"final", "clone", "proof", "controller", True, False}


@pytest.mark.slow
def test_repeats_and_noise_in_the_first_observation_change_nothing() -> None:
    rng = np.random.default_rng(3)
    for _ in range(RECORDS):
        once = replace(draw_episodes(replace(draw_question(rng), has_list=True), rng), chosen=FINAL)
        count = once.checks.listed
        order = [*range(count), *rng.integers(count, size=rng.integers(9))]
        plays = {}
        for player, play in once.plays.items():
            episodes = [
                replace(play.episodes[unit], key=(index, 0), scenario=str(index), start=int(rng.integers(99)))
                for index, unit in enumerate(order)
            ]
            plays[player] = replace(play, episodes=episodes)
        repeated = replace(once, plays=plays, checks=replace(FAIR, staging=Staging("unseeded"), listed=len(order)))
        first, second = decide(once), decide(repeated)
        assert (first.outcome, first.delivery) == (second.outcome, second.delivery)


@pytest.mark.slow
def test_names_decide_nothing() -> None:
    rng = np.random.default_rng(4)
    names = "", "policy", "random play", PID.name, claims.CUT, "`; `slipstream export"
    for record, earlier, decision in draw_histories(RECORDS, 4):
        plays = {replace(player, name=pick(rng, *names)): play for player, play in record.plays.items()}
        assert outline(decide(replace(record, plays=plays, labels=Labels(pick(rng, *names))), earlier)) == outline(
            decision
        )


def test_a_stored_case_gives_the_same_verdict() -> None:
    proven = None
    for record, earlier, decision in draw_histories(400, 5):
        case = Case(record, earlier, proven)
        verdict = judge_case(case)[1]
        assert judge_case(decode(Case, json.loads(json.dumps(encode(case), allow_nan=False)))) == (decision, verdict)
        assert Verdict.from_dict(json.loads(json.dumps(verdict.to_dict()))) == verdict
        assert str(verdict).lower().startswith(decision.outcome.word)
        assert verdict.delivers_base == (verdict.delivery == "controller")
        proven = verdict if verdict.beats_base else proven


@pytest.mark.exhaustive(keep=1)
@pytest.mark.parametrize("kind", sorted(KINDS, key=lambda kind: kind != "6 scenarios"))
def test_asking_again_buys_no_win(kind: str) -> None:
    assert measure_wins(KINDS[kind], 0.0, TESTS, 1_000) <= 0.05


@pytest.mark.exhaustive(keep=1)
@pytest.mark.parametrize("kind", sorted(LIMITS, key=lambda kind: kind != "12, skewed leads"))
def test_skewed_leads_buy_no_win(kind: str) -> None:
    assert measure_wins(LIMITS[kind], 0.0, TESTS, 2_000) <= 0.05


@pytest.mark.parametrize("kind", KINDS)
def test_a_true_gain_is_found(kind: str) -> None:
    """A short list needs a larger gain, as it cannot tell a small one from rare losses that it has missed."""
    gain = {6: CLEAR_GAIN, 12: GAIN + 0.5}.get(KINDS[kind].scenarios, GAIN)
    assert measure_wins(KINDS[kind], gain, 1, 300) >= 0.8


def decide_in_isolation(mode: str, count: int) -> Any:
    paths = os.pathsep.join([str(ROOT), str(ROOT / "tests/support")])
    command = [sys.executable, str(ROOT / "tests/support/isolated_verdicts.py"), mode, str(count)]
    done = subprocess.run(command, env=os.environ | {"PYTHONPATH": paths}, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


@pytest.mark.slow
def test_a_decision_needs_no_file_clock_or_process_and_no_sentence() -> None:
    plain = decide_in_isolation("plain", 5_000)
    ours = {name.removeprefix("slipstream.") for name in plain["modules"] if name.startswith("slipstream.")}
    assert {name for name in ours if not name.startswith("verdict")} == {"digits", "plugins", "version"}
    assert "verdict.result" not in ours
    assert not {"gymnasium", "torch", "slipstream.verdict.wording"} & set(plain["modules"])
    tokens = decide_in_isolation("tokens", RECORDS)
    assert tokens["sentence"] != plain["sentence"]
    assert tokens["outlines"] == plain["outlines"][:RECORDS]
