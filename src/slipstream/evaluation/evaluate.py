"""Evaluation of a policy or a controller over whole episodes, on environments of its own."""

from __future__ import annotations

import functools
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple, ParamSpec

from slipstream.assembly.networks.network_source import choose_own_code
from slipstream.config.machine import use_one_thread
from slipstream.config.run import Run
from slipstream.config.scenarios.lists import (
    label_arguments,
    list_scenarios,
    refuse_overridden_arguments,
    select_split,
)
from slipstream.envs.controllers.controller import (
    Controller,
)
from slipstream.envs.core import instances
from slipstream.envs.core.generators import GeneratorStates
from slipstream.envs.core.layers import is_instance
from slipstream.envs.description import Description
from slipstream.envs.families.traffic import scenes
from slipstream.evaluation import yardstick
from slipstream.evaluation.asked_episodes import AskedEpisodes, show_progress
from slipstream.evaluation.driver import refuse_objection
from slipstream.evaluation.finished.layout import get_step_limit
from slipstream.evaluation.finished.recorder import record_episodes
from slipstream.evaluation.matches.evaluate import add_fixed_matches, enter_match_opponent, evaluate_match
from slipstream.evaluation.matches.games import is_competitive
from slipstream.evaluation.play import traces
from slipstream.evaluation.play.episodes import require_completed
from slipstream.evaluation.play.observers import Details
from slipstream.evaluation.play.scheduler import PlayedEpisodes, Round
from slipstream.evaluation.player_setup import OURS, THEIRS, PlayerSetup, Schedule
from slipstream.evaluation.players import plain, traffic_baselines
from slipstream.evaluation.protocol.scenarios import MAX_EPISODE_STEPS, Scenarios
from slipstream.evaluation.request import (
    Request,
    Subject,
    check_counts,
    enter_opponent,
    enter_policy,
    enter_subject,
    plan_episodes,
    read_request,
    select_data,
)
from slipstream.evaluation.result import Evaluation, list_caveats, summarize_episodes
from slipstream.evaluation.result_findings import add_findings, find_test_number
from slipstream.evaluation.scenario_check import check_scenarios
from slipstream.evaluation.seen_data import number_listed_units
from slipstream.policies.environments import announce_steps, exists_once
from slipstream.policies.loading import load, seed_samples
from slipstream.policies.policy import Policy
from slipstream.verdict.assessment import Assessment
from slipstream.verdict.episode import PlayedEpisode, list_completed
from slipstream.verdict.perturbations import describe_ranges
from slipstream.verdict.record import FINAL, TestRecord
from slipstream.verdict.statistics.estimate import Estimate
from slipstream.verdict.statistics.repeats import do_copies_repeat
from slipstream.warning import print_warning, warn
from slipstream.watch.wrong_behaviour import explain_evaluation_gap

Arguments = ParamSpec("Arguments")


def _accept_env_as_second_argument(function: Callable[Arguments, Evaluation]) -> Callable[Arguments, Evaluation]:
    """Accept `evaluate(policy, env, episodes=10)`, the order of other libraries."""

    @functools.wraps(function)
    def call(*args: Any, **kwargs: Any) -> Evaluation:
        if len(args) == 2 and "episodes" in kwargs and "env" not in kwargs:
            kwargs, args = kwargs | {"env": args[1]}, args[:1]
        return function(*args, **kwargs)

    return call


