"""The ranking of a comparison: its intervals, and how rarely it calls one of equal configurations better."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pytest

from slipstream.tools.compare.answer import state_answer
from slipstream.tools.compare.final_test import FinalTest
from slipstream.tools.compare.ranking import Standing, count_needed_seeds, rank_configurations

Draw = Callable[[np.random.Generator, int, int], np.ndarray]


def make_tests(values: np.ndarray) -> list[FinalTest]:
    return [FinalTest({str(index): float(value) for index, value in enumerate(row)}, len(row)) for row in values]


def rank(*tables: np.ndarray) -> list[Standing]:
    return rank_configurations({str(index): make_tests(table) for index, table in enumerate(tables)})


def draw_seeds_that_differ(rng: np.random.Generator, seeds: int, episodes: int) -> np.ndarray:
    return rng.normal(size=(seeds, 1)) + 0.1 * rng.normal(size=(seeds, episodes))


def draw_seeds_that_learn_or_not(rng: np.random.Generator, seeds: int, episodes: int) -> np.ndarray:
    return np.where(rng.random((seeds, 1)) < 0.5, 500.0, 9.0) + 0.1 * rng.normal(size=(seeds, episodes))


def draw_scenarios_that_suit_it(rng: np.random.Generator, seeds: int, episodes: int) -> np.ndarray:
    """All seeds learn the same policy, so the seeds alone would show any difference on a short list."""
    return rng.normal(size=(1, episodes)) + 0.01 * rng.normal(size=(seeds, episodes))


def draw_scenarios_that_succeed_or_not(rng: np.random.Generator, seeds: int, episodes: int) -> np.ndarray:
    return np.repeat(rng.random((1, episodes)) < 0.5, seeds, 0).astype(float)


@pytest.mark.exhaustive(keep=5)
@pytest.mark.parametrize(
    ("draw", "configurations", "seeds", "episodes"),
    [
        (draw_seeds_that_differ, 5, 5, 10),
        (draw_seeds_that_differ, 2, 3, 10),
        (draw_seeds_that_learn_or_not, 3, 3, 10),
        (draw_seeds_that_learn_or_not, 3, 5, 10),
        (draw_scenarios_that_suit_it, 2, 5, 8),
        (draw_scenarios_that_suit_it, 3, 5, 20),
        (draw_scenarios_that_succeed_or_not, 2, 5, 2),
        (draw_scenarios_that_succeed_or_not, 3, 5, 8),
        (draw_seeds_that_learn_or_not, 2, 2, 10),
    ],
)
def test_equal_configurations_rarely_have_a_winner(draw: Draw, configurations: int, seeds: int, episodes: int) -> None:
    rng = np.random.default_rng(0)
    trials = 400
    wins = 0
    for _ in range(trials):
        ranking = rank(*(draw(rng, seeds, episodes) for _ in range(configurations)))
        wins += any(standing.outcome == "worse" for standing in ranking)
    assert wins / trials <= 0.065  # 5 %, and the error of so few trials


def test_a_real_difference_is_found_although_the_scenarios_vary_far_more() -> None:
    rng = np.random.default_rng(0)
    difficulty = 100 * rng.normal(size=50)
    best, equal, worse = rank(*(difficulty + lead + draw_seeds_that_differ(rng, 5, 50) for lead in (0, 8, 8)))
    assert (best.outcome, equal.outcome, worse.outcome) == ("highest mean", "not distinguishable", "worse")
    assert worse.name == "0"
    assert worse.difference_low < -8 < worse.difference_high < 0
    assert best.high - best.low > 40  # its own mean is as uncertain as the scenarios make it


@pytest.mark.heavy
def test_with_equal_episodes_the_interval_is_that_of_welch() -> None:
    from scipy import stats

    low = np.array([1.0, 2, 4, 7, 8])
    high = low + 7.8
    ranking = rank(*(np.repeat(means[:, None], 10, 1) for means in (high, low, low - 1)))
    welch = stats.ttest_ind(low, high, equal_var=False)
    error = welch.statistic**-1 * (low.mean() - high.mean())
    margin = stats.t.ppf(1 - 0.025 / 3, welch.df) * error
    assert ranking[1].difference == pytest.approx(-7.8)
    assert (ranking[1].difference_low, ranking[1].difference_high) == pytest.approx(
        (-7.8 - margin, -7.8 + margin), 1e-3
    )


def test_what_withholds_a_claim() -> None:
    good = make_tests(np.full((4, 20), 10.0))
    bad = make_tests(np.zeros((4, 20)))

    def find_reason(best: list[FinalTest | None], other: list[FinalTest | None]) -> str:
        standing = rank_configurations({"other": other, "best": best})[1]
        assert standing.outcome == ("not distinguishable" if standing.withheld else "worse")
        assert (standing.difference, standing.difference_low is None) == (-10, bool(standing.withheld))
        return standing.withheld

    assert find_reason(good, bad) == ""
    assert find_reason(good, [*bad[1:], None]) == ""
    assert find_reason([*good[1:], None], bad) == "a run of the best configuration has failed"
    assert find_reason(good[:2], bad[:2]) == "that needs 3 seeds"
    assert find_reason(good, make_tests(np.zeros((4, 3)))) == "that needs 6 independent episodes, not 3"
    assert "failed in too many" in find_reason([replace(test, failed=1) for test in good], bad)
    assert find_reason(good, [replace(test, objection="it reads the clock") for test in bad]) == "it reads the clock"
    assert [count_needed_seeds(count) for count in (2, 3, 5)] == [3, 4, 5]


def test_rounding_is_no_difference() -> None:
    assert rank(np.full((5, 20), 100.0), np.full((5, 20), 100.00001))[1].outcome == "not distinguishable"


def test_a_configuration_without_a_test_comes_last() -> None:
    ranking = rank_configurations({"failed": [None], "tested": make_tests(-np.ones((1, 3)))})
    assert [(each.name, each.outcome, each.low) for each in ranking] == [
        ("tested", "highest mean", None),
        ("failed", "not tested", None),
    ]


@pytest.mark.parametrize(
    ("lead", "outcome"), [(0.3, "worse"), (0.0, "not distinguishable"), (-0.3, "not distinguishable")]
)
def test_a_games_winner_must_also_lead_in_direct_matches(lead: float, outcome: str) -> None:
    noise = np.random.default_rng(0).normal(size=(2, 5, 40))
    best = [replace(test, direct_leads={"other": lead}) for test in make_tests(noise[0] + 10)]
    assert rank_configurations({"best": best, "other": make_tests(noise[1])})[1].outcome == outcome


@pytest.mark.parametrize(
    ("limits", "outcomes", "answer"),
    [
        ((True, True), ["fast: highest mean", "slow: worse"], "fast is better than slow."),
        ((False, True), ["slow: highest feasible mean", "fast: violates a limit"], "slow meets its limits, and fast"),
        ((None, True), ["slow: highest feasible mean", "fast: not distinguishable"], "No winner: slow"),
        ((True, None), ["fast: highest mean", "slow: worse"], "fast is better than slow."),
        ((None, None), ["fast: not distinguishable", "slow: not distinguishable"], "No winner: no configuration"),
        ((False, False), ["fast: violates a limit", "slow: violates a limit"], "No winner: no configuration"),
    ],
)
def test_only_a_feasible_configuration_wins(limits: tuple[bool | None, ...], outcomes: list[str], answer: str) -> None:
    rng = np.random.default_rng(0)
    tests = {}
    for name, mean, is_met in zip(("fast", "slow"), (9, 1), limits, strict=True):
        first, *others = make_tests(rng.normal(mean, 0.1, (3, 10)))
        tests[name] = [replace(first, limits={"cost": is_met}), *others]
    ranking = rank_configurations(tests)
    assert [f"{each.name}: {each.outcome}" for each in ranking] == outcomes
    assert state_answer(SimpleNamespace(ranking=ranking)).startswith(answer)
