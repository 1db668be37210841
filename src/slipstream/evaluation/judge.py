"""Judges a finished run: measures its policy beside other players, and decides whether it samples its actions."""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import replace

import numpy as np

from slipstream.config.files import write_file
from slipstream.config.run import EXTERNAL
from slipstream.errors import RunFailed, SlipstreamError, abbreviate_value, quote_shell_word
from slipstream.evaluation import players, traces
from slipstream.evaluation.advice import advise
from slipstream.evaluation.against_base import beats_base, summarize_corrections, wins_only_episode
from slipstream.evaluation.comparison import ONE_EPISODE, Comparison, compare_players
from slipstream.evaluation.episodes import PlayedEpisode, list_completed, require_completed
from slipstream.evaluation.estimate import (
    Estimate,
    estimate_player,
    estimate_returns,
    fails_more_often,
    keep_finite,
)
from slipstream.evaluation.finished_run import FinishedRun
from slipstream.evaluation.fresh_episodes import (
    CLONE,
    DETERMINISTIC,
    PEAK,
    SAMPLED,
    VerdictLimits,
    list_quotas,
    plan_rounds,
    play_first_rounds,
    play_further_rounds,
)
from slipstream.evaluation.repeats import count_distinct, drop_repeats, is_one_episode
from slipstream.evaluation.scheduler import PlayedEpisodes
from slipstream.evaluation.verdict import Verdict
from slipstream.store import checkpoint
from slipstream.watch.wrong_behaviour import is_far_below

FEW_EPISODES = 8
MIN_SAMPLING_GAIN = 0.05  # of the larger return, for a policy to give up its deterministic actions
MIN_SAMPLING_EFFECT = 0.1  # or of the standard deviation of its returns
COMPARED_TRAINING_EPISODES = 20  # earlier ones are of an older policy
NO_TIME = "that would have taken too much of the run's time"


def pass_verdict(finished: FinishedRun, limits: VerdictLimits) -> Verdict:
    """Make the verdict, and leave it in the run's directory."""
    env = finished.env
    if env is not None and (env.two_players or env.turns):
        advice = f"`slipstream arena {quote_shell_word(finished.directory)} random` rates it."
        verdict = Verdict(reason="the returns of self-play say nothing of its strength", advice=advice)
    elif not finished.state["version"] and not finished.run.has_start:
        reason = f"nothing was learned: the run ended after {finished.state['steps']:,} steps, before its first update"
        verdict = Verdict(reason=reason, advice="Give it more time or more steps.")
    else:
        trend, quarters = finished.trend
        can_have_rule = env is not None and env.team is None and finished.run.env != EXTERNAL
        verdict = replace(
            _measure_policy(finished, limits),
            trend=trend,
            trend_returns=quarters,
            lacks_rule=can_have_rule and not finished.rules,
            is_unchanged=finished.has_initial_weights,
            base=finished.base_name,
            form=finished.run.residual.form if finished.run.base else "",
            rules=tuple(finished.rules),
        )
        verdict = replace(verdict, advice=advise(finished, verdict))
    write_verdict(finished, verdict)
    return verdict


def write_verdict(finished: FinishedRun, verdict: Verdict) -> None:
    """Leave a verdict in the run's directory, where it decides which policy is loaded."""
    with suppress(OSError):
        kept = verdict.to_dict() | {"version": finished.state["version"]}
        write_file(finished.directory / checkpoint.VERDICT_FILE, json.dumps(kept, indent=1).encode())


def _measure_policy(finished: FinishedRun, limits: VerdictLimits) -> Verdict:
    reason = finished.find_refusal() or limits.refusal
    if not reason and finished.env is not None:
        try:
            if verdict := _judge_fresh_episodes(finished, limits):
                return verdict
        except SlipstreamError as error:
            verdict = _judge_training_episodes(finished, _describe_failure(error))
            return replace(verdict, first_error=str(error)) if isinstance(error, RunFailed) else verdict
    return _judge_training_episodes(finished, reason or NO_TIME)


def _describe_failure(error: SlipstreamError) -> str:
    lines = str(error).strip().splitlines()
    return f"its evaluation failed ({lines[0] if len(lines) == 1 else f'{lines[0]} {lines[-1]}'})"


