"""Which learning curves are reported, and how returns are written."""

from __future__ import annotations

import pytest

from slipstream.config.run import Run
from slipstream.digits import format_figure
from slipstream.watch.wrong_behaviour import EndsEarly, explain_evaluation_gap


@pytest.mark.parametrize(
    ("before", "after", "reported"),
    [(-40, -10, True), (-200, -20, False), (-200, 5, False), (200, 20, False)],
    ids=["quits", "reaches the goal sooner", "earns a final reward", "positive rewards"],
)
def test_episodes_that_shrink_from_200_to_20_steps(before: float, after: float, reported: bool) -> None:
    check = EndsEarly(1_000)
    assert check.poll(100, [before] * 20, [200] * 20) is None
    assert bool(check.poll(600, [after] * 20, [20] * 20)) == reported
    assert check.poll(700, [after] * 20, [20] * 20) is None


def test_noise_and_small_gaps_are_not_far_below() -> None:
    assert explain_evaluation_gap([0.0] * 10, [14.0, 16.0] * 10, 0, Run())
    assert not explain_evaluation_gap([90.0] * 10, [100.0] * 20, 0, Run())
    assert not explain_evaluation_gap([0.0] * 10, [0.0, 1.0] * 10, 0, Run())


def test_returns_keep_three_digits() -> None:
    values = [475.04, -12.345, 0.25, 0.00123, 3.1e-6, 0.0, float("nan")]
    assert [format_figure(v) for v in values] == ["475.0", "-12.3", "0.250", "0.00123", "3.10e-06", "0.0", "nan"]
    assert format_figure(-1.2e26) == "-1.20e+26"
