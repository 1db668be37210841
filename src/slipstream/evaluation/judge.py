"""Judges a finished run: measures its policy beside other players, and decides what is delivered."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

import numpy as np

from slipstream.config.run import EXTERNAL
from slipstream.errors import RunFailed, SlipstreamError, abbreviate_value, quote_shell_word
from slipstream.evaluation import players, traces
from slipstream.evaluation.advice import advise
from slipstream.evaluation.choice import (
    choose_on_validation,
    choose_policy,
    estimate_players,
    find_better_checkpoint,
    rank_policies,
)
from slipstream.evaluation.corrections import summarize_corrections
from slipstream.evaluation.episodes import require_completed
from slipstream.evaluation.estimate import Estimate, estimate_returns, keep_finite
from slipstream.evaluation.finished_run import FinishedRun
from slipstream.evaluation.fresh_episodes import (
    CLONE,
    DETERMINISTIC,
    MANY_EPISODES,
    PEAK,
    PROVEN,
    SAMPLED,
    FreshEpisodes,
    VerdictLimits,
    choose_scenarios,
)
from slipstream.evaluation.measured_test import MeasuredTest
from slipstream.evaluation.proof import settle_proof
from slipstream.evaluation.protocol.claims import MIN_EPISODES, Checks, Evidence, decide_comparison, is_decisive
from slipstream.evaluation.protocol.staging import Staging
from slipstream.evaluation.repeats import count_distinct
from slipstream.evaluation.verdict import Verdict
from slipstream.evaluation.verdict_file import write_verdict
from slipstream.planning.learner_kind import find_learner
from slipstream.store.checkpoint import Loaded, SavedPolicy, read_verdict
from slipstream.watch.wrong_behaviour import is_far_below

COMPARED_TRAINING_EPISODES = 20  # earlier ones are of an older policy
OVERTIME_FACTOR = 4  # times the planned seconds
NO_TIME = "that would have taken too much of the run's time"
STOPPED = "a signal has stopped its evaluation"
HARDER_DATA = 0.5  # of the policy's loss on the test data; if the controller loses as much, that is not overfitting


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
            target=finished.run.target_return,
        )
        if limits.episodes:
            _require_larger_test(finished, verdict)
        verdict = settle_proof(finished, verdict)
        verdict = replace(verdict, advice=advise(finished, verdict))
    if finished.run.constraints and verdict.feasible is None:
        verdict = replace(verdict, feasible=False)
    if verdict.seed is None:
        scenarios = choose_scenarios(finished, limits)
        verdict = replace(verdict, seed=scenarios.seed, first_position=scenarios.first_position)
    write_verdict(finished.directory, verdict, finished.state["version"])
    return verdict


def count_tested_episodes(loaded: Loaded, proof: SavedPolicy | None) -> int:
    """Count the scenarios of the largest complete test on which a run's delivery rests."""
    stored = [read_verdict(saved) for saved in (loaded, proof) if saved is not None]
    complete = [each for each in stored if each.get("fresh") and each.get("rules") and not each.get("is_incomplete")]
    return max((int(each.get("played", 0)) for each in complete), default=0)


def _require_larger_test(finished: FinishedRun, verdict: Verdict) -> None:
    """A test that the user has asked for replaces the stored verdict only if it has got at least as far."""
    if not verdict.fresh:
        raise RunFailed(f"the earlier verdict stays, as {verdict.reason}")
    tested = count_tested_episodes(finished.loaded, finished.proof)
    if verdict.played < tested:
        raise RunFailed(f"the earlier verdict of {tested} episodes stays, as this test has only {verdict.played}")


def _measure_policy(finished: FinishedRun, limits: VerdictLimits) -> Verdict:
    if not limits.refusal and finished.env is not None:
        try:
            better = None
            if "test" in finished.run.scenarios:
                chosen, better = choose_on_validation(finished, limits)
                limits = replace(limits, chosen=chosen)
            if verdict := _judge_with_overtime(finished, limits):
                return replace(verdict, better_checkpoint=verdict.better_checkpoint or better)
        except SlipstreamError as error:
            verdict = _judge_training_episodes(finished, _describe_failure(error))
            verdict = replace(verdict, is_incomplete=False)
            return replace(verdict, first_error=str(error)) if isinstance(error, RunFailed) else verdict
    return _judge_training_episodes(finished, limits.refusal or (STOPPED if limits.should_stop() else NO_TIME))


