"""Decides between the controller of `base`, the newest policy, and the policy that has beaten it before."""

from __future__ import annotations

from dataclasses import replace
from typing import NamedTuple

from slipstream.verdict.decision import Findings, Proof
from slipstream.verdict.record import BASE, TestRecord
from slipstream.verdict.statistics.feasibility import list_violations


class Settlement(NamedTuple):
    """The findings that a verdict shows, and the run's proof afterwards; see `Decision`."""

    findings: Findings
    proof: Proof | None
    rests_on_proof: bool = False


def holds_for(proof: Proof, record: TestRecord) -> bool:
    """Tell whether a proof is of the simulator, the controllers and the data of a test."""
    return not proof.is_suspended and proof.conditions.are_repeated_by(record.conditions)


def settle_proof(record: TestRecord, newer: Findings, proof: Proof | None, retest: Findings | None) -> Settlement:
    """`retest` has the findings of the proven weights in this test; it is `newer` if they are still the newest."""
    if proof is None or retest is None or _is_newer_better(record, newer, proof, retest):
        won = Proof(record.weights, record.plays[newer.player].steps, record.conditions, newer)
        return Settlement(newer, won if newer.beats_base else None)
    if retest.beats_base:
        return Settlement(retest, Proof(proof.weights, proof.steps, record.conditions, retest))
    if _outweighs(retest, proof, record):
        return Settlement(retest, None)
    if holds_for(proof, record) and not retest.has_failures:
        return Settlement(proof.findings, proof, rests_on_proof=True)
    shown = retest if retest.played else newer
    has_errors = retest.has_failures or any(record.plays[each].error for each in (BASE, retest.player))
    shown = replace(shown, is_incomplete=shown.is_incomplete or not has_errors)
    return Settlement(shown, replace(proof, is_suspended=True))


def _is_newer_better(record: TestRecord, newer: Findings, proof: Proof, retest: Findings) -> bool:
    """The newer policy must win its own test, with no smaller lead. A proof that has not played keeps its lead."""
    if not newer.beats_base:
        return False
    is_missing = not (retest.played or retest.has_failures)
    proven = proof.findings if is_missing and holds_for(proof, record) else retest
    return not proven.beats_base or newer.comparisons[BASE].difference >= proven.comparisons[BASE].difference


def _outweighs(retest: Findings, proof: Proof, record: TestRecord) -> bool:
    """Tell whether the proven weights have lost, or have not won a complete test that is as large as their own."""
    if BASE in retest.defeats or list_violations(retest.metrics) or retest.lost_stresses:
        return True
    is_complete = BASE in retest.comparisons and not retest.is_incomplete
    return is_complete and retest.played >= (record.checks.listed or proof.findings.played)
