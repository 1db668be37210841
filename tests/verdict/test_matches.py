"""The verdict of a game, from records of matches."""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import replace

import numpy as np
import pytest

from slipstream.verdict.decision import Reason
from slipstream.verdict.record import FINAL, Play, PlayerId, Role, TestRecord
from slipstream.verdict.result import Verdict
from slipstream.verdict.statistics import claims
from slipstream.verdict.statistics.matches import (
    FEW_GAMES,
    LOSES_FROM_START,
    GamePair,
    Match,
    PlayedGame,
    summarize_match,
)
from slipstream.verdict.stored_form import decode, encode
from slipstream.verdict.summary import Case, judge_case

BOT = PlayerId(Role.AGAINST, "bot")
RANDOM = PlayerId(Role.RANDOM, "random")
SEARCH = PlayerId(Role.ANCHOR, "mcts:100")
WINS = [(1, 1)] * 20
LOSSES = [(-1, -1)] * 20


def make_pair(results: Iterable[float], scenario: int, opening: int = 0) -> GamePair:
    first, second = (PlayedGame(float(each), -float(each), 9, scenario, scenario) for each in results)
    return GamePair((first, second), opening)


def make_match(results: Iterable[Iterable[float]]) -> Match:
    return Match([make_pair(each, scenario) for scenario, each in enumerate(results)])


def make_record(matches: dict[PlayerId, Match]) -> TestRecord:
    plays = {player: Play(error=match.error) for player, match in matches.items() if player.is_opponent}
    return TestRecord({FINAL: Play(steps=1_000)} | plays, matches=matches)


@pytest.mark.parametrize(
    ("results", "outcome"),
    [
        ({BOT: WINS, RANDOM: WINS, SEARCH: LOSSES}, "won"),
        ({BOT: LOSSES, RANDOM: WINS}, "lost"),
        ({BOT: WINS, RANDOM: LOSSES}, "lost"),
        ({BOT: [(1, -1)] * 50}, "undecided"),
        ({BOT: [(1, 1)] * 4 + [(0, 0)] * 200}, "undecided"),
        ({BOT: WINS[:5]}, "undecided"),
        ({RANDOM: WINS, SEARCH: WINS}, "undecided"),
    ],
)
def test_only_the_users_player_can_be_won_against(results: dict[PlayerId, list], outcome: str) -> None:
    case = Case(make_record({player: make_match(each) for player, each in results.items()}))
    _, verdict = judge_case(case)
    assert verdict.outcome == outcome
    assert [each.opponent for each in verdict.matches] == [player.name for player in results]
    assert any(step.reason is Reason.EXPORT for step in verdict.next_steps) == (outcome == "won")
    assert judge_case(decode(Case, json.loads(json.dumps(encode(case)))))[1] == verdict
    assert Verdict.from_dict(json.loads(json.dumps(verdict.to_dict()))) == verdict


def test_the_figures_of_a_match() -> None:
    result = summarize_match(make_match([(1, 1)] * 6 + [(1, 0)] * 3 + [(-1, 1)]), "bot")
    assert (result.wins, result.draws, result.losses, result.score, result.lead) == (16, 3, 1, 0.875, 1.5)


def test_pairs_that_cancel_allow_for_a_rare_loss_from_the_better_seat() -> None:
    tied = summarize_match(make_match([(1, -1)] * 10), "bot")
    assert (tied.low, tied.high) == pytest.approx((-0.62, 0.62), abs=0.06)  # 2 (1 - 0.025^(1/10))
    # One lost pair in twenty would outweigh these leads.
    assert summarize_match(make_match([(10, -9.9)] * 10), "bot").outcome == "not distinguishable"


def test_equal_results_give_no_interval_of_zero_width() -> None:
    drawn = summarize_match(make_match([(0, 0)] * 10), "bot")
    assert (drawn.low, drawn.high, drawn.outcome) == (None, None, "not distinguishable")
    assert make_match(WINS[:10]).estimate_return().low == pytest.approx(0.38, abs=0.06)


def test_equal_games_count_once() -> None:
    result = summarize_match(Match([make_pair((1, 1), 0)] * 100), "bot")
    assert (result.games, result.played, result.withheld) == (2, 200, FEW_GAMES)
    result = summarize_match(Match([make_pair((1, 1), number % 3, opening=1) for number in range(99)]), "bot")
    assert (result.games, result.outcome) == (6, "not distinguishable")


def test_a_frequent_deal_keeps_its_weight() -> None:
    """Counting each distinct game once would turn ten rare wins and one usual loss into a win."""
    match = Match([make_pair((-1, -1), 99)] * 90 + make_match(WINS[:10]).pairs)
    assert summarize_match(match, "bot").outcome == "worse"


def test_openings_do_not_hide_a_loss_from_the_initial_position() -> None:
    opened = [make_pair((1, 1), 1 + number, opening=2) for number in range(50)]
    assert summarize_match(Match([make_pair((-1, 0), 0)] * 8 + opened), "bot").withheld == LOSES_FROM_START
    assert summarize_match(Match([make_pair((-1, 1), 0)] * 8 + opened), "bot").outcome == "better"


def test_stakes_count_and_not_hands() -> None:
    result = summarize_match(make_match([(1, 1)] * 60 + [(-10, -10)] * 40), "bot")
    assert (result.score, result.outcome) == (0.6, "worse")


@pytest.mark.parametrize(
    ("flaw", "reason"), [({"error": "illegal move"}, Reason.GIVE_OPPONENT), ({"failures": ["boom"]}, Reason.MEND_ERROR)]
)
def test_a_match_with_errors_is_not_won(flaw: dict, reason: Reason) -> None:
    _, verdict = judge_case(Case(make_record({BOT: replace(make_match(WINS), **flaw), RANDOM: make_match(WINS)})))
    assert verdict.outcome == "undecided"
    assert verdict.next_steps[-1].reason is reason
    assert ("boom" if "failures" in flaw else "illegal move") in str(verdict)


def test_a_repeated_test_needs_more_evidence() -> None:
    narrow = replace(make_record({BOT: make_match(WINS[:6])}), weights="later")
    assert judge_case(Case(narrow))[1].outcome == "won"
    earlier, _ = judge_case(Case(make_record({BOT: make_match([(1, -1)] * 9)})))
    _, verdict = judge_case(Case(narrow, earlier))
    assert (verdict.outcome, verdict.test_number, verdict.matches[0].withheld) == ("undecided", 2, claims.REPEATED)


@pytest.mark.heavy
@pytest.mark.parametrize("of_first_seat", [(0.5, 0.0, 0.5), (0.05, 0.0, 0.95), (0.03, 0.94, 0.03)])
def test_equal_players_seldom_win(of_first_seat: tuple[float, ...]) -> None:
    games = np.random.default_rng(0).choice([-1, 0, 1], (400, 30, 2), p=of_first_seat) * [1, -1]
    assert sum(summarize_match(make_match(each), "bot").outcome == "better" for each in games) <= 0.025 * 400
