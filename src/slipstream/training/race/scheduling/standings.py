"""Ranks trials by their validation returns, and decides which checkpoint is best."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from statistics import fmean

from slipstream.training.race.scheduling.ledger import Ledger, TrialRecord
from slipstream.training.race.scheduling.messages import Returns, Validated
from slipstream.verdict.statistics.intervals import ROUNDING, Interval, estimate_margin, estimate_rate

ASSUMED_MARGIN = 0.25  # of a score from too few episodes for an interval
TOLERANCE = 0.5  # standard errors, within which two checkpoints count as equal
LEADING_FAMILIES = 2
PASSING_VIOLATION = 0.5  # a multiplier oscillates around its limit, so less does not cost a trial its further training
NEAR_LIMIT = 0.3  # a violation that the margin of a limit can explain alone
SAFETY_PRICE = 0.5  # standard deviations of the return, which a safe distance from the limits may cost
FAR_FRACTION = 0.8  # of the controller's mean return, by which a trial is far behind
FAR_DEVIATIONS = 3.0  # and of its standard deviation
CLOSING_GAINS = 2.0  # such a trial is closing if so many times its last gain would reach the controller
LONGER_TRAINING = 1.25  # times the best checkpoint's, from which a challenger is preferred


def record_score(ledger: Ledger, trial: TrialRecord, returns: Returns, now: float) -> None:
    """Score a trial. If the time has allowed fewer episodes than before, the others are scored on as few."""
    gain = subtract_returns(returns, trial.returns)
    trial.gain = None if gain is None else gain.mean
    if gain is None or gain.mean > _measure_tolerance(returns, trial.returns):
        trial.improved_at = trial.core_seconds
    trial.returns = returns
    for each in ledger.trials:
        if each is trial or each.episodes != len(returns) <= len(each.returns):
            score_trial(each, len(returns))
    if trial.score is not None:
        trial.history.append([round(now, 1), trial.score])


def record_metrics(trial: TrialRecord, event: Validated) -> None:
    """Keep a trial's metrics. A smaller violation is a gain, whatever its return."""
    if event.violation < trial.violation:
        trial.improved_at = trial.core_seconds
    trial.violation = event.violation
    trial.metrics = event.metrics


def is_new_best_checkpoint(ledger: Ledger, event: Validated) -> bool:
    """Tell whether a validated checkpoint is to replace the best one."""
    if not ledger.best:
        return True
    trial, holder = ledger.get_trials([event.trial, ledger.best])
    best = ledger.best_checkpoint
    if event.violation != best.violation:
        own = _may_beat_base(ledger, event.returns, event.violation)
        other = _may_beat_base(ledger, best.returns, best.violation)
        return own if own != other else event.violation < best.violation
    if event.is_worse_unchanged != best.is_worse_unchanged:  # such a policy cannot win, whatever its mean
        other_returns = best.returns if event.is_worse_unchanged else event.returns
        if is_clearly_better(other_returns, ledger.base_returns):
            return best.is_worse_unchanged
    if _would_lose_a_win(ledger, event.returns):
        return False
    if event.is_near_limit != best.is_near_limit:
        safe, near = (best.returns, event.returns) if event.is_near_limit else (event.returns, best.returns)
        if _is_safety_cheap(ledger, safe, near):
            return best.is_near_limit
    is_preferred = trial is holder or event.is_solved or trial.core_seconds > LONGER_TRAINING * best.core_seconds
    burden = 0 if event.is_solved else compare_burdens(trial.burdens, holder.burdens)
    return beats_best_checkpoint(event.returns, best.returns, is_preferred, burden)


def _is_safety_cheap(ledger: Ledger, safe: Returns, near: Returns) -> bool:
    """A policy that the test cannot call feasible is not delivered, so a little return is worth a safe distance."""
    pairs = _list_pairs(near, safe)
    if len(pairs) < 2 or safe.count(None) > near.count(None):
        return False
    if _may_beat_base(ledger, near, 0.0) and not _may_beat_base(ledger, safe, 0.0):
        return False
    deviation = math.sqrt(_compute_variance([value for value, _ in pairs]))
    return fmean(first - second for first, second in pairs) <= SAFETY_PRICE * deviation


def _would_lose_a_win(ledger: Ledger, challenger: Returns) -> bool:
    """A plainer or longer trained policy wins a close test, but not with a lower mean than the beaten controller's."""
    lead = subtract_returns(challenger, ledger.base_returns)
    return lead is not None and lead.mean < 0 and is_clearly_better(ledger.best_checkpoint.returns, ledger.base_returns)


