"""The difference between two players' mean returns. `claims.py` decides what it shows."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Literal

import numpy as np

from slipstream.digits import format_figure
from slipstream.verdict.episode import Array, PlayedEpisode, average_repeats, has_rounds, list_completed
from slipstream.verdict.staging import Order
from slipstream.verdict.statistics.catastrophes import find_own_catastrophe
from slipstream.verdict.statistics.estimate import Estimate, describe_interval, keep_finite
from slipstream.verdict.statistics.intervals import (
    ROUNDING,
    TAIL,
    Interval,
    bound_skewed_mean,
    estimate_mean,
    subtract_means,
)
from slipstream.verdict.statistics.rounds import dilute_extreme

Outcome = Literal["better", "worse", "not distinguishable"]
Pair = tuple[PlayedEpisode, PlayedEpisode]
MIN_REGRESSION_PAIRS = 8
MIN_SEPARATED_EPISODES = 4  # of each player; chance separates so many once in 70 times
MIN_SIGN_PAIRS = 6  # chance loses so many in a row once in 64 times
ONE_EPISODE = "all episodes were the same one"


@dataclass(frozen=True)
class Comparison:
    """A policy against another player.

    Attributes:
        name, mean: the other player's name and mean return. If it has played only some of the policy's episodes, the
            mean is adjusted to all of them.
        episodes: the pairs of episodes, or else the other player's episodes.
        difference: the policy's mean return minus the other's. An episode that has raised has the worst return here.
        low, high: the 95 % interval of the difference; None for too few episodes.
        outcome: `better`, `worse` or `not distinguishable`, said of the policy.
        paired: both players have met the same episodes.
        failures: the other player's episodes in which the environment has raised.
        withheld: why the outcome is not decided although the interval excludes zero.
        is_separated: every episode of the loser has returned less than all of the winner's.
        wins_only_episode: the environment has a single episode, in which the policy has the higher return. That is a
            win only with `fixed_task`.
        scenarios: their number, if the episodes repeat them; else 0.
        horizon: the steps of each episode for which the outcome holds; 0 if all have ended by themselves.
        is_earlier: it is the loss of an earlier test, which the latest has not repeated.
    """

    name: str
    mean: float
    episodes: int
    difference: float
    low: float | None
    high: float | None
    outcome: Outcome
    paired: bool = True
    failures: int = 0
    withheld: str = ""
    is_separated: bool = False
    wins_only_episode: bool = False
    scenarios: int = 0
    horizon: int = 0
    is_earlier: bool = False

    @classmethod
    def from_margin(cls, name: str, mean: float, episodes: int, difference: float, margin: float) -> Comparison:
        """As `from_interval`, by half the width of the interval."""
        return cls.from_interval(name, mean, episodes, Interval(difference, difference - margin, difference + margin))

    @classmethod
    def from_interval(cls, name: str, mean: float, episodes: int, difference: Interval) -> Comparison:
        """Make the comparison of your own figures, with the outcome that their interval alone gives."""
        outcome: Outcome = "not distinguishable"
        if abs(difference.mean) > ROUNDING * abs(mean):
            if difference.low > 0:
                outcome = "better"
            elif difference.high < 0:
                outcome = "worse"
        low = keep_finite(difference.low)
        high = keep_finite(difference.high)
        return cls(name, mean, episodes, difference.mean, low, high, outcome)

    @property
    def is_won(self) -> bool:
        """Whether the policy has beaten the other player."""
        return self.outcome == "better"

    @property
    def relation(self) -> str:
        """The outcome with its preposition."""
        return f"{self.outcome} {'from' if self.outcome == 'not distinguishable' else 'than'}"

    def withhold(self, reason: str) -> Comparison:
        """Take the outcome back."""
        return replace(self, outcome="not distinguishable", withheld=reason)

    def __str__(self) -> str:
        if self.withheld == ONE_EPISODE:
            figures = f"(return {format_figure(self.mean)}) by {format_figure(self.difference)}"
            return f"above {self.name} {figures} in one episode, as {ONE_EPISODE}"
        kind = "paired episodes" if self.paired else "episodes that are not paired"
        if self.episodes == 1:
            kind = "episode"
        if self.scenarios:
            kind += f" of {self.scenarios} scenarios"
        if self.horizon:
            kind += f", in their first {self.horizon:,} steps"
        text = f"{self.relation} {self.name} (mean return {format_figure(self.mean)}) with {self.episodes} {kind}: "
        text += f"difference {format_figure(self.difference)}"
        if interval := describe_interval(self.low, self.high):
            text += f", {interval}"
        if self.is_separated:
            text += f"; every episode is {self.outcome} than all of that player's"
        if self.failures:
            text += f"; {self.failures} of its episodes failed"
        if self.withheld:
            text += f"; that decides nothing, as {self.withheld}"
        return text


@dataclass(frozen=True)
class Difference:
    """The figures of a comparison, without its outcome.

    Attributes:
        other_mean, episodes, paired: see `Comparison`.
        samples: the scenarios of the player that has fewer.
        separation: 1 if each of the policy's episodes is above all of the other's, -1 if below, and else 0.
        sweep: 1 if the policy wins every pair, -1 if it loses every pair, and else 0.
        bears_catastrophe: its smallest lead makes up for a catastrophe that these episodes may have missed.
        leads_without_hard: the interval lies above zero if hard scenarios count with an ordinary lead.
        bears_skew: the mean lead is above zero also with `bound_skewed_mean`.
    """

    interval: Interval
    other_mean: float
    episodes: int
    paired: bool
    samples: int
    separation: int
    sweep: int
    bears_catastrophe: bool
    leads_without_hard: bool = False
    bears_skew: bool = True

    def to_comparison(self, name: str, failures: int) -> Comparison:
        """Return the comparison that makes no claim."""
        low = keep_finite(self.interval.low)
        high = keep_finite(self.interval.high)
        figures = self.other_mean, self.episodes, self.interval.mean, low, high
        scenarios = self.samples if self.paired and self.samples < self.episodes else 0
        return Comparison(name, *figures, "not distinguishable", self.paired, failures, scenarios=scenarios)


def find_pairs(ours: Sequence[PlayedEpisode], theirs: Sequence[PlayedEpisode], order: Order = "seeded") -> list[Pair]:
    """Pair the episodes of the same scenarios. Noise that the seed does not reach only makes their differences vary."""
    own = {episode.key: episode for episode in ours}
    pairs = [(own[episode.key], episode) for episode in theirs if episode.key in own]
    return pairs if all(_are_of_one_scenario(*pair, order) for pair in pairs) else []


def _are_of_one_scenario(first: PlayedEpisode, second: PlayedEpisode, order: Order) -> bool:
    if first.unit is not None:
        return first.unit == second.unit
    if order == "unseeded":
        return first.seed is not None and first.seed == second.seed
    return order == "in order" or (first.start, first.seed) == (second.start, second.seed)


def measure_difference(
    ours: Estimate,
    theirs: Estimate,
    order: Order,
    training_pairs: Sequence[Pair] = (),
    tail: float = TAIL,
    excuses_other: bool = False,
) -> Difference:
    """Subtract the other player's mean return from the policy's, in pairs where they have met the same scenarios.

    An episode that has failed has the worst return. With `excuses_other`, one of the other player gives no lead.
    """
    pairs = find_pairs(ours.episodes, theirs.episodes, order)
    worst = min(*ours.returns, *theirs.returns, math.inf if ours.catastrophe is None else ours.catastrophe)
    of_failure = max(*ours.returns, *theirs.returns) if excuses_other else worst
    least_lead = min(ours.samples) - max(theirs.samples)
    unpaired = Difference(
        interval=subtract_means(
            _estimate_with_failures(ours, worst, tail), _estimate_with_failures(theirs, of_failure, tail)
        ),
        other_mean=theirs.interval.mean,
        episodes=len(theirs.episodes),
        paired=False,
        samples=min(len(ours.samples), len(theirs.samples)),
        separation=_find_separation(ours, theirs),
        sweep=0,
        bears_catastrophe=not pairs
        and _bears_loss(least_lead, len(ours.samples), _find_loss(ours.dilute(ours.catastrophe), theirs), tail),
    )
    if not pairs:
        return unpaired
    returns = _tabulate_returns(pairs, worst)
    of_training = _tabulate_returns(training_pairs, worst)
    differences = returns[:, 0] - returns[:, 1]
    if excuses_other:
        differences[[bool(second.error) for _, second in pairs]] = min(0.0, differences.min())
    episodes = [first for first, _ in pairs]
    leads = average_repeats(episodes, differences.tolist())
    loss = _find_paired_loss(ours, theirs, returns, of_training)
    gain = _find_paired_loss(theirs, ours, returns[:, ::-1], of_training[:, ::-1])
    loss = dilute_extreme(loss, episodes, differences.tolist())
    gain = dilute_extreme(gain and -gain, episodes, differences.tolist())
    is_hard = np.isin(returns[:, 0], ours.catastrophes[0].returns) & np.isin(
        returns[:, 1], theirs.catastrophes[0].returns
    )
    return replace(
        unpaired,
        interval=_widen_interval(leads, loss, gain, unpaired.interval, tail),
        other_mean=unpaired.other_mean + _adjust_to_all_episodes(pairs, ours),
        episodes=len(pairs),
        paired=True,
        samples=len(leads),
        sweep=_find_sweep(leads),
        bears_skew=bound_skewed_mean(leads, tail) > 0,
        bears_catastrophe=_bears_loss(min(leads), len(ours.samples), loss, tail),
        leads_without_hard=_leads_without_hard_scenarios(episodes, differences, is_hard, loss, tail),
    )


def _find_separation(ours: Estimate, theirs: Estimate) -> int:
    if min(len(ours.samples), len(theirs.samples)) < MIN_SEPARATED_EPISODES:
        return 0
    own, other = (each.returns if has_rounds(each.episodes) else each.samples for each in (ours, theirs))
    return (min(own) > max(other)) - (max(own) < min(other))


def _find_sweep(leads: list[float]) -> int:
    if len(leads) < MIN_SIGN_PAIRS:
        return 0
    return (min(leads) > 0) - (max(leads) < 0)


def _bears_loss(least_lead: float, samples: int, loss: float | None, tail: float) -> bool:
    return loss is None or (least_lead > 0 and estimate_mean([least_lead] * samples, loss, None, tail).low > 0)


def _get_return(episode: PlayedEpisode, of_failure: float) -> float:
    return of_failure if episode.error else episode.total


def _tabulate_returns(pairs: Sequence[Pair], of_failure: float) -> Array:
    return np.array([[_get_return(episode, of_failure) for episode in pair] for pair in pairs], float).reshape(-1, 2)


def _estimate_with_failures(player: Estimate, of_failure: float, tail: float) -> Interval:
    if not player.failures.count:
        return player.interval if tail == TAIL else player.estimate_interval(tail)
    returns = [_get_return(episode, of_failure) for episode in player.episodes]
    lowest = dilute_extreme(of_failure, player.episodes, returns)
    return estimate_mean(average_repeats(player.episodes, returns), lowest, None, tail)


def _find_loss(catastrophe: float | None, other: Estimate) -> float | None:
    """Return the lead of a player that has its catastrophe in a usual episode of the other."""
    return None if catastrophe is None else catastrophe - float(np.median(other.returns))


def _find_paired_loss(player: Estimate, other: Estimate, returns: Array, of_training: Array) -> float | None:
    if player.catastrophe is None:
        return None
    loss = _find_loss(find_own_catastrophe(player.catastrophes, returns, of_training), other)
    # A deficit that is small beside the depth of a hard scenario may be large beside the test's leads.
    deficit = float(np.min(of_training[:, 0] - of_training[:, 1], initial=0.0))
    return min(deficit, loss or 0.0) if deficit else loss


def _widen_interval(
    leads: list[float], lowest: float | None, highest: float | None, unpaired: Interval, tail: float
) -> Interval:
    """The unpaired interval has all episodes of both players, so it limits the widening where the pairs are few."""
    plain = estimate_mean(leads, tail=tail)
    wide = estimate_mean(leads, lowest, highest, tail)
    low = min(plain.low, max(wide.low, unpaired.low))
    high = max(plain.high, min(wide.high, unpaired.high))
    return Interval(plain.mean, low, high)


def _leads_without_hard_scenarios(
    episodes: Sequence[PlayedEpisode], differences: Array, is_hard: Array, loss: float | None, tail: float
) -> bool:
    """A hard scenario has high stakes. A large lead there widens Student's interval, but must not cost the win."""
    if is_hard.all() or not is_hard.any():
        return False
    ordinary = np.where(is_hard, np.minimum(differences, np.median(differences[~is_hard])), differences)
    leads = average_repeats(episodes, ordinary.tolist())
    return min(estimate_mean(leads, loss, None, tail).low, bound_skewed_mean(leads, tail)) > 0


