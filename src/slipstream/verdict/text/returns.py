"""Words the return of a verdict, and the episodes that it is of."""

from __future__ import annotations

import math

from slipstream.digits import format_figure
from slipstream.verdict.fields import VerdictFields
from slipstream.verdict.rows import join_sentences
from slipstream.verdict.statistics.estimate import describe_interval
from slipstream.verdict.tuning import (
    TUNED_NAME,
)

FEW_DISTINCT = 0.5  # of the episodes, below which the repeats are worth a sentence
NOTABLE_ASYMMETRY = 1.2  # the ratio of an interval's two sides from which both ends are shown


def name_learned_policy(verdict: VerdictFields) -> str:
    """Name what has challenged the controller."""
    return TUNED_NAME if verdict.is_of_tuned_controller else "the learned policy"


def count_episodes(count: int, kind: str = "") -> str:
    """Give a number of episodes of some kind."""
    return join_sentences(str(count), kind, "episode" if count == 1 else "episodes")


def has_few_distinct(verdict: VerdictFields) -> bool:
    """Tell whether most episodes repeat others."""
    return 0 < verdict.distinct < FEW_DISTINCT * verdict.episodes


def describe_mean(verdict: VerdictFields, mean: float) -> str:
    """Give a mean with its interval."""
    text = format_figure(mean)
    if verdict.low is not None and verdict.high is not None:
        sides = sorted([mean - verdict.low, verdict.high - mean])
        if sides[1] > NOTABLE_ASYMMETRY * sides[0] and not math.isclose(verdict.low, verdict.high):
            return f"{text} ({describe_interval(verdict.low, verdict.high)})"
    if verdict.margin is None:
        return text
    return f"{text} +/- {format_figure(verdict.margin)}"


def describe_return(verdict: VerdictFields, mean: float) -> str:
    """Give the delivered policy's return in a sentence."""
    value = describe_mean(verdict, mean)
    if not verdict.fresh and verdict.delivers_clone:
        where = f"{count_episodes(verdict.episodes)} of cloning, with exploration"
        after_rl = format_figure(verdict.sampled_mean or 0.0)
        return f"The clone is delivered: it returns {value} in {where}, and after RL {after_rl}."
    if not verdict.fresh:
        return (
            f"The last {count_episodes(verdict.episodes, 'training')} returned {value}, with exploration. The final "
            f"policy was not evaluated, as {verdict.reason}."
        )
    where = describe_fresh_episodes(verdict)
    if verdict.proven_steps:
        newer = "The newer policy has not had a whole test."
        if verdict.deterministic_mean is not None:
            newer = f"The newer policy returns {format_figure(verdict.deterministic_mean)}, and has not beaten it."
        return f"The policy of step {verdict.proven_steps:,} stays delivered: it returns {value} in {where}. {newer}"
    if verdict.delivers_clone and verdict.deterministic_mean is None:
        return f"The clone is delivered: it returns {value} in {where}, and after RL every episode fails."
    other_mean = format_figure(verdict.deterministic_mean or 0.0)
    if verdict.delivers_clone:
        return f"The clone is delivered: it returns {value} in {where}, and after RL {other_mean}."
    if verdict.peak_steps:
        subject = f"The policy of step {verdict.peak_steps:,} is delivered"
        return f"{subject}: it returns {value} in {where}, and the final one {other_mean}."
    if verdict.is_of_tuned_controller:
        return f"The tuned controller returns {value} in {where}."
    if verdict.deterministic:
        return f"The policy returns {value} in {where} with deterministic actions."
    if verdict.split == "test" or verdict.feasible is not None:
        reason = "as those were better" if verdict.feasible is None else "as those were better within the limits"
        return f"The policy returns {value} in {where} with sampled actions, {reason} when it was chosen."
    return f"The policy returns {value} in {where} and samples its actions, as deterministic ones return {other_mean}."


def summarize_return(verdict: VerdictFields) -> str:
    """Give the delivered return for the ending of a run."""
    mean = verdict.base_mean if verdict.delivers_base else verdict.mean
    if mean is None:
        return f"not measured, as {verdict.reason}" if verdict.reason else "not measured"
    is_earlier_policy = verdict.delivers_clone or verdict.peak_steps or verdict.proven_steps
    if not verdict.delivers_base and (is_earlier_policy or not verdict.fresh):
        return describe_return(verdict, mean)
    actions = "" if verdict.deterministic or verdict.delivers_base else ", with sampled actions"
    return f"{describe_mean(verdict, mean)} in {describe_fresh_episodes(verdict)}{actions}"


def describe_fresh_episodes(verdict: VerdictFields) -> str:
    """Say which episodes were played."""
    kind = "fresh"
    if verdict.failures is not None and verdict.failures.count:
        kind = "completed"
    elif verdict.is_one_episode or has_few_distinct(verdict):
        kind = ""
    elif verdict.played > verdict.episodes:
        kind = "distinct"
    notes = [f"{name}={value}" for name, value in verdict.env_kwargs.items()]
    if verdict.first_position:
        notes.append(f"after the {verdict.first_position} of validation")
    if verdict.robust:
        notes.append("perturbed")
    if verdict.cut_at:
        notes.append(f"cut at {verdict.cut_at:,} steps")
    text = count_episodes(verdict.episodes, kind)
    if verdict.listed:
        text = f"the {verdict.listed} {verdict.split} scenarios"
        if verdict.episodes < verdict.listed and not verdict.is_one_episode:
            text = f"{verdict.episodes} of {text}"
    elif verdict.split:
        text += f" of the {verdict.split} scenario"
    return f"{text} ({', '.join(notes)})" if notes else text