def _may_beat_base(ledger: Ledger, returns: Returns, violation: float) -> bool:
    """A feasible controller is delivered anyway, so a policy that only equals it must not displace one near a limit."""
    return ledger.is_base_feasible and violation < NEAR_LIMIT and is_clearly_better(returns, ledger.base_returns)


def score_trial(trial: TrialRecord, episodes: int) -> None:
    """Set a trial's figures from its first so many validation episodes."""
    returns = trial.returns[:episodes]
    completed = [value for value in returns if value is not None]
    trial.episodes = len(returns)
    trial.failed_episodes = len(returns) - len(completed)
    trial.score = fmean(completed) if completed else None
    margin = estimate_margin(completed)
    trial.margin = margin if math.isfinite(margin) else ASSUMED_MARGIN * abs(trial.score or 0)


def _list_pairs(first: Returns, second: Returns) -> list[tuple[float, float]]:
    return [(a, b) for a, b in zip(first, second, strict=False) if a is not None and b is not None]


def subtract_returns(first: Returns, second: Returns) -> Interval | None:
    """Estimate the mean difference on the episodes that both have completed; too few give a point."""
    pairs = _list_pairs(first, second)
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
        own = _estimate_failure_rate(challenger)
        other = _estimate_failure_rate(best_checkpoint)
        if difference is None or own.mean > other.high or other.mean > own.high:
            return own.mean < other.mean
    if burden > 0:
        return difference.low > 0 or _wins_every_episode(challenger, best_checkpoint)
    if burden < 0:
        return difference.high >= 0 and not _wins_every_episode(best_checkpoint, challenger)
    tolerance = _measure_tolerance(challenger, best_checkpoint)
    return difference.mean >= -tolerance if is_preferred else difference.mean > tolerance


def _measure_tolerance(first: Returns, second: Returns) -> float:
    """A part of the 95 % interval would not do: that of two episodes spans 25 standard errors.

    The failures of the worse policy must not excuse its lower mean, so the better one's own variance is a bound.
    """
    pairs = _list_pairs(first, second)
    if len(pairs) < 2:
        return 0.0
    better = max(zip(*pairs, strict=True), key=fmean)
    variance = min(_compute_variance([a - b for a, b in pairs]), 2 * _compute_variance(better))
    return TOLERANCE * math.sqrt(variance / len(pairs)) if math.isfinite(variance) else 0.0


def _compute_variance(values: Sequence[float]) -> float:
    mean = fmean(values)
    return sum((each - mean) * (each - mean) for each in values) / (len(values) - 1)


def _wins_every_episode(first: Returns, second: Returns) -> bool:
    """Tell a wide lead that an interval misses, as few episodes or diverged ones make that wide."""
    return all(a - b > ASSUMED_MARGIN * abs(b) for a, b in _list_pairs(first, second))


def rank_trials(trials: list[TrialRecord]) -> list[TrialRecord]:
    """Sort trials, the best first. Equal scores keep the order of the portfolio."""
    counted = [each for each in trials if each.episodes] if any(each.failed_episodes for each in trials) else []
    rates = {each.number: estimate_rate(each.failed_episodes, each.episodes) for each in counted}
    lowest = min(rates.values(), key=lambda rate: rate.mean, default=None)

    def get_key(trial: TrialRecord) -> tuple[bool, float, float, float, int]:
        rate = rates.get(trial.number)
        failures = rate.mean if rate and lowest and rate.mean > lowest.high else 0.0
        return (
            trial.score is None,
            failures,
            max(trial.violation, PASSING_VIOLATION),
            -float(f"{trial.score or 0:.6g}"),
            trial.number,
        )

    return sorted(trials, key=get_key)


def is_outclassed(trial: TrialRecord, by: TrialRecord, optimism: float) -> bool:
    """Tell whether a trial would be clearly worse even after repeating its last gain so many times."""
    gap = subtract_returns(by.returns, trial.returns)
    if gap is None:
        return trial.score is None and by.score is not None
    if by.violation > trial.violation:
        return False
    least_gap = gap.low
    if _wins_every_episode(by.returns, trial.returns):
        least_gap = max(least_gap, min(a - b for a, b in _list_pairs(by.returns, trial.returns)))
    return trial.gain is not None and least_gap > optimism * max(0.0, trial.gain)