def _judge_with_overtime(finished: FinishedRun, limits: VerdictLimits) -> Verdict | None:
    """Repeat a test that a busy machine has slowed down. The first could not be won, so it was no second chance."""
    verdict = _judge_fresh_episodes(finished, limits)
    is_too_short = verdict is None or (
        verdict.is_incomplete and verdict.played < (finished.listed_episodes or MIN_EPISODES)
    )
    seconds = min(limits.overtime, OVERTIME_FACTOR * limits.seconds)
    if not is_too_short or seconds <= limits.seconds or limits.should_stop():
        return verdict
    return _judge_fresh_episodes(finished, replace(limits, seconds=seconds)) or verdict


def _describe_failure(error: SlipstreamError) -> str:
    lines = str(error).strip().splitlines()
    return f"its evaluation failed ({lines[0] if len(lines) == 1 else f'{lines[0]} {lines[-1]}'})"


def _judge_fresh_episodes(finished: FinishedRun, limits: VerdictLimits) -> Verdict | None:
    """Return None if the time has not allowed a round of the policy."""
    test = FreshEpisodes(finished, limits)
    if not test.has_time:
        return None
    test.play_first_rounds()
    played = test.played
    staging = test.control.staging
    if not {DETERMINISTIC, limits.chosen or DETERMINISTIC} <= played.episodes.keys():
        return None
    estimates = estimate_players(finished, played.episodes, staging)
    if DETERMINISTIC not in estimates and CLONE not in estimates:
        require_completed(played.episodes[DETERMINISTIC], "the policy")
    delivered = limits.chosen or choose_policy(finished, estimates, staging)
    require_completed(played.episodes[delivered], "the policy")
    tested = [delivered, *(name for name in (*finished.rules, PROVEN) if name in estimates)]
    is_worth_more = limits.reserved or len(tested) > 1 or estimates[delivered].catastrophe is not None
    is_worth_more = is_worth_more and not all(_has_met_all(estimates[name]) for name in tested)
    if (is_worth_more or finished.run.constraints or finished.listed_episodes) and not played.leaks:
        test.play_further_rounds(tested, finished.listed_episodes or limits.episodes or MANY_EPISODES)
    if (mended := test.mend_leak()) is not None:
        return _judge_fresh_episodes(finished, mended)
    tested = [name for name in tested if name not in played.errors]
    test.keep_common_scenarios(tested)
    working = {name: episodes for name, episodes in played.episodes.items() if name not in played.errors}
    estimates = estimate_players(finished, working, staging)
    require_completed(played.episodes[delivered], "the policy")
    checks = test.list_checks(tested)
    measured = MeasuredTest(finished, estimates, checks)
    if PROVEN in estimates and _is_proof_better(measured):
        delivered = PROVEN
    verdict = summarize_fresh_episodes(finished, estimates, delivered, staging)
    verdict = _add_comparisons(verdict, finished, test, estimates, delivered, checks)
    verdict = _describe_test(verdict, finished, test, delivered)
    verdict = measured.add_to_verdict(verdict, delivered)
    _keep_curves(finished, test, delivered)
    shown = {"policy": delivered} | {name: name for name in finished.rules if name in estimates}
    verdict = replace(verdict, intervals={label: _list_interval(estimates[name]) for label, name in shown.items()})
    return _test_against_base(verdict, measured, delivered)


def _list_interval(player: Estimate) -> list[float | None]:
    figures = _summarize_estimate(player)
    return [figures.mean, figures.low, figures.high]


def _has_met_all(player: Estimate) -> bool:
    """Tell whether further scenarios would repeat those of its whole episodes."""
    is_repeating = player.is_one_episode or len(player.episodes) < player.played
    return is_repeating and not any(episode.cut for episode in player.episodes)


def _is_proof_better(measured: MeasuredTest) -> bool:
    """The newer policy replaces a proven one only if it wins its own test, and has no lower return."""
    estimates = measured.estimates
    if (base := estimates.get(measured.finished.base_name)) is None:
        return True
    newer, proven = (
        decide_comparison(Evidence(estimates[name], base, "", measured.checks)) for name in (DETERMINISTIC, PROVEN)
    )
    if not measured.may_replace_base(DETERMINISTIC, newer):
        return True
    return measured.may_replace_base(PROVEN, proven) and proven.difference > newer.difference


