"""The findings and the figures of a test that consists of matches."""

from __future__ import annotations

from slipstream.verdict.decision import Findings
from slipstream.verdict.episode import Json
from slipstream.verdict.record import PlayerId, Role, TestRecord
from slipstream.verdict.statistics.estimate import keep_finite
from slipstream.verdict.statistics.intervals import allot_tail
from slipstream.verdict.statistics.matches import MIN_PAIRS, MatchResult, summarize_match


def _summarize_matches(record: TestRecord, test_number: int) -> dict[PlayerId, MatchResult]:
    played = {player: match for player, match in record.matches.items() if match.pairs and not match.error}
    return {player: summarize_match(match, player.name, allot_tail(test_number)) for player, match in played.items()}


def lacks_games(record: TestRecord, player: PlayerId) -> bool:
    """Tell whether an opponent's match is too short for any claim. For the policy, the first match counts."""
    match = record.matches.get(player) or next(iter(record.matches.values()))
    return bool(match.error) or len(match.pairs) < MIN_PAIRS


def examine_matches(record: TestRecord, test_number: int) -> Findings:
    """An anchor only measures the strength, as the user has not asked for a win over it."""
    results = _summarize_matches(record, test_number)
    deciding = {player: each for player, each in results.items() if player.role is not Role.ANCHOR}
    returns = {player: record.matches[player].estimate_return().mean for player in deciding}
    of_user = [record.matches[player] for player in record.opponents]
    return Findings(
        played=next((each.played for each in results.values()), 0),
        test_number=test_number,
        opponents=tuple(record.opponents),
        comparisons={player: each.to_comparison(returns[player]) for player, each in deciding.items()},
        has_failures=any(match.has_many_failures for match in record.matches.values()),
        horizon=max((each.horizon for each in deciding.values()), default=0),
        is_incomplete=any(len(each.pairs) + len(each.failures) < MIN_PAIRS and not each.error for each in of_user),
    )


def describe_matches(record: TestRecord, findings: Findings) -> Json:
    """Return the fields of the `Verdict`. Its mean return is that of the first match."""
    results = _summarize_matches(record, findings.test_number)
    unmeasured = [
        f"{player.name} ({match.error or next(iter(match.failures), 'the time was too short')})"
        for player, match in record.matches.items()
        if player not in results
    ]
    if not results:
        return {"reason": f"no game has ended against {', '.join(unmeasured)}"}
    player, first = next(iter(results.items()))
    interval = record.matches[player].estimate_return()
    return {
        "fresh": True,
        "matches": tuple(results.values()),
        "unmeasured": tuple(unmeasured),
        "mean": interval.mean,
        "margin": keep_finite(interval.margin),
        "low": keep_finite(interval.low),
        "high": keep_finite(interval.high),
        "episodes": first.games,
        "played": first.played,
        "deterministic": not record.labels.has_mixed_strategy,
        "env_kwargs": record.labels.env_kwargs,
        "test_number": findings.test_number,
        "horizon": findings.horizon,
    }