@_accept_env_as_second_argument
def evaluate(
    run: Subject,
    episodes: Any = None,
    *,
    deterministic: bool | None = None,
    copies: int | None = None,
    seed: int | None = None,
    max_episode_steps: int = 100_000,
    env: Any = None,
    torso: Callable[..., Any] | None = None,
    save: str | os.PathLike[str] | None = None,
    env_kwargs: dict[str, Any] | None = None,
    baselines: bool = False,
    against: Subject | None = None,
    base: Controller | None = None,
    training_data: bool = False,
    scenarios: object = None,
    metrics: Mapping[str, object] | None = None,
    constraints: Mapping[str, float | str] | None = None,
    network: object = None,
    forward: object = None,
) -> Evaluation:
    """Evaluate a run's latest policy, a loaded one, or your own controller, in fresh environments.

    The scenarios are those of the run's verdict, on its test data if it has `evaluate_env_kwargs`. Normalization is
    frozen and returns are raw. An episode in which the environment raises is counted and reported, and not replaced.

    Args:
        run: a run directory, a checkpoint in it, the result of `train`, a `Policy`, or a controller. A controller is a
            function from an observation to an action, a class or an object; each episode has its own. It needs `env`.
        episodes: 100 by default; 5 for traffic. An environment here is taken as `env`.
        deterministic: take the deterministic action, else a sample; default: `Policy.deterministic`.
        copies: the most parallel environments. Default: 16, but no more simulators than training had, and one for a
            controller.
        seed: the seed of the episodes; default: the one that the run was given.
        max_episode_steps: truncates an episode; by default where the run's verdict did.
        env: replaces the run's environment; anything that `train` takes. It gets those of the run's arguments for
            which it has parameters.
        torso: the torso's factory, for a run trained with a callable.
        network: the network of a run that had one, where it cannot be imported.
        forward: likewise, the run's function of that name.
        save: a .csv or .npz file for every step of the episodes; `init` and `replay.demonstrations` read both.
        env_kwargs: arguments that override the run's.
        baselines: also play the same episodes at random and with a few constant actions; traffic gets the untrained
            policy and SUMO's controllers instead.
        against: a controller, a run or a policy that plays the same episodes, for a paired comparison. In a game it is
            the opponent of a match, and may be a program; without it, the policy meets the run's fixed opponents.
        base: the controller of a run with `base`, if it cannot be imported.
        training_data: leave out the run's `evaluate_env_kwargs`, and play its training scenarios.
        scenarios: a list or a file of scenarios, each of which is played once; or the name of one of the run's lists.
        metrics, constraints: as in `train`, beside the run's own.

    Raises:
        ConfigError: no policy there, an environment with other spaces, no episodes, or they cannot be saved; or a
            controller that reads the wall clock, or whose state cannot be cleared between episodes.
        RunFailed: the environment has raised in every episode of a side.
    """
    torso = choose_own_code(torso, network, forward)
    if env is None and (isinstance(episodes, str) or callable(episodes) or is_instance(episodes)):
        env, episodes = episodes, None
    check_counts(episodes=episodes, copies=copies, max_episode_steps=max_episode_steps)
    if base is not None:
        run = seed_samples(load(run, env=env, torso=torso, base=base))  # type: ignore[arg-type]
    ours = enter_subject(run, deterministic, env, torso, env_kwargs)
    request = read_request(
        ours,
        select_data(ours, env is not None, env_kwargs, training_data),
        episodes=episodes,
        copies=copies,
        seed=seed,
        max_steps=max_episode_steps,
        against=against,
        training_data=training_data,
        scenarios=scenarios,
        metrics=metrics,
        constraints=constraints,
    )
    listed = list_scenarios(ours.run, ours.objects)
    refuse_overridden_arguments("env_kwargs", env_kwargs or {}, listed, scenarios is not None and not request.split)
    file = None if save is None else Path(save)
    if file is not None:
        traces.check_destination(file, ours.description)
    if request.is_game and request.against is not None:
        opponent = enter_match_opponent(request.against, ours, deterministic, torso)
        return replace(evaluate_match(ours, opponent, request.schedule, baselines, request.home), data=request.data)
    theirs = None if request.against is None else enter_opponent(request.against, ours, deterministic, torso)
    baselines = baselines and not request.is_game  # its matches have them
    played = _play_request(
        request, theirs, baselines, file, has_new_list=scenarios is not None, may_narrow=copies is None
    )
    place = str(Path(run)) if isinstance(run, str | os.PathLike) else ours.name
    evaluation = _summarize_request(request, played, place)
    warnings = [evaluation.warning]
    warnings += _list_warnings(played.test, evaluation)
    for text in filter(None, warnings):
        warn("option", text, print_warning)
    return replace(evaluation, warning="\n".join(filter(None, warnings)))