def _describe_test(verdict: Verdict, finished: FinishedRun, test: FreshEpisodes, delivered: str) -> Verdict:
    """Add the data of the test, and what has cut its episodes or clipped its actions."""
    episodes = test.played.episodes
    reported = [delivered, *(other.name for other in verdict.comparisons)]
    cuts = [episode.length for name in reported for episode in episodes.get(name, ()) if episode.cut]
    rules = [name for name in finished.rules if name in episodes]
    return replace(
        verdict,
        cut_at=min(cuts, default=0),
        clipped=tuple(name for name in rules if any(episode.was_clipped for episode in episodes[name])),
        env_kwargs={name: abbreviate_value(value) for name, value in finished.run.evaluate_env_kwargs.items()},
        seed=test.scheduler.scenarios.seed,
        first_position=test.scheduler.scenarios.first_position,
        remedy=test.control.staging.remedy,
    )


def _keep_curves(finished: FinishedRun, test: FreshEpisodes, delivered: str) -> None:
    assert finished.env is not None
    episodes = test.played.episodes
    plotted = {"policy": delivered} | {name: name for name in finished.rules if name in episodes}
    curves = {label: traces.extract_curves(episodes[name], finished.env) for label, name in plotted.items()}
    traces.keep_curves(finished.directory, curves)


def _test_against_base(verdict: Verdict, measured: MeasuredTest, learned: str) -> Verdict:
    """Deliver the controller of `base` unless the learned policy has beaten it."""
    finished = measured.finished
    estimates = measured.estimates
    name = finished.base_name
    if not name:
        return verdict
    verdict = replace(verdict, corrections=summarize_corrections(estimates[learned].episodes))
    if learned == PROVEN and finished.proof is not None:
        newer = estimates[DETERMINISTIC].interval.mean if DETERMINISTIC in estimates else None
        verdict = replace(verdict, proven_steps=finished.proof.state["steps"], deterministic_mean=newer)
    if name not in estimates:
        return verdict
    if measured.may_replace_base(learned, next(other for other in verdict.comparisons if other.name == name)):
        return replace(verdict, beats_base=True)
    of_base = _summarize_estimate(estimates[name])
    figures = {key: vars(of_base)[key] for key in ("mean", "margin", "low", "high", "catastrophe")}
    figures["seeds"] = verdict.seeds and _list_seeds(estimates[name])
    return replace(verdict, **figures, base_mean=of_base.mean, learned_mean=verdict.mean)


def _summarize_estimate(own: Estimate) -> Verdict:
    if own.is_one_episode:
        return Verdict(mean=own.interval.mean, episodes=1)
    return Verdict(
        mean=own.interval.mean,
        margin=keep_finite(own.interval.margin),
        episodes=len(own.returns),
        low=keep_finite(own.interval.low),
        high=keep_finite(own.interval.high),
        catastrophe=own.catastrophe,
    )


def summarize_fresh_episodes(
    finished: FinishedRun, estimates: Mapping[str, Estimate], delivered: str, staging: Staging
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
        played=own.played,
        distinct=count_distinct(own.episodes),
        order=staging.order,
        failures=own.failures,
        first_error=own.first_error,
        successes=own.successes,
        worst_return=own.worst.total,
        worst_seed=own.worst.seed if staging.repeats_by_seed and own.worst.is_repeatable else None,
        seeds=_list_seeds(own) if staging.repeats_by_seed else (),
        training_mean=_find_distant_training_mean(finished, own, estimates),
        better_checkpoint=find_better_checkpoint(finished, estimates, own, staging),
    )
    if delivered == PEAK and finished.peak is not None:
        return replace(verdict, peak_steps=finished.peak.state["steps"])
    return verdict


def _list_seeds(own: Estimate) -> tuple[int, ...]:
    seeds = [episode.seed for episode in own.episodes if not episode.error]
    if not all(each.is_repeatable for each in own.episodes):
        return ()
    return tuple(seed for seed in seeds if seed is not None)


