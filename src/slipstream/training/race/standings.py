"""Ranks trials by their validation returns, decides which go on and which checkpoint is best, and tabulates them."""

from __future__ import annotations

import math
from statistics import fmean

from slipstream.evaluation.comparison import ROUNDING
from slipstream.evaluation.estimate import Rate, fails_more_often
from slipstream.training.race.ledger import Bracket, Ledger, Returns, TrialRecord
from slipstream.watch.digits import format_figure
from slipstream.watch.intervals import Interval, estimate_margin
from slipstream.watch.terminal import format_duration

ASSUMED_MARGIN = 0.25  # of a score from too few episodes for an interval
BEST_CHECKPOINT_MARGIN = 0.25  # of the 95 % margin, so about half a standard error
MAX_UNDECIDED_EPISODES = 4
MAX_ROWS = 12


def score_trial(trial: TrialRecord, episodes: int) -> None:
    """Set a trial's figures from its first so many validation episodes."""
    returns = trial.returns[:episodes]
    completed = [value for value in returns if value is not None]
    trial.episodes = len(returns)
    trial.failed_episodes = len(returns) - len(completed)
    trial.score = fmean(completed) if completed else None
    margin = estimate_margin(completed)
    trial.margin = margin if math.isfinite(margin) else ASSUMED_MARGIN * abs(trial.score or 0)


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


def compare_burdens(challenger: list[str], best_checkpoint: list[str]) -> int:
    """Return 1 if the challenger has a burden that the best checkpoint lacks, else -1 if it has fewer, and else 0."""
    if set(challenger) - set(best_checkpoint):
        return 1
    return -1 if len(challenger) < len(best_checkpoint) else 0


def beats_best_checkpoint(challenger: Returns, best_checkpoint: Returns, is_preferred: bool, burden: int = 0) -> bool:
    """Test a challenger in pairs; fewer failed episodes count before a higher return.

    The best score is flattered by its selection, so a challenger that `is_preferred` for its longer training wins
    a close test. Any other loses it. `burden` is that of `compare_burdens`: the plainer policy wins unless the other is
    clearly better.
    """
    if not (challenger and best_checkpoint):
        return bool(challenger) or (is_preferred and not best_checkpoint)
    difference = subtract_returns(challenger, best_checkpoint)
    if difference is None or None in challenger or None in best_checkpoint:
        own = _count_failures(challenger)
        other = _count_failures(best_checkpoint)
        if difference is None or fails_more_often(own, other) or fails_more_often(other, own):
            return own.fraction < other.fraction
    if burden > 0:
        return difference.low > 0 or _wins_every_episode(challenger, best_checkpoint)
    if burden < 0:
        return difference.high >= 0 and not _wins_every_episode(best_checkpoint, challenger)
    if is_preferred:
        return difference.mean >= -BEST_CHECKPOINT_MARGIN * difference.margin
    return difference.mean > BEST_CHECKPOINT_MARGIN * difference.margin


def _wins_every_episode(first: Returns, second: Returns) -> bool:
    """Tell a wide lead that an interval misses, as few episodes or diverged ones make that wide."""
    pairs = [(a, b) for a, b in zip(first, second, strict=False) if a is not None and b is not None]
    return all(a - b > ASSUMED_MARGIN * abs(b) for a, b in pairs)


def is_undecided(challenger: Returns, best_checkpoint: Returns) -> bool:
    """Tell whether so few episodes have been played that a small loss of the challenger is no evidence."""
    difference = subtract_returns(challenger, best_checkpoint)
    if difference is None or len(challenger) > MAX_UNDECIDED_EPISODES or None in challenger:
        return False
    usual = abs(fmean(value for value in best_checkpoint if value is not None))
    margin = difference.margin / 2 if len(challenger) > 1 else math.inf
    return -difference.mean <= min(margin, ASSUMED_MARGIN * usual)


def rank_trials(trials: list[TrialRecord]) -> list[TrialRecord]:
    """Sort trials, the best first. Equal scores keep the order of the portfolio."""
    counted = [each for each in trials if each.episodes] if any(each.failed_episodes for each in trials) else []
    rates = {each.number: Rate.from_count(each.failed_episodes, each.episodes) for each in counted}
    lowest = min(rates.values(), key=lambda rate: rate.fraction, default=None)

    def get_key(trial: TrialRecord) -> tuple[bool, float, float, int]:
        rate = rates.get(trial.number)
        failures = rate.fraction if rate and lowest and fails_more_often(rate, lowest) else 0.0
        return trial.score is None, failures, -float(f"{trial.score or 0:.6g}"), trial.number

    return sorted(trials, key=get_key)


def is_outclassed(trial: TrialRecord, by: TrialRecord) -> bool:
    """Tell whether a trial would be clearly worse even after gaining once more what its last time slice has gained."""
    gap = subtract_returns(by.returns, trial.returns)
    if gap is None:
        return trial.score is None and by.score is not None
    if len(trial.history) < 2:
        return False
    gain = trial.history[-1][1] - trial.history[-2][1]
    return gap.low > max(0.0, gain)


def choose_survivors(trials: list[TrialRecord], places: int, is_early: bool = False) -> list[TrialRecord]:
    """Choose the best for a round. Another kind of learner gets the last place, later unless it is clearly worse."""
    ranked = rank_trials([trial for trial in trials if not trial.done])
    chosen = ranked[:places]
    if len(chosen) < 2 or len({trial.learner for trial in chosen}) > 1:
        return chosen
    other = next((trial for trial in ranked if trial.learner != chosen[0].learner), None)
    if other is None or other.score is None:
        return chosen
    if is_early or not is_clearly_better(chosen[-1].returns, other.returns):
        chosen[-1] = other
    return chosen


def choose_last_survivors(survivors: list[TrialRecord], places: int) -> list[TrialRecord]:
    """Choose the best for the last round, and those other survivors that the leader has not outclassed."""
    ranked = rank_trials([trial for trial in survivors if not trial.done])
    return ranked[:places] + [each for each in ranked[places:] if not is_outclassed(each, ranked[0])]


def _count_failures(returns: Returns) -> Rate:
    return Rate.from_count(returns.count(None), len(returns))


def format_standings(ledger: Ledger, bracket: Bracket) -> str:
    """Tabulate the last score of each round in which a trial has had a time slice."""
    trials = sorted(rank_trials(ledger.get_trials(bracket.numbers)), key=lambda each: each.number != ledger.best)
    rows = [["validation return at", *map(format_duration, bracket.round_ends)]]
    for trial in trials[:MAX_ROWS]:
        mark = "*" if trial.number == ledger.best else " "
        rows.append([f"{mark}{trial.number:>2} {trial.name}", *_list_cells(trial, bracket)])
    for name, score in ledger.rules.items():
        rows.append([f"    {name}", *[format_figure(score)] * len(bracket.round_ends)])
    first, *widths = (max(map(len, column)) for column in zip(*rows, strict=True))
    lines = ["  ".join([name.ljust(first), *map(str.rjust, cells, widths)]).rstrip() for name, *cells in rows]
    if len(trials) > MAX_ROWS:
        lines.append(f"    and {len(trials) - MAX_ROWS} more")
    return "\n".join(lines)


def _list_cells(trial: TrialRecord, bracket: Bracket) -> list[str]:
    cells = []
    for begin, end in zip([bracket.begin, *bracket.round_ends], bracket.round_ends, strict=False):
        scores = [score for seconds, score in trial.history if begin < seconds <= end]
        cells.append(format_figure(scores[-1]) if scores else "")
    if trial.failure and "" in cells:
        cells[cells.index("")] = "failed"
    return cells
