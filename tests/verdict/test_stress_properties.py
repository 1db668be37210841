"""What holds for every stress test, on thousands of drawn records."""

from __future__ import annotations

import json
from collections import Counter
from dataclasses import replace

import numpy as np
import pytest
from records import FAIR, SITES, add_stresses, damage, draw_episodes, draw_question, make_play, make_record, pick

from benchmarks.learning.false_wins import PID
from slipstream.verdict.decide import decide
from slipstream.verdict.decision import HELD, Decision
from slipstream.verdict.perturbations import Stress
from slipstream.verdict.record import FINAL, PROOF, Play, TestRecord
from slipstream.verdict.staging import Staging
from slipstream.verdict.stored_form import decode, encode
from slipstream.verdict.stress_results import SURVIVED_SCENARIOS, StressJudge
from slipstream.verdict.summary import Case, judge_case

pytestmark = pytest.mark.heavy
STRESSES = DELAY, NOISE = Stress("delay", 1), Stress("noise", 0.02)
TESTS = 2_000


def measure_survival(rate: float, loss: float, rng: np.random.Generator, tests: int = TESTS) -> float:
    """The policy leads by 5, but loses so much at this rate. Each test has as many episodes as any test can."""
    survived = 0
    for _ in range(tests):
        theirs = rng.normal(-11, 2, SURVIVED_SCENARIOS)
        ours = theirs + rng.normal(5, 0.5, len(theirs)) - loss * (rng.random(len(theirs)) < rate)
        plays = (Play(stressed={DELAY: make_play(returns)}) for returns in (ours, theirs))
        survived += StressJudge(*plays, FAIR).decide(DELAY).outcome == "survived"
    return survived / tests


@pytest.mark.exhaustive(keep=1)
@pytest.mark.parametrize("loss", [50, 2_000])
def test_a_policy_that_diverges_in_one_episode_of_eight_seldom_survives(loss: float) -> None:
    assert measure_survival(1 / 8, loss, np.random.default_rng(loss)) <= 0.05


def test_a_policy_that_never_diverges_survives() -> None:
    assert measure_survival(0.0, 0.0, np.random.default_rng(0), 200) > 0.99


def draw_stressed(question: TestRecord, rng: np.random.Generator) -> TestRecord:
    """Draw a test with its stresses, of which some are damaged or not played."""
    record = replace(draw_episodes(question, rng, pick(rng, 6, 12, 24)), chosen=FINAL)
    stressed = {}
    for stress in STRESSES:
        own = draw_episodes(question, rng, record.checks.listed or pick(rng, 3, 6, 23, 24, 24))
        stressed[stress] = pick(rng, own, own, own, damage(own, pick(rng, *own.plays), rng), None)
    return add_stresses(record, stressed)


@pytest.mark.slow
def test_each_claim_is_stressed_and_each_survival_has_its_evidence() -> None:
    rng = np.random.default_rng(1)
    seen: Counter[str] = Counter()
    for _ in range(TESTS):
        record = draw_stressed(replace(draw_question(rng), robust=pick(rng, {}, {"delay": [0, 1]})), rng)
        decision, verdict = judge_case(Case(record))
        findings = decision.findings
        if verdict.outcome == "won" and (findings.opponents or verdict.feasible):
            beaten = {player.name for player in findings.opponents if findings.comparisons[player].outcome == "better"}
            compared = {name for name, own in verdict.stresses_by_opponent.items() if own[0].compares_returns}
            assert compared == beaten
            assert all(len(own) == len(STRESSES) for own in verdict.stresses_by_opponent.values())
            outcomes = {each.outcome for own in verdict.stresses_by_opponent.values() for each in own}
            assert not record.robust or outcomes.isdisjoint({"lost", "not played"})
            seen[decision.outcome.ground] += 1
        for result in verdict.stresses:
            seen[result.outcome] += 1
            if result.outcome in HELD:
                assert (result.outcome == "survived") == (result.episodes >= 24)
                assert (1 - result.unseen_rate) ** result.episodes == pytest.approx(0.05)
                assert "cannot exclude a failure" in str(verdict)
                costs = [each.metrics["cost"] for each in record.plays[FINAL].stressed[result.stress].episodes]
                assert all(np.mean(costs) < each.limit for each in record.yardstick.constraints if not each.is_relative)
    kinds = "better", "alone_feasible", "reaches_target", "survived", "no loss seen", "lost", "infeasible", "undecided"
    assert min(seen[kind] for kind in kinds) >= 5, seen


@pytest.mark.parametrize("order", ["seeded", "unseeded"])
def test_no_known_loss_disappears_unless_its_conditions_change_or_the_same_episodes_disprove_it(order: str) -> None:
    rng = np.random.default_rng(2)
    kept = 0
    for _ in range(TESTS // 16):
        question = replace(draw_question(rng), robust=pick(rng, {}, {"delay": [0, 1]}))
        earlier = Decision()
        known = {}
        for _ in range(4):
            record = replace(draw_stressed(question, rng), weights="same")
            record = replace(record, checks=replace(record.checks, staging=Staging(order)))
            if rng.random() < 0.2:
                record = replace(question, weights="same", state="skipped")
            earlier = decode(Decision, json.loads(json.dumps(encode(earlier))))
            earlier, verdict = judge_case(Case(record, earlier))
            now = {(name, each.stress): each for name, own in verdict.stresses_by_opponent.items() for each in own}
            for key, loss in known.items():
                is_disproved = now[key].outcome in HELD and now[key].episodes >= loss.episodes and order == "seeded"
                assert now[key].is_loss or is_disproved
                kept += now[key].is_earlier
            known = {key: each for key, each in now.items() if each.is_loss}
        for changed in ({"weights": "other"}, {"conditions": SITES[1]}):
            findings = decide(replace(record, **changed), replace(earlier, proof=None)).findings
            assert not any(each.is_earlier for each in findings.stresses)
    assert kept > 25


def test_the_loss_of_a_proof_outlasts_newer_weights() -> None:
    won = decide(add_stresses(make_record({FINAL: 5, PID: 0}), {DELAY: make_record({FINAL: -9, PID: 0})}))
    later = add_stresses(make_record({FINAL: -5, PROOF: 5, PID: 0}, weights="second"), {DELAY: None})
    decision = decide(later, decide(later, replace(won, losses=())))  # as release 0.9 has stored it
    assert (decision.delivery.policy, decision.findings.stresses[0].outcome) == ("proof", "lost")
