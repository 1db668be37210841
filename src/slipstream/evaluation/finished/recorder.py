"""Writes down what a finished run and its episodes say, as the record from which `verdict/` decides."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from importlib.util import find_spec
from pathlib import Path

from slipstream.config.metrics import list_metrics, read_yardstick
from slipstream.config.run import Run
from slipstream.config.run_options import EXTERNAL
from slipstream.config.scenarios import lists as scenario_lists
from slipstream.config.scenarios.lists import Split, list_scenarios
from slipstream.envs import registry
from slipstream.evaluation import conditions
from slipstream.evaluation.advice import label_advice
from slipstream.evaluation.driver import list_baselines
from slipstream.evaluation.finished.finished_run import FinishedRun
from slipstream.evaluation.play.observers import name_actuators
from slipstream.evaluation.play.scheduler import PlayedEpisodes
from slipstream.evaluation.players import plain
from slipstream.evaluation.players.corrections import summarize_corrections
from slipstream.evaluation.players.tuned_values import add_values, list_tunable
from slipstream.evaluation.protocol.scenarios import Scenarios
from slipstream.evaluation.seen_data import find_leaked_scenario, mark_test, number_listed_units
from slipstream.planning.advice import accepts_options
from slipstream.planning.learner_kind import find_learner
from slipstream.policies.environments import exists_once
from slipstream.policies.usage import has_mixed_strategy
from slipstream.store import checkpoint, delivery
from slipstream.verdict.episode import PlayedEpisode
from slipstream.verdict.metrics import TRAVEL, Yardstick
from slipstream.verdict.record import (
    CLONE,
    FINAL,
    PROOF,
    Conditions,
    Labels,
    Play,
    PlayerId,
    Role,
    TestRecord,
    Training,
)
from slipstream.verdict.statistics.claims import Checks
from slipstream.verdict.statistics.matches import Match
from slipstream.watch.episode_metrics import EXTREMES, PREFIX
from slipstream.watch.reader import stream_numbers


def record_episodes(episodes: Sequence[PlayedEpisode], units: Mapping[str, int]) -> list[PlayedEpisode]:
    """Add the `number_units` of their list, and drop the details that no decision needs."""
    return [
        replace(each, unit=units.get(each.scenario or ""), trace=[], last_info={}, corrections={}, seconds=0.0)
        for each in episodes
    ]


def list_logged_metrics(run: Run, directory: Path, plays: Iterable[Play]) -> tuple[str, ...]:
    """Name the metrics that have had a value in training, but none in these plays."""
    episodes = [episode for play in plays for episode in play.episodes]
    unseen = [each.name for each in list_metrics(run) if all(e.metrics.get(each.name) is None for e in episodes)]
    if not (unseen and episodes):
        return ()
    files = [*directory.glob("metrics.jsonl"), *directory.glob("attempts/*/metrics.jsonl")]

    def has_occurred(name: str) -> bool:
        return any(abs(value) > 0 for file in files for (value,) in stream_numbers(file.parent, PREFIX + name))

    return tuple(filter(has_occurred, unseen))


def identify_player(finished: FinishedRun, name: str) -> PlayerId:
    """Return the player that has this name in a scheduler."""
    assert finished.env is not None
    if name in finished.rules:
        return PlayerId(finished.rules[name].role, name)
    if name in list(Role):
        return PlayerId(Role(name), "the proven policy" if name == Role.PROOF else "")
    if name in finished.kept_policies:
        return PlayerId(Role.CHECKPOINT, name, list(finished.kept_policies).index(name))
    return next(player for player in list_baselines(finished.env) if player.name == name)


def record_plays(
    finished: FinishedRun,
    names: Iterable[str],
    played: PlayedEpisodes,
    checks: Checks,
    split: Split,
    of_training: Mapping[str, Sequence[PlayedEpisode]] | None = None,
) -> TestRecord:
    """Record what a choice among the players needs; `complete_record` adds the rest."""
    run = finished.run
    units = number_listed_units(run, finished.objects, split)
    training_units = number_listed_units(run, finished.objects) if of_training else {}
    plays = {}
    for name in dict.fromkeys([*names, *([plain.RANDOM_PLAY] if finished.random_returns else [])]):
        player = identify_player(finished, name)
        episodes = played.episodes.get(name, [])
        play = add_values(_describe_player(finished, player), finished, player.role)
        is_comparable = not (finished.has_test_data or (player.is_baseline and run.time_limit))
        plays[player] = replace(
            play,
            episodes=record_episodes(episodes, units),
            error=played.errors.get(name, ""),
            corrections=summarize_corrections(episodes),
            training_episodes=record_episodes((of_training or {}).get(name, []), training_units),
            untested_returns=play.untested_returns if is_comparable or player in (FINAL, CLONE) else [],
        )
    return TestRecord(plays, checks, read_yardstick(run), training=Training(list(finished.state["returns"])))


def record_matches(finished: FinishedRun, matches: dict[PlayerId, Match], scenarios: Scenarios) -> TestRecord:
    """Record the test of a game. The returns of self-play give it neither a trend nor a target."""
    plays = {FINAL: Play(steps=finished.state["steps"])}
    plays |= {player: Play(error=match.error) for player, match in matches.items() if player.is_opponent}
    horizon = finished.run.evaluate_time_limit
    record = TestRecord(plays, Checks(horizon=horizon, is_declared=bool(horizon)), matches=matches)
    record = complete_record(record, finished, scenarios)
    assert finished.env is not None
    samples = has_mixed_strategy(finished.run, finished.env, "has_pure_moves" in finished.state)
    labels = replace(record.labels, lacks_rule=not record.opponents, has_mixed_strategy=samples)
    training = replace(record.training, trend="unknown", trend_returns=())
    return replace(record, yardstick=Yardstick(), training=training, labels=labels)


def record_untested_plays(finished: FinishedRun) -> dict[PlayerId, Play]:
    """Record the returns of training and of what came before it."""
    ids = [FINAL, *(PlayerId(rule.role, name) for name, rule in finished.rules.items())]
    random = PlayerId(Role.RANDOM, plain.RANDOM_PLAY)
    ids += [random, PlayerId(Role.CONSTANT, "constant actions")] if finished.clone is None else [CLONE]
    plays = {player: add_values(_describe_player(finished, player), finished, player.role) for player in ids}
    if random in plays and finished.run.divergence_limit:  # it has cut the episodes of training alone
        plays[random] = Play()
    return plays


def _describe_player(finished: FinishedRun, player: PlayerId) -> Play:
    """Return what is known of it before the test. The catastrophes of training speak only against the run's own."""
    role = player.role
    if player.is_baseline:
        return Play(untested_returns=list(finished.random_returns) if role is Role.RANDOM else [])
    if player.is_opponent:
        is_teacher = role is Role.INIT or all(rule.role is not Role.INIT for rule in finished.rules.values())
        returns = finished.cloning_returns.get("controller", []) if is_teacher and role is not Role.BASE else []
        is_controller = finished.rules[player.name].controller is not None
        return Play(earlier_returns=[returns], untested_returns=returns, is_controller=is_controller)
    if role is Role.PROOF and finished.proof is not None:
        return Play(earlier_returns=[checkpoint.unpack_returns(finished.proof.state)])
    untested = {Role.FINAL: finished.last_returns, Role.CLONE: finished.cloning_returns.get("clone", [])}
    state = finished.peak.state if role is Role.PEAK and finished.peak is not None else finished.state
    return Play(earlier_returns=finished.earlier_returns, untested_returns=untested.get(role, []), steps=state["steps"])