class _Played(NamedTuple):
    """A finished test. `traffic` has the figures of SUMO's controllers, if they have played."""

    test: AskedEpisodes
    record: TestRecord
    traffic: dict[str, traffic_baselines.Figures]


def _play_request(
    request: Request,
    theirs: PlayerSetup | None,
    baselines: bool,
    file: Path | None,
    has_new_list: bool,
    may_narrow: bool,
) -> _Played:
    """Play all episodes, and save ours in `file`. `may_narrow`: one copy may take the place of several that repeat."""
    ours = request.ours
    schedule = replace(
        request.schedule,
        details=Details(ranges=True, trace_all=file is not None, trace_first=traces.MAX_PLOTTED_STEPS),
        paired=baselines or theirs is not None,
        outputs=request.home and request.home / "outputs" / "evaluation",
    )
    others = " and those of the baselines, which include random ones" if baselines else ""
    announce_steps(ours.run, ours.objects, "eval", f"the actions of {schedule.episodes} episodes{others}")
    test = AskedEpisodes(ours, theirs, schedule)
    needs_torch = any(side.policy and not side.policy.compiled for side in test.sides.values())
    with use_one_thread(needs_torch=needs_torch), _keep_global_generators():
        with show_progress(ours.name, [], schedule):
            if has_new_list:
                check_scenarios(ours.make_scheduler(schedule))
            test.stage()
        refuse_objection(test.control)
        traffic = {}
        if baselines and ours.policy is not None and scenes.owns(ours.objects.env or ours.run.env):
            traffic = test.play_traffic()
        else:
            test.play_sides()
        if may_narrow and test.control.is_vectorized and do_copies_repeat(test.played.episodes[OURS]):
            test.play_in_one_stream()
        refuse_objection(test.control)  # the episodes may have changed a controller
        own = test.played.episodes[OURS]
        require_completed(own, ours.name)
        if file is not None:
            assert ours.description is not None
            traces.save_episodes(file, list_completed(own), ours.description)
        if baselines and not traffic:
            test.play_baselines()
        return _Played(test, _complete_record(request, test), traffic)


def _complete_record(request: Request, test: AskedEpisodes) -> TestRecord:
    """Record a test, with the scenarios of training if a comparison needs them."""
    ours = request.ours
    record = replace(test.record_test(request.home), absent_controller=request.absent)
    if test.theirs is None or ours.policy is None or request.split == "train" or exists_once(ours.run, ours.objects):
        return record
    test.play_training_scenarios(record, [FINAL], [OURS, THEIRS], ours.policy.run, ours.objects)
    return replace(record, plays=test.record_test(request.home).plays) if test.of_training else record


def _summarize_request(request: Request, played: _Played, place: str) -> Evaluation:
    """Compute the figures and the findings. A game's policy also meets its fixed opponents."""
    ours = request.ours
    test = played.test
    episodes = test.played.episodes
    assert ours.description is not None
    name = "policy" if ours.policy else ours.name
    curves = {name: traces.extract_curves(episodes[OURS], ours.description)}
    if test.theirs is not None:
        curves[f"against {test.theirs.name}"] = traces.extract_curves(episodes[THEIRS], ours.description)
    assessment = Assessment(played.record)
    evaluation = _summarize(ours, episodes[OURS], assessment.estimates[FINAL], place, test.schedule)
    evaluation = replace(evaluation, baselines=played.traffic, curves=curves, data=request.data, split=request.split)
    evaluation = add_findings(evaluation, assessment, name, find_test_number(ours, request.home))
    return add_fixed_matches(evaluation, ours, test.schedule, request.home) if request.is_game else evaluation


def _list_warnings(test: AskedEpisodes, evaluation: Evaluation) -> list[str]:
    """List what qualifies the figures; an entry may be empty."""
    ours = test.ours
    policy = ours.policy
    episodes = [episode for role in test.sides for episode in test.played.episodes[role]]
    warnings = []
    if ours.run.robust:
        warnings.append(f"these episodes have the perturbations of robust: {describe_ranges(ours.run.robust)}")
    warnings += yardstick.list_metric_errors(episodes)
    warnings += list_caveats(evaluation)
    if any(episode.was_clipped for episode in episodes):
        warnings.append("the controller's actions have exceeded the bounds of the action space, and were clipped")
    if test.theirs is not None:
        unchanged = [side.name for side in test.sides.values() if side.policy and side.policy.usage.follows_base]
        warnings += [f"the figures of {name} are those of its unchanged controller" for name in unchanged]
    if policy and evaluation.data == "training" and not policy.is_controller_alone:
        gap = compare_with_training(evaluation, policy.run, policy.description, policy.training_returns)
        warnings.append(gap or "")
    return warnings