def _judge_fresh_episodes(finished: FinishedRun, limits: VerdictLimits) -> Verdict | None:
    """Return None if the time has not allowed a round of the policy."""
    quotas = list_quotas(finished, limits)
    if (scheduler := plan_rounds(finished, limits, quotas)) is None:
        return None
    played = play_first_rounds(scheduler, quotas)
    if DETERMINISTIC not in played.episodes:
        return None
    estimates = estimate_players(finished, played)
    if DETERMINISTIC not in estimates and CLONE not in estimates:
        require_completed(played.episodes[DETERMINISTIC], "the policy")
    delivered = choose_policy(finished, played, estimates)
    rules = [name for name in finished.rules if name in estimates]
    is_worth_more = limits.reserved or rules or estimates[delivered].catastrophe is not None
    if is_worth_more and not _is_one_episode(played):
        play_further_rounds(scheduler, {name: quotas[name] for name in (delivered, *rules)}, played)
        estimates = estimate_players(finished, played)
    verdict = summarize_fresh_episodes(finished, played, estimates, delivered)
    others = [name for name in quotas if name not in (DETERMINISTIC, SAMPLED, CLONE, PEAK, *finished.kept_policies)]
    if players.RANDOM_PLAY not in others and finished.random_returns:
        others.append(players.RANDOM_PLAY)
    verdict = _add_comparisons(verdict, finished, played, estimates, estimates[delivered], others)
    reported = [delivered, *(other.name for other in verdict.comparisons)]
    if any(episode.cut for name in reported for episode in played.episodes.get(name, ())):
        verdict = replace(verdict, cut_at=scheduler.max_steps)
    clipped = [name for name in rules if any(episode.was_clipped for episode in played.episodes[name])]
    verdict = replace(_test_against_base(verdict, finished, played, estimates, delivered), clipped=tuple(clipped))
    plotted = {"policy": delivered} | {name: name for name in rules}
    assert finished.env is not None
    curves = {label: traces.extract_curves(played.episodes[name], finished.env) for label, name in plotted.items()}
    traces.keep_curves(finished.directory, curves)
    return verdict


def _test_against_base(
    verdict: Verdict, finished: FinishedRun, played: PlayedEpisodes, estimates: dict[str, Estimate], learned: str
) -> Verdict:
    """Deliver the controller of `base` unless the learned policy has beaten it."""
    name = finished.base_name
    if not name:
        return verdict
    verdict = replace(verdict, corrections=summarize_corrections(played.episodes[learned]))
    if name not in estimates:
        return verdict
    is_better = beats_base(estimates[learned], estimates[name], played.order != "unseeded")
    if is_better or wins_only_episode(played.episodes[learned], played.episodes[name]):
        return replace(verdict, beats_base=True)
    of_base = _summarize_estimate(estimates[name])
    figures = {key: vars(of_base)[key] for key in ("mean", "margin", "low", "high", "catastrophe")}
    if verdict.is_one_episode:
        figures = {"mean": of_base.mean}
    learned_mean = verdict.mean
    for other in verdict.comparisons:
        if other.name == name and other.paired and of_base.mean is not None:  # they may have played unequally many
            learned_mean = of_base.mean + other.difference
    return replace(verdict, **figures, base_mean=of_base.mean, learned_mean=learned_mean)


def estimate_players(finished: FinishedRun, played: PlayedEpisodes) -> dict[str, Estimate]:
    """Estimate each player that has a return. The catastrophes of training speak only against the run's policies."""
    own = (DETERMINISTIC, SAMPLED, CLONE, PEAK, *finished.kept_policies)
    earlier = dict.fromkeys(own, finished.earlier_returns)
    earlier[finished.init_name] = [finished.cloning_returns.get("controller", [])]
    return {
        name: estimate_player(episodes, earlier.get(name, ()))
        for name, episodes in _drop_later_cycles(played).items()
        if list_completed(episodes) and name not in played.errors
    }


def _drop_later_cycles(played: PlayedEpisodes) -> dict[str, list[PlayedEpisode]]:
    """Keep one cycle through the environment's data, also of players whose sampled actions hide that it repeats."""
    deterministic = played.episodes[DETERMINISTIC]
    cycle = len(drop_repeats(deterministic))
    if played.order != "in order" or cycle == len(deterministic):
        return played.episodes
    return {name: episodes[:cycle] for name, episodes in played.episodes.items()}