def complete_record(record: TestRecord, finished: FinishedRun, scenarios: Scenarios) -> TestRecord:
    """Add the conditions of a test, the facts of training, and the labels."""
    run = finished.run
    checks = mark_test(record.checks, finished)
    labels = _label_test(finished, scenarios, record.labels)
    if checks.is_seen:
        labels = replace(labels, leaked_scenario=find_leaked_scenario(run, finished.objects, finished.directory))
    return replace(
        record,
        checks=checks,
        yardstick=read_yardstick(run),
        weights=delivery.identify_policy(finished.loaded),
        tuned_weights=delivery.identify_policy(finished.tuned_policy) if finished.tuned_policy else "",
        conditions=_describe_conditions(record, finished),
        scenarios=conditions.identify_scenarios(run, finished.objects),
        has_list=bool(run.scenarios),
        robust=run.robust,
        training=_describe_training(finished, record.plays.values()),
        labels=replace(labels, assumes_one_team=_may_agents_compete(finished, record.plays[FINAL])),
    )


def _may_agents_compete(finished: FinishedRun, play: Play) -> bool:
    run = finished.run
    if run.teams or run.hierarchy.every or not any(len(each.agents) > 1 for each in play.episodes):
        return False
    return registry.find_family(finished.objects.env or run.env).name in ("pettingzoo", "python", "gymnasium")


