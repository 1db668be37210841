"""Waiting busily: for a short time only, and seldom where it is in vain."""

from __future__ import annotations

from itertools import count

import pytest

from slipstream.store import wakeup

LOOKS = 10  # that there is time for


@pytest.fixture(autouse=True)
def clock(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(wakeup, "perf_counter", count(step=wakeup.SPIN_SECONDS / (LOOKS + 0.5)).__next__)


def looks(spinner: wakeup.Spinner, needed: int) -> int:
    """How often it looks in a wait that is over at that look."""
    made = count(1)
    spinner.until(lambda: next(made) >= needed)
    return next(made) - 1


def test_short_waits_are_busy_though_one_now_and_then_is_long() -> None:
    spinner = wakeup.Spinner()
    assert [looks(spinner, needed) for needed in [3, 5, 99] * 20] == [3, 5, LOOKS] * 20


def test_long_waits_are_rarely_busy_until_they_are_short_again() -> None:
    spinner = wakeup.Spinner()
    assert sum(looks(spinner, 99) > 0 for _ in range(2_000)) < 20
    assert [looks(spinner, 2) for _ in range(wakeup.MAX_SKIPPED_SPINS + 10)][-10:] == [2] * 10
