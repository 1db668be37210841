"""Warnings about a policy that has learned something other than what its user meant."""

from __future__ import annotations

from collections.abc import Sequence
from statistics import fmean

from slipstream.config.run import Run
from slipstream.digits import format_figure
from slipstream.planning.advice import select_advice
from slipstream.verdict.statistics.intervals import is_far_below

COMPARED_EPISODES = 20  # on each side of a comparison of lengths
MAX_LENGTH_RATIO = 0.5
MIN_COST_RATIO = 1.1  # times the earlier cost of a step


class EndsEarly:
    """Warns once if episodes get shorter while their steps get more costly.

    A policy that reaches its goal sooner can look the same, so this is only for an environment that penalizes the end.
    """

    def __init__(self, budget: int) -> None:
        self.budget, self.over = budget, False
        self.longest = self.reward = 0.0  # the largest mean length so far, and the mean reward of a step then

    def poll(self, steps: int, returns: Sequence[float], lengths: Sequence[int]) -> str | None:
        """The warning, if it is due; `returns` and `lengths` are those of the newest episodes."""
        if self.over or len(lengths) < COMPARED_EPISODES:
            return None
        length = fmean(lengths)
        reward = fmean(returns) / max(length, 1)
        if length > self.longest:
            self.longest, self.reward = length, reward
        if (
            steps < self.budget / 2
            or length > MAX_LENGTH_RATIO * self.longest
            or not reward < MIN_COST_RATIO * self.reward < 0
        ):
            return None
        self.over = True
        return (
            f"episodes have shrunk from {self.longest:,.0f} to {length:,.0f} steps while rewards are negative "
            f"({format_figure(reward)} a step, {format_figure(self.reward)} before): the policy may "
            f"end them on purpose, to avoid "
            "further costs. If ending is a failure, penalize it by more than the remaining steps would cost, or add "
            "a constant to every reward"
        )


def explain_evaluation_gap(
    deterministic: Sequence[float], sampled: Sequence[float], loops: int, run: Run
) -> str | None:
    """The warning if evaluated returns are far below those of training; `loops` episodes were stuck."""
    if not is_far_below(deterministic, sampled):
        return None
    now = fmean(deterministic)
    then = fmean(sampled)
    stuck = f"; it was stuck in a loop in {loops} of {len(deterministic)} episodes" if loops else ""
    text = (
        f"the deterministic policy returns {format_figure(now)}, far below the {format_figure(then)} "
        f"of sampled actions in "
        f"training{stuck}. Sample actions (--sample, or deterministic=False), or train longer"
    )
    memory = "if observations lack what the decision depends on, use --net.core lstm"
    return "; ".join([text, *select_advice(run, [memory])])
