"""What a match shows. A sample is a pair of games with swapped seats, so the advantage of a seat cancels."""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from statistics import fmean

from slipstream.digits import format_figure
from slipstream.verdict.statistics import claims
from slipstream.verdict.statistics.comparison import Comparison, Outcome
from slipstream.verdict.statistics.estimate import describe_interval, keep_finite
from slipstream.verdict.statistics.intervals import ROUNDING, TAIL, Interval, estimate_mean

MIN_PAIRS = 6  # equal players win so many in a row once in 64 times
FEW_GAMES = "the games repeat too few distinct ones"
LOSES_FROM_START = "the policy leads only after random openings, and is behind without one"


@dataclass(frozen=True)
class PlayedGame:
    """One game.

    Attributes:
        total, other_total: the mean return of the policy's agents, and of the opponent's.
        start, checksum: of the game until the end of its opening, and of all of it.
        cut: it was truncated at the step limit.
    """

    total: float
    other_total: float
    length: int = 0
    start: int = 0
    checksum: int = 0
    cut: bool = False

    @property
    def lead(self) -> float:
        """The policy's return minus the opponent's."""
        return _subtract_returns(self.total, self.other_total)


@dataclass(frozen=True)
class GamePair:
    """Two games with one seed and one `opening` of random moves. One player has the team `alone`."""

    games: tuple[PlayedGame, PlayedGame]
    opening: int = 0
    alone: int = 0

    @property
    def lead(self) -> float:
        """The policy's mean lead."""
        first, second = self.games
        return _subtract_returns(first.lead, -second.lead) / 2

    @property
    def checksums(self) -> tuple[int, ...]:
        """Equal for equal pairs."""
        return tuple(game.checksum for game in self.games)


def _subtract_returns(first: float, second: float) -> float:
    return first - second if abs(first - second) > ROUNDING * abs(first) else 0.0


def _estimate_within(values: list[float], lowest: float, highest: float, tail: float = TAIL) -> Interval:
    if len(values) < MIN_PAIRS or lowest == highest:  # draws alone do not show what a rare loss costs
        return Interval(fmean(values), -math.inf, math.inf)
    interval = estimate_mean(values, lowest, highest, tail)
    return Interval(interval.mean, max(lowest, interval.low), min(highest, interval.high))


@dataclass
class Match:
    """A policy's games against one opponent.

    Attributes:
        failures: what the environment has raised, once for each pair that it has cost.
        error: why the match could not go on, as an opponent that makes an illegal move.
    """

    pairs: list[GamePair] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)
    error: str = ""

    @property
    def plain_pairs(self) -> list[GamePair]:
        """Those without an opening, which are of the game as it is really played."""
        return [pair for pair in self.pairs if not pair.opening]

    @property
    def is_decided_by_chance(self) -> bool:
        """Whether those have different results."""
        plain = self.plain_pairs
        return len({(pair.alone, pair.lead) for pair in plain}) > len({pair.alone for pair in plain})

    @property
    def has_openings(self) -> bool:
        """Whether games that began with random moves count."""
        return any(pair.opening for pair in self.pairs) and not self.is_decided_by_chance

    @property
    def has_many_failures(self) -> bool:
        """Whether the remaining games may be a biased sample."""
        return len(self.failures) > claims.TOLERATED_FAILURES * (len(self.pairs) + len(self.failures))

    def list_counted_pairs(self) -> list[GamePair]:
        """Count each scenario once where games repeat. Where chance varies them, their frequencies are evidence."""
        if not self.has_openings and len({pair.checksums for pair in self.pairs}) > 1:
            return self.plain_pairs
        first: dict[frozenset[int], GamePair] = {}
        for pair in self.pairs:
            first.setdefault(frozenset(game.start for game in pair.games), pair)
        return list(first.values())

    def estimate_return(self) -> Interval:
        """Estimate the policy's mean return in a game."""
        pairs = self.list_counted_pairs()
        means = [fmean(game.total for game in pair.games) for pair in pairs]
        seen = [total for pair in pairs for game in pair.games for total in (game.total, game.other_total)]
        return _estimate_within(means, min(seen), max(seen))

    def estimate_lead(self, tail: float = TAIL) -> Interval:
        """Allow for a further pair that either player wins by the largest lead of a game.

        A few wins in a row have no variance, and neither have pairs in which each player wins from the better seat.
        """
        pairs = self.list_counted_pairs()
        largest = max(abs(game.lead) for pair in pairs for game in pair.games)
        return _estimate_within([pair.lead for pair in pairs], -largest, largest, tail)