def rank_beside_base(
    ranked: list[TrialRecord], of_base: Returns, get_place: Callable[[TrialRecord], int], optimism: float
) -> list[TrialRecord]:
    """Put the trials that could still beat the controller in the portfolio's order, after the last that has.

    Their scores would favour the corrections that change the least. The form `choice` keeps deviating until its
    entropy floor has fallen, so it often gains only then.
    """
    if not of_base or any(trial.violation or trial.failed_episodes for trial in ranked):
        return ranked
    base = TrialRecord(0, "", {}, 0, returns=of_base, score=0.0)
    count = max((place for place, each in enumerate(ranked, 1) if is_clearly_better(each.returns, of_base)), default=0)
    others = ranked[count:]
    hopeful = [trial for trial in others if _has_form(trial, "choice") or not is_outclassed(trial, base, optimism)]
    return ranked[:count] + sorted(hopeful, key=get_place) + [trial for trial in others if trial not in hopeful]


def drop_far_behind(ranked: list[TrialRecord], of_base: Returns) -> list[TrialRecord]:
    """Drop the trials that are far behind the controller and not closing.

    One validation cannot tell that, as a model may be useless until it is good. So each learner keeps one such trial
    until its second validation, and prefers that of the form `choice`.
    """
    behind = [trial for trial in ranked if _is_far_behind(trial, of_base)]
    kept = {each.learner: each for each in ranked if _has_form(each, "choice")}
    for trial in behind:
        rival = kept.get(trial.learner)
        if trial.gain is None and (rival is None or is_clearly_better(trial.returns, rival.returns)):
            kept[trial.learner] = trial
    base = TrialRecord(0, "", {}, 0, returns=of_base, score=0.0)
    closing = [trial for trial in behind if trial.gain is not None and not is_outclassed(trial, base, CLOSING_GAINS)]
    return [trial for trial in ranked if trial not in behind or trial in closing or trial in kept.values()]


def has_changed_nothing(trial: TrialRecord, of_base: Returns) -> bool:
    """Tell whether a trial has had the controller's own returns in its last two validations, and explores no more."""
    lead = subtract_returns(trial.returns, of_base)
    is_same = lead is not None and lead.low == lead.high == 0 and len(set(of_base)) > 1
    return is_same and trial.gain == 0 and not _has_form(trial, "choice")


def _is_far_behind(trial: TrialRecord, of_base: Returns) -> bool:
    """Under constraints a feasible policy may have to return far less than the controller."""
    gap = subtract_returns(of_base, trial.returns)
    own = [value for value in of_base if value is not None]
    if gap is None or trial.metrics or len(own) < 2:
        return False
    far = max(FAR_FRACTION * abs(fmean(own)), FAR_DEVIATIONS * math.sqrt(_compute_variance(own)))
    return gap.low > 0 and gap.mean > far


def choose_contenders(ranked: list[TrialRecord], places: int, optimism: float) -> list[TrialRecord]:
    """Choose the best for a round. The last place may go to a trial that starts more slowly, but could catch up.

    That is the leader's learner from scratch if all correct a controller, or another learner if all learn alike.
    """
    chosen = ranked[:places]
    if len(chosen) < 2:
        return chosen
    others = []
    if not any(map(_is_from_scratch, chosen)):
        others += [each for each in ranked[places:] if _is_from_scratch(each) and each.learner == chosen[0].learner]
    if len({(each.learner, _is_from_scratch(each)) for each in chosen}) == 1:
        others += [each for each in ranked[places:] if each.learner != chosen[0].learner][:1]
    other = next((each for each in others if not is_outclassed(each, chosen[-1], optimism)), None)
    return chosen if other is None else [*chosen[:-1], other]


def _is_from_scratch(trial: TrialRecord) -> bool:
    return _has_form(trial, "none")


def _has_form(trial: TrialRecord, form: str) -> bool:
    return trial.options.get("residual.form") == form


def is_near_lead(family: str, leaders: Mapping[str, TrialRecord]) -> bool:
    """Tell whether few other families have clearly beaten one. `leaders` has the best validated trial of each."""
    if family not in leaders:
        return True
    ranked = rank_trials(list(leaders.values()))
    own = leaders[family]
    ahead = ranked[: ranked.index(own)]
    is_beaten_by = [each.violation < own.violation or is_clearly_better(each.returns, own.returns) for each in ahead]
    return sum(is_beaten_by) < LEADING_FAMILIES


def _estimate_failure_rate(returns: Returns) -> Interval:
    return estimate_rate(returns.count(None), len(returns))
