"""The verdicts that release 0.8 gave for real runs are read whole."""

from __future__ import annotations

import json
import lzma
from pathlib import Path

import pytest

from slipstream.verdict.result import Verdict

pytestmark = pytest.mark.guarantee
CAPTURED = Path(__file__).parents[1] / "data" / "verdicts-9d0c2f5b.json.xz"


@pytest.mark.heavy
def test_a_verdict_without_a_decision_is_read_with_its_outcome_and_figures() -> None:
    captured = [then for _, then in json.loads(lzma.decompress(CAPTURED.read_bytes()))]
    assert {then["outcome"] for then in captured} == {"won", "lost", "undecided"}
    for then in captured:
        outcome = then.pop("outcome")  # that release printed it in the ending alone
        stored = Verdict.from_dict(then)
        assert (stored.outcome, stored.mean, stored.episodes) == (outcome, then["mean"], then["episodes"])
        assert (stored.delivery == "controller") == stored.delivers_base