@dataclass(frozen=True)
class MatchResult:
    """A policy against one opponent.

    Attributes:
        wins, draws, losses: among the games that count; the side with the higher return wins.
        score: the fraction of the points, with a draw as ½.
        lead: the policy's mean return minus the opponent's, with the 95 % interval `low` to `high`.
        outcome: `better`, `worse` or `not distinguishable`, by the lead; `withheld` says why that decides nothing.
        played: all games, with those that repeat a scenario.
        has_openings: the games repeated each other, so half of the later ones began with random moves.
        failures: the pairs of games in which the environment has raised; `first_error` says what.
        horizon: the steps after which games were cut; 0 if all have ended by themselves.
    """

    opponent: str
    wins: int
    draws: int
    losses: int
    score: float
    lead: float
    low: float | None
    high: float | None
    outcome: Outcome
    withheld: str = ""
    played: int = 0
    has_openings: bool = False
    failures: int = 0
    first_error: str = ""
    horizon: int = 0

    @property
    def games(self) -> int:
        """The games that count."""
        return self.wins + self.draws + self.losses

    def to_comparison(self, own_mean: float) -> Comparison:
        """Return it as a comparison of returns."""
        figures = own_mean - self.lead, self.games, self.lead, self.low, self.high
        return Comparison(self.opponent, *figures, self.outcome, withheld=self.withheld, horizon=self.horizon)

    def __str__(self) -> str:
        relation = "undecided against" if self.outcome == "not distinguishable" else f"{self.outcome} than"
        counts = f"{self.wins:,} won, {self.draws:,} drawn, {self.losses:,} lost ({100 * self.score:.0f} %)"
        lead = ", ".join(filter(None, [f"lead {format_figure(self.lead)}", describe_interval(self.low, self.high)]))
        parts = [f"{relation} {self.opponent}: {counts}", lead]
        if self.has_openings:
            parts.append("with random openings")
        if self.played > self.games:
            parts.append(
                f"{self.played - self.games:,} more games {'were repeats' if self.has_openings else 'do not count'}"
            )
        if self.horizon:
            parts.append(f"cut at {self.horizon:,} steps")
        if self.failures:
            parts.append(f"the environment failed in {self.failures:,} pairs, first with {self.first_error}")
        if self.withheld:
            parts.append(f"that decides nothing, as {self.withheld}")
        return "; ".join(parts)


def summarize_match(match: Match, opponent: str, tail: float = TAIL) -> MatchResult:
    """Decide a match that has games. A win needs the interval of `tail`, and the shown one is that of 95 %."""
    games = [game for pair in match.list_counted_pairs() for game in pair.games]
    wins = sum(game.lead > 0 for game in games)
    losses = sum(game.lead < 0 for game in games)
    draws = len(games) - wins - losses
    interval = match.estimate_lead()
    outcome, withheld = _decide_match(match, interval, tail)
    return MatchResult(
        opponent=opponent,
        wins=wins,
        draws=draws,
        losses=losses,
        score=(wins + draws / 2) / len(games),
        lead=interval.mean,
        low=keep_finite(interval.low),
        high=keep_finite(interval.high),
        outcome=outcome,
        withheld=withheld,
        played=2 * len(match.pairs),
        has_openings=match.has_openings,
        failures=len(match.failures),
        first_error=next(iter(match.failures), ""),
        horizon=min((game.length for game in games if game.cut), default=0),
    )


def _decide_match(match: Match, interval: Interval, tail: float) -> tuple[Outcome, str]:
    if len(match.pairs) < MIN_PAIRS:
        return "not distinguishable", claims.TOO_FEW
    if interval.high < 0 or all(pair.lead < 0 for pair in match.pairs):
        return "worse", ""
    if len(match.list_counted_pairs()) < MIN_PAIRS:
        return "not distinguishable", FEW_GAMES
    if interval.low <= 0:
        return "not distinguishable", ""
    if match.has_many_failures or match.error:
        return "not distinguishable", claims.FAILED
    if match.has_openings and sum({pair.alone: pair.lead for pair in match.plain_pairs}.values()) < 0:
        return "not distinguishable", LOSES_FROM_START
    if tail < TAIL and match.estimate_lead(tail).low <= 0:
        return "not distinguishable", claims.REPEATED
    return "better", ""