def _adjust_to_all_episodes(pairs: list[Pair], ours: Estimate) -> float:
    """Estimate what the other player's mean gains on all of the policy's episodes, by regression on its returns."""
    completed = [(first.total, second.total) for first, second in pairs if not (first.error or second.error)]
    if not MIN_REGRESSION_PAIRS <= len(completed) < len(ours.returns) or len(pairs) == len(ours.episodes):
        return 0.0
    own, other = np.array(completed).T
    if not own.var():
        return 0.0
    slope = np.clip(np.mean((own - own.mean()) * (other - other.mean())) / own.var(), 0, 1)
    return float(slope * (ours.interval.mean - own.mean()))


def compare_infos(ours: Estimate, theirs: Estimate, paired: bool) -> dict[str, dict[str, float | None]]:
    """Compare each number of `info` by its mean in a step: both players' means, and their difference.

    A number that some steps lack, such as a violation, is compared by its sum in an episode, and has `is_sum`.
    """
    compared = {}
    both = list_completed(ours.episodes + theirs.episodes)
    for name in dict.fromkeys(name for episode in both for name in episode.ranges):
        is_sum = any(name not in episode.ranges or episode.ranges[name][3] < episode.length for episode in both)
        own = _reduce_info(ours.episodes, name, is_sum)
        other = _reduce_info(theirs.episodes, name, is_sum)
        if not (own and other):
            continue
        own_mean = estimate_mean(average_repeats(list_completed(ours.episodes), own.values()))
        other_mean = estimate_mean(average_repeats(list_completed(theirs.episodes), other.values()))
        difference = subtract_means(own_mean, other_mean)
        if paired and own.keys() == other.keys():
            gaps = [own[key] - other[key] for key in own]
            difference = estimate_mean(average_repeats(list_completed(ours.episodes), gaps))
        compared[name] = {
            "mean": own_mean.mean,
            "other_mean": other_mean.mean,
            "difference": difference.mean,
            "low": keep_finite(difference.low),
            "high": keep_finite(difference.high),
        }
        if is_sum:
            compared[name]["is_sum"] = True
    return compared


def _reduce_info(episodes: Sequence[PlayedEpisode], name: str, is_sum: bool) -> dict[tuple[int, int], float]:
    ranges = {episode.key: episode.ranges.get(name, (0.0, 0.0, 0.0, 0)) for episode in list_completed(episodes)}
    return {key: total if is_sum else total / count for key, (_, _, total, count) in ranges.items()}


def describe_reduction(compared: dict[str, float | None]) -> str:
    """Say what a row of `compare_infos` holds."""
    return "sum of an episode" if compared.get("is_sum") else "mean of a step"