@contextmanager
def _keep_global_generators() -> Iterator[None]:
    """The episodes seed them in the user's own process."""
    generators = GeneratorStates()
    try:
        yield
    finally:
        generators.restore()


def _summarize(
    side: PlayerSetup, played: list[PlayedEpisode], estimate: Estimate, place: str, schedule: Schedule
) -> Evaluation:
    if isinstance(player := side.player, plain.PolicyPlayer):
        name = player.policy.checkpoint.name
        evaluation = summarize_episodes(played, estimate, place, name, player.policy.steps, player.deterministic)
    else:
        evaluation = summarize_episodes(played, estimate, place, "", 0, True)
    staging = schedule.control.staging
    env_kwargs = {} if isinstance(side.objects.env, instances.Instance) else side.run.env_kwargs
    return replace(
        evaluation,
        env_kwargs=label_arguments(env_kwargs, list_scenarios(side.run, side.objects)),
        worst_seed=evaluation.worst_seed if staging.repeats_by_seed and not side.run.robust else None,
        seed=schedule.scenarios.seed,
        remedy=staging.remedy,
    )


def compare_with_training(evaluation: Evaluation, run: Run, env: Description, returns: Sequence[float]) -> str | None:
    """The warning of a deterministic evaluation that is far below the `returns` of training, if they are comparable."""
    if (
        not evaluation.deterministic
        or run.time_limit
        or env.turns
        or is_competitive(run, env)
        or evaluation.cut > evaluation.loops
    ):
        return None
    return explain_evaluation_gap(evaluation.returns, returns, evaluation.loops, run)


def play_shared_episodes(policy: Policy, episodes: int | None, seed: int) -> tuple[list[PlayedEpisode], str]:
    """Play the test data so that the episodes of several policies pair by key or unit; raises as `evaluate`.

    Returns:
        The episodes, and the control experiment's objection to them.
    """
    run = replace(policy.run, env_kwargs=policy.run.env_kwargs | policy.run.evaluate_env_kwargs)
    side = enter_policy(policy, select_split(run, "test"), policy.objects, None)
    episodes = yardstick.count_episodes(side.run, side.objects, episodes, is_given=False)
    horizon = run.evaluate_time_limit or MAX_EPISODE_STEPS
    schedule = plan_episodes(side, episodes, None, horizon, Details(), Scenarios(seed))
    schedule = replace(schedule, paired=True)
    announce_steps(side.run, side.objects, "compare", f"the actions of {schedule.episodes} episodes")
    test = AskedEpisodes(side, None, schedule)
    with use_one_thread(needs_torch=not policy.compiled), _keep_global_generators():
        test.stage()
        test.play_sides()
    require_completed(test.played.episodes[OURS], side.name)
    units = number_listed_units(side.run, side.objects)
    return record_episodes(test.played.episodes[OURS], units), test.control.objection


def measure(policy: Policy, options: Run, episodes: int, copies: int | None = None) -> Evaluation:
    """Evaluate a loaded policy in the environment of `options`, without a control experiment or any output."""
    side = enter_policy(policy, options, policy.objects, None)
    schedule = plan_episodes(
        side, episodes, copies, get_step_limit(options), Details(ranges=True), Scenarios(options.seed)
    )
    test = AskedEpisodes(side, None, schedule)
    played = [episode for report in side.play(schedule) if isinstance(report, Round) for episode in report.episodes]
    test.played = PlayedEpisodes({OURS: played})
    assessment = Assessment(test.record_test(None))
    return add_findings(_summarize(side, played, assessment.estimates[FINAL], "", schedule), assessment, "policy")