def _is_one_episode(played: PlayedEpisodes) -> bool:
    others = [episodes for name, episodes in played.episodes.items() if name not in (SAMPLED, players.RANDOM_PLAY)]
    return is_one_episode(played.episodes[DETERMINISTIC], *others)


def choose_policy(finished: FinishedRun, played: PlayedEpisodes, estimates: dict[str, Estimate]) -> str:
    """Choose among deterministic actions, sampled actions, the peak of training and the clone."""
    if DETERMINISTIC not in estimates:
        return CLONE
    chosen = DETERMINISTIC
    if SAMPLED in estimates and not _is_cut_short(estimates[DETERMINISTIC], estimates[SAMPLED]):
        comparison = _compare_means(estimates[DETERMINISTIC], estimates[SAMPLED], played)
        scale = max(abs(comparison.mean), abs(comparison.mean + comparison.difference))
        least_gain = MIN_SAMPLING_GAIN * scale
        if deviation := float(np.std(estimates[DETERMINISTIC].returns)):  # returns may have a large fixed part
            least_gain = min(least_gain, MIN_SAMPLING_EFFECT * deviation)
        if comparison.outcome == "worse" and -comparison.difference > least_gain:
            chosen = SAMPLED
    if PEAK in estimates and _compare_means(estimates[chosen], estimates[PEAK], played).outcome == "worse":
        chosen = PEAK
    if CLONE in estimates and _is_clone_better(finished, played, estimates[chosen], estimates[CLONE]):
        return CLONE
    return chosen


def _is_cut_short(deterministic: Estimate, sampled: Estimate) -> bool:
    """Tell whether the step limit has ended every episode of both, which then say nothing about whole ones."""
    return all(episode.cut for side in (deterministic, sampled) for episode in side.episodes)


def _compare_means(first: Estimate, second: Estimate, played: PlayedEpisodes) -> Comparison:
    """Compare two policies of the run, which share the catastrophes of its training."""
    first, second = (estimate_player(side.episodes) for side in (first, second))
    return compare_players(first, second, "", played.order != "unseeded")


def _is_clone_better(finished: FinishedRun, played: PlayedEpisodes, trained: Estimate, clone: Estimate) -> bool:
    """Tell whether the clone is better. If few fresh episodes decide, those of training and cloning must agree."""
    if fails_more_often(trained.failures, clone.failures):
        return True
    fresh = _compare_means(trained, clone, played)
    if fresh.difference >= 0 or fails_more_often(clone.failures, trained.failures):
        return False
    of_training = finished.state["returns"][-FEW_EPISODES:]
    of_clone = finished.cloning_returns.get("clone")
    if fresh.episodes < FEW_EPISODES and fresh.outcome != "worse" and of_training and of_clone:
        return bool(np.mean(of_training) < np.mean(of_clone))
    return True


def _summarize_estimate(own: Estimate) -> Verdict:
    return Verdict(
        mean=own.interval.mean,
        margin=keep_finite(own.interval.margin),
        episodes=len(own.returns),
        low=keep_finite(own.interval.low),
        high=keep_finite(own.interval.high),
        catastrophe=own.catastrophe,
    )


def summarize_fresh_episodes(
    finished: FinishedRun, played: PlayedEpisodes, estimates: dict[str, Estimate], delivered: str
) -> Verdict:
    """Make the verdict of the delivered player alone."""
    own = estimates[delivered]
    means = {name: estimate.interval.mean for name, estimate in estimates.items()}
    verdict = replace(
        _summarize_estimate(own),
        fresh=True,
        delivers_clone=delivered == CLONE,
        deterministic=delivered != SAMPLED,
        deterministic_mean=means.get(DETERMINISTIC),
        sampled_mean=means.get(SAMPLED),
        played=len(played.episodes[delivered]),
        distinct=count_distinct(own.episodes),
        order=played.order,
        failures=own.failures,
        first_error=own.first_error,
        successes=own.successes,
        worst_return=own.worst.total,
        worst_seed=own.worst.seed if played.order == "seeded" and own.worst.is_repeatable else None,
        env_kwargs={name: abbreviate_value(value) for name, value in finished.run.evaluate_env_kwargs.items()},
        training_mean=_find_distant_training_mean(finished, estimates.get(SAMPLED)),
        better_checkpoint=_find_better_checkpoint(finished, played, estimates, own),
    )
    if delivered == PEAK and finished.peak is not None:
        verdict = replace(verdict, peak_steps=finished.peak.state["steps"])
    if _is_one_episode(played):
        return replace(verdict, episodes=1, distinct=1, margin=None, low=None, high=None, catastrophe=None)
    return verdict


