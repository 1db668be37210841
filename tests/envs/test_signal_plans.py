"""Which phases of a signal plan are stages, and what is shown between two of them."""

from __future__ import annotations

import pytest

from slipstream.envs.families.traffic.plans import SignalPhase, SignalPlan


def plan(text: str, crossings: tuple[int, ...] = (), yellow: float | None = None) -> SignalPlan:
    phases = (word.split(":") for word in text.split())
    return SignalPlan(
        [SignalPhase(state, *[float(seconds)] * 3) for state, seconds in phases], frozenset(crossings), yellow
    )


@pytest.mark.parametrize(
    ("text", "crossings", "stages"),
    [
        ("Ggr:30 ygr:3 rGr:6 ryr:3 rrG:30 rry:3", (), ["Ggr", "rGr", "rrG"]),  # a protected turn
        ("Grg:30 yrg:3 rrg:2 rGg:30 ryg:3 rrg:2", (), ["Grg", "rGg"]),  # all-red, beside a turn that is always free
        ("grG:30 Grr:12 yrr:3 rGr:30 ryr:3", (2,), ["grG", "rGr"]),  # a long pedestrian clearance
        ("Gr:30 yr:3 rr:1 rG:9 rr:8 ur:1", (1,), ["Gr", "rG"]),  # pedestrians alone
        ("Grr:9 yrr:3 rGr:9 ryr:3 Grr:9 yrr:3 rrG:9 rry:3", (), ["Grr", "rGr", "rrG"]),  # a stage twice
        ("G:9 y:2 r:9", (), ["G", "r"]),
    ],
)
def test_stages(text: str, crossings: tuple[int, ...], stages: list[str]) -> None:
    assert plan(text, crossings).states == stages


def test_a_change_that_the_plan_lacks_keeps_its_times() -> None:
    text = "GrrG:20 Grrr:7 yrrr:4 rrrr:2 rGrr:20 ryrr:3 rrGr:20 rryr:5 rrrr:1"
    three = plan(text, (3,))
    assert three.build_intergreen(0, 1) == three.build_intergreen(0, 2) == [("Grrr", 7), ("yrrr", 4), ("rrrr", 2)]
    assert three.build_intergreen(1, 0) == [("ryrr", 3)]
    assert three.build_intergreen(2, 1) == [("rryr", 5), ("rrrr", 1)]
    assert plan(text, (3,), yellow=2).build_intergreen(0, 1) == [("Grrr", 9), ("yrrr", 2), ("rrrr", 2)]


def test_a_turn_that_loses_its_priority_gets_yellow() -> None:
    assert plan("Ggr:30 ygr:4 rGr:6 ryr:5 rrG:30 rry:3").build_intergreen(1, 0) == [("ryr", 5)]
