"""Ranks attempts by their validation returns, and decides which go on and which is the champion."""

from __future__ import annotations

import math
from statistics import fmean

from slipstream.evaluation.comparison import ROUNDING
from slipstream.evaluation.estimate import Rate, fails_more_often
from slipstream.training.race.ledger import Attempt, Returns
from slipstream.watch.intervals import Interval, estimate_margin

ASSUMED_MARGIN = 0.25  # of a score from too few episodes for an interval
CHAMPION_MARGIN = 0.25  # of the 95 % margin, so about half a standard error


def score_attempt(attempt: Attempt, episodes: int) -> None:
    """Set an attempt's figures from its first so many validation episodes."""
    returns = attempt.returns[:episodes]
    completed = [value for value in returns if value is not None]
    attempt.episodes = len(returns)
    attempt.failed_episodes = len(returns) - len(completed)
    attempt.score = fmean(completed) if completed else None
    margin = estimate_margin(completed)
    attempt.margin = margin if math.isfinite(margin) else ASSUMED_MARGIN * abs(attempt.score or 0)


def subtract_returns(first: Returns, second: Returns) -> Interval | None:
    """Estimate the mean difference on the episodes that both have completed; too few give a point."""
    pairs = [(a, b) for a, b in zip(first, second, strict=False) if a is not None and b is not None]
    if not pairs:
        return None
    differences = [a - b if abs(a - b) > ROUNDING * abs(b) else 0.0 for a, b in pairs]
    mean = fmean(differences)
    margin = estimate_margin(differences)
    if math.isinf(margin):
        margin = 0.0
    return Interval(mean, mean - margin, mean + margin)


def is_clearly_better(first: Returns, second: Returns) -> bool:
    """Tell whether the 95 % interval of the difference lies above zero."""
    difference = subtract_returns(first, second)
    return difference is not None and difference.low > 0


def compare_burdens(challenger: list[str], champion: list[str]) -> int:
    """Return 1 if the challenger has a burden that the champion lacks, else -1 if it has fewer, and else 0."""
    if set(challenger) - set(champion):
        return 1
    return -1 if len(challenger) < len(champion) else 0


def beats_champion(challenger: Returns, champion: Returns, is_preferred: bool, burden: int = 0) -> bool:
    """Test a challenger in pairs; fewer failed episodes count before a higher return.

    A champion's score is flattered by its selection, so a challenger that `is_preferred` for its longer training wins
    a close test. Any other loses it. `burden` is that of `compare_burdens`: the plainer policy wins unless the other is
    clearly better.
    """
    if not (challenger and champion):
        return bool(challenger) or (is_preferred and not champion)
    difference = subtract_returns(challenger, champion)
    if difference is None or None in challenger or None in champion:
        own = _count_failures(challenger)
        other = _count_failures(champion)
        if difference is None or fails_more_often(own, other) or fails_more_often(other, own):
            return own.fraction < other.fraction
    if burden:
        return difference.low > 0 if burden > 0 else difference.high >= 0
    if is_preferred:
        return difference.mean >= -CHAMPION_MARGIN * difference.margin
    return difference.mean > CHAMPION_MARGIN * difference.margin


def rank_attempts(attempts: list[Attempt]) -> list[Attempt]:
    """Sort attempts, the best first. Equal scores keep the order of the portfolio."""
    counted = [each for each in attempts if each.episodes] if any(each.failed_episodes for each in attempts) else []
    rates = {each.number: Rate.from_count(each.failed_episodes, each.episodes) for each in counted}
    lowest = min(rates.values(), key=lambda rate: rate.fraction, default=None)

    def get_key(attempt: Attempt) -> tuple[bool, float, float, int]:
        rate = rates.get(attempt.number)
        failures = rate.fraction if rate and lowest and fails_more_often(rate, lowest) else 0.0
        return attempt.score is None, failures, -float(f"{attempt.score or 0:.6g}"), attempt.number

    return sorted(attempts, key=get_key)


def is_outclassed(attempt: Attempt, by: Attempt) -> bool:
    """Tell whether an attempt would be clearly worse even after gaining once more what its last turn has gained."""
    gap = subtract_returns(by.returns, attempt.returns)
    if gap is None:
        return attempt.score is None and by.score is not None
    if len(attempt.history) < 2:
        return False
    gain = attempt.history[-1][1] - attempt.history[-2][1]
    return gap.low > max(0.0, gain)


def choose_entrants(members: list[Attempt], places: int, is_early: bool = False) -> list[Attempt]:
    """Choose the best for a round. Another kind of learner gets the last place, later unless it is clearly worse."""
    ranked = rank_attempts([attempt for attempt in members if not attempt.done])
    chosen = ranked[:places]
    if len(chosen) < 2 or len({attempt.learner for attempt in chosen}) > 1:
        return chosen
    other = next((attempt for attempt in ranked if attempt.learner != chosen[0].learner), None)
    if other is None or other.score is None:
        return chosen
    if is_early or not is_clearly_better(chosen[-1].returns, other.returns):
        chosen[-1] = other
    return chosen


def choose_finalists(entrants: list[Attempt], places: int) -> list[Attempt]:
    """Choose the best for the last round, and those other entrants that the leader has not outclassed."""
    ranked = rank_attempts([attempt for attempt in entrants if not attempt.done])
    return ranked[:places] + [each for each in ranked[places:] if not is_outclassed(each, ranked[0])]


def _count_failures(returns: Returns) -> Rate:
    return Rate.from_count(returns.count(None), len(returns))