def _find_distant_training_mean(
    finished: FinishedRun, own: Estimate, estimates: Mapping[str, Estimate]
) -> float | None:
    """Return the mean of the last training episodes if the test data are far below it, or fresh ones far from it."""
    run = finished.run
    last = finished.last_returns[-COMPARED_TRAINING_EPISODES:]
    sampled = estimates.get(SAMPLED)
    if run.time_limit or not last:
        return None
    if finished.has_test_data:
        is_distant = is_far_below(own.returns * own.played if len(own.returns) == 1 else own.returns, last)
        if finished.base_returns and (base := estimates.get(finished.base_name)) is not None:
            base_loss = np.mean(finished.base_returns) - base.interval.mean
            is_distant &= bool(base_loss < HARDER_DATA * (np.mean(last) - own.interval.mean))
    elif sampled is None or not find_learner(run.algorithm).samples_actions:
        return None
    else:
        is_distant = is_far_below(last, sampled.returns) or is_far_below(sampled.returns, last)
    return float(np.mean(last)) if is_distant else None


def _add_comparisons(
    verdict: Verdict,
    finished: FinishedRun,
    test: FreshEpisodes,
    estimates: Mapping[str, Estimate],
    delivered: str,
    checks: Checks,
) -> Verdict:
    """Compare the policy with the rules, random play and the best constant action; name those that have no return."""
    assert finished.env is not None
    constants = [name for name in players.list_constant_actions(finished.env) if name in test.quotas]
    names = [*finished.rules, *constants]
    if players.RANDOM_PLAY in test.quotas or finished.random_returns:
        names.insert(len(finished.rules), players.RANDOM_PLAY)
    compared = {}
    unmeasured = []
    is_incomplete = False
    for name in names:
        is_rule = name in finished.rules
        if name in estimates:
            samples = name == players.RANDOM_PLAY
            evidence = Evidence(estimates[delivered], estimates[name], name, checks, not is_rule, samples)
            compared[name] = decide_comparison(evidence)
            is_incomplete |= is_rule and not is_decisive(compared[name], evidence)
        elif name in test.played.errors:
            unmeasured.append(f"{name} ({test.played.errors[name].removeprefix('controller: ')})")
        elif name in test.played.episodes:
            unmeasured.append(f"{name} (all its episodes failed)")
        elif earlier := _list_earlier_returns(finished, name):
            compared[name] = decide_comparison(
                Evidence(estimates[delivered], estimate_returns(earlier), name, Checks())
            )
            is_incomplete |= is_rule
        else:
            unmeasured.append(f"{name} (the time was too short)" if is_rule else name)
            is_incomplete |= is_rule
    best_constant = sorted((compared.pop(name) for name in constants if name in compared), key=lambda c: c.difference)
    comparisons = (*compared.values(), *best_constant[:1])
    return replace(verdict, comparisons=comparisons, unmeasured=tuple(unmeasured), is_incomplete=is_incomplete)


def _list_earlier_returns(finished: FinishedRun, name: str) -> Sequence[float]:
    """List a player's returns from before training, if they are of the same data."""
    if finished.has_test_data:
        return []
    if name == players.RANDOM_PLAY and not finished.run.time_limit:
        return finished.random_returns
    return finished.cloning_returns.get("controller", []) if name == finished.init_name else []


def _judge_training_episodes(finished: FinishedRun, reason: str) -> Verdict:
    is_incomplete = (
        bool(finished.rules or finished.run.constraints or finished.run.scenarios) and finished.run.env != EXTERNAL
    )
    if not finished.last_returns:
        return Verdict(reason=f"no training episode has ended and {reason}", is_incomplete=is_incomplete)
    own = estimate_returns(finished.last_returns, finished.earlier_returns)
    verdict = _summarize_estimate(own)
    cloning = finished.cloning_returns
    if cloning.get("clone"):
        clone = estimate_returns(cloning["clone"])
        if rank_policies(own, clone, Staging("unseeded")).outcome == "worse":
            own = clone
            verdict = replace(_summarize_estimate(clone), delivers_clone=True, sampled_mean=verdict.mean)
    others: dict[str, list[float]] = {name: [] for name in finished.rules}
    if finished.clone is None:
        is_cut = finished.run.divergence_limit  # in training, and not in random play
        others |= {players.RANDOM_PLAY: [] if is_cut else list(finished.random_returns), "constant actions": []}
    else:
        others[finished.init_name if cloning else "the clone"] = cloning.get("controller", [])
    comparisons = [
        decide_comparison(Evidence(own, estimate_returns(returns), name, Checks()))
        for name, returns in others.items()
        if returns
    ]
    return replace(
        verdict,
        reason=reason,
        comparisons=tuple(comparisons),
        unmeasured=tuple(name for name, returns in others.items() if not returns),
        training_failures=finished.summary.get("environment_failures", 0),
        is_incomplete=is_incomplete,
    )