def _find_distant_training_mean(finished: FinishedRun, sampled: Estimate | None) -> float | None:
    """Return the mean of the last training episodes if fresh ones with the same noise are far from it."""
    run = finished.run
    last = finished.last_returns[-COMPARED_TRAINING_EPISODES:]
    if run.is_search:  # it perturbs the weights, and samples no action
        return None
    if sampled is None or run.time_limit or run.evaluate_env_kwargs:
        return None
    if is_far_below(last, sampled.returns) or is_far_below(sampled.returns, last):
        return float(np.mean(last))
    return None


def _find_better_checkpoint(
    finished: FinishedRun, played: PlayedEpisodes, estimates: dict[str, Estimate], own: Estimate
) -> Comparison | None:
    compared = [
        replace(_compare_means(own, estimates[name], played), name=name)
        for name in finished.kept_policies
        if name in estimates
    ]
    return max((other for other in compared if other.outcome == "worse"), key=lambda other: other.mean, default=None)


def _add_comparisons(
    verdict: Verdict,
    finished: FinishedRun,
    played: PlayedEpisodes,
    estimates: dict[str, Estimate],
    own: Estimate,
    names: list[str],
) -> Verdict:
    """Compare the policy with the rules, random play and the best constant action; name those that have no return."""
    assert finished.env is not None
    constants = players.list_constant_actions(finished.env)
    stand_ins = {finished.init_name: finished.cloning_returns.get("controller")}
    if not finished.run.time_limit:
        stand_ins[players.RANDOM_PLAY] = list(finished.random_returns)
    compared = {}
    unmeasured = []
    for name in names:
        if name in estimates:
            compared[name] = compare_players(own, estimates[name], name, played.order != "unseeded")
        elif name in played.episodes:
            unmeasured.append(f"{name} (all its episodes failed)")
        elif (earlier := stand_ins.get(name)) and not finished.run.evaluate_env_kwargs:
            compared[name] = compare_players(own, estimate_returns(earlier), name)
        elif name in played.errors:
            unmeasured.append(f"{name} ({played.errors[name].removeprefix('controller: ')})")
        else:
            unmeasured.append(name)
    best_constant = sorted((compared.pop(name) for name in constants if name in compared), key=lambda c: c.difference)
    comparisons = [*compared.values(), *best_constant[:1]]
    if _is_one_episode(played):
        comparisons = [other.withhold(ONE_EPISODE) if other.outcome == "better" else other for other in comparisons]
    return replace(verdict, comparisons=tuple(comparisons), unmeasured=tuple(unmeasured))


def _judge_training_episodes(finished: FinishedRun, reason: str) -> Verdict:
    if not finished.last_returns:
        return Verdict(reason=f"no training episode has ended and {reason}")
    own = estimate_returns(finished.last_returns, finished.earlier_returns)
    verdict = _summarize_estimate(own)
    cloning = finished.cloning_returns
    if cloning.get("clone"):
        clone = estimate_returns(cloning["clone"])
        if compare_players(own, clone, CLONE, seeds_pair=False).outcome == "worse":
            own = clone
            verdict = replace(_summarize_estimate(clone), delivers_clone=True, sampled_mean=verdict.mean)
    others: dict[str, list[float]] = {name: [] for name in finished.rules}
    if finished.clone is None:
        is_cut = finished.run.divergence_limit  # in training, and not in random play
        others |= {players.RANDOM_PLAY: [] if is_cut else list(finished.random_returns), "constant actions": []}
    else:
        others[finished.init_name if cloning else "the clone"] = cloning.get("controller", [])
    comparisons = [
        compare_players(own, estimate_returns(returns), name, seeds_pair=False)
        for name, returns in others.items()
        if returns
    ]
    return replace(
        verdict,
        reason=reason,
        comparisons=tuple(comparisons),
        unmeasured=tuple(name for name, returns in others.items() if not returns),
        training_failures=finished.summary.get("environment_failures", 0),
    )