def _describe_conditions(record: TestRecord, finished: FinishedRun) -> Conditions:
    checksums = conditions.list_test_checksums(finished)
    staging = record.checks.staging
    if staging is None or not staging.repeats_by_seed or staging.takes_turns:
        return Conditions(checksums)
    scenarios = list_scenarios(finished.run, finished.objects, "test")
    tested = {each.name: scenario_lists.identify_scenario(each) for each in scenarios}
    controllers = {player.role.value: play for player, play in record.plays.items() if play.is_controller}
    policies = {delivery.identify_policy(finished.loaded): record.plays[FINAL]} if finished.run.base else {}
    if finished.earlier_proof is not None:
        policies[delivery.identify_policy(finished.earlier_proof)] = record.plays[PROOF]
    return Conditions(
        checksums, *(conditions.list_repeatable_returns(each, tested) for each in (controllers, policies))
    )


def _describe_training(finished: FinishedRun, plays: Iterable[Play]) -> Training:
    run = finished.run
    summary = finished.summary
    learner = find_learner(run.algorithm)
    has_parts = finished.env is not None and finished.env.team is None and finished.env.decoder.parts
    has_onnx = all(map(find_spec, ("onnx", "onnxruntime", "onnxscript")))
    return Training(
        returns=list(finished.state["returns"]),
        base_returns=list(finished.base_returns),
        trend=finished.trend[0],
        trend_returns=finished.trend[1],
        is_unchanged=finished.has_initial_weights,
        failures=summary.get("environment_failures", 0),
        extremes=summary.get(EXTREMES, {}),
        occurred=list_logged_metrics(run, finished.directory, plays),
        has_met_target=summary.get("solved_at") is not None,
        has_time_limit=bool(run.time_limit or run.evaluate_time_limit),
        has_test_data=finished.has_test_data,
        has_start=bool(run.has_start),
        samples_actions=learner.samples_actions,
        keeps_best_policy=learner.keeps_best_policy,
        model_failure=learner.failure,
        is_evaluated=bool(run.evaluate_every),
        is_external=run.env == EXTERNAL,
        race_seconds=summary.get("race_seconds", 0),
        has_trials="attempts" in summary,
        allows_race=not (run.population > 1 or run.limits.max_seconds or exists_once(run, finished.objects)),
        allows_base=accepts_options(run, {"base": "controller.py:act"}),
        needs_policy_format=bool(has_parts or run.hierarchy.every or not has_onnx),
    )


def _label_test(finished: FinishedRun, scenarios: Scenarios, known: Labels) -> Labels:
    run = finished.run
    objects = finished.objects
    can_have_rule = finished.env is not None and finished.env.team is None and run.env != EXTERNAL
    return replace(
        label_advice(run, objects, finished.directory),
        checkpoint=finished.loaded.path.relative_to(finished.directory).as_posix(),
        reason=known.reason,
        first_error=known.first_error,
        form=run.residual.form if run.base else "",
        lacks_rule=can_have_rule and not finished.rules,
        env_kwargs=scenario_lists.label_arguments(run.evaluate_env_kwargs, list_scenarios(run, objects, "test")),
        seed=scenarios.seed,
        first_position=scenarios.first_position,
        split=scenario_lists.find_split(run, "test"),
        choice_split=scenario_lists.find_split(run, "validation"),
        tunable=list_tunable(run, objects),
        races_gains=run.residual.races_gains,
        actuators=() if finished.env is None or TRAVEL in run.metrics else tuple(name_actuators(finished.env)),
        reads_environment=finished.reads_environment,
    )
