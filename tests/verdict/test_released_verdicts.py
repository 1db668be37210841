"""Records of real runs give the fields and the text that release 9d0c2f5b gave for the same episodes."""

from __future__ import annotations

import json
import lzma
from pathlib import Path
from typing import Any

import pytest

from slipstream.verdict.result import Verdict
from slipstream.verdict.stored_form import decode
from slipstream.verdict.summary import Case, judge_case

pytestmark = pytest.mark.guarantee
CAPTURED = Path(__file__).parents[1] / "data" / "verdicts-9d0c2f5b.json.xz"


def assert_kept(then: Any, now: Any) -> None:
    if isinstance(then, dict):
        for key, value in then.items():
            assert_kept(value, now[key])
    elif isinstance(then, list):
        for pair in zip(then, now, strict=True):
            assert_kept(*pair)
    else:
        assert now == (pytest.approx(then) if isinstance(then, float) else then)


@pytest.mark.heavy
def test_the_captured_verdicts_are_unchanged() -> None:
    captured = json.loads(lzma.decompress(CAPTURED.read_bytes()))
    assert {then["outcome"] for _, then in captured} == {"won", "lost", "undecided"}
    for case, then in captured:
        now = judge_case(decode(Case, case))[1].to_dict()
        assert_kept(then, now | {"lines": now["lines"][1:]})
        del then["outcome"]  # that release printed it in the ending alone
        stored = Verdict.from_dict(then)
        assert (stored.outcome, stored.delivery) == (now["outcome"], now["delivery"])
