"""Evaluation of a policy or a controller over whole episodes, on environments of its own."""

from __future__ import annotations

import functools
import os
import sys
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from numbers import Integral
from pathlib import Path
from statistics import fmean
from typing import Any, ParamSpec

from slipstream.assembly.network_source import choose_own_code
from slipstream.assembly.program_settings import explain_other_program
from slipstream.assembly.user_objects import (
    collect_user_objects,
    drop_foreign_arguments,
    override_env_kwargs,
    resolve_environment,
    separate_large_arguments,
)
from slipstream.config.files import run_from_dict
from slipstream.config.machine import use_one_thread
from slipstream.config.run import Run, UserObjects
from slipstream.config.scenario_lists import (
    label_arguments,
    list_scenarios,
    number_units,
    select_split,
    warn_of_overridden_arguments,
)
from slipstream.config.values import Json
from slipstream.digits import format_figure
from slipstream.envs import registry
from slipstream.envs.controllers import (
    Controller,
    import_controller,
    is_controller,
    is_copyable,
    name_controller,
)
from slipstream.envs.core import instances
from slipstream.envs.core.generators import GeneratorStates
from slipstream.envs.description import Description
from slipstream.envs.families.traffic import scenes
from slipstream.errors import ConfigError, SlipstreamError, abbreviate_value
from slipstream.evaluation import players, traces, traffic_baselines, yardstick
from slipstream.evaluation.episodes import require_completed
from slipstream.evaluation.last_test import read_horizon, read_scenarios
from slipstream.evaluation.layout import BASELINE_LENGTH_FACTOR, MIN_BASELINE_STEPS, get_step_limit
from slipstream.evaluation.matches.evaluate import add_fixed_matches, enter_match_opponent, evaluate_match
from slipstream.evaluation.matches.games import is_competitive
from slipstream.evaluation.observers import Details
from slipstream.evaluation.player_setup import OURS, THEIRS, ControllerChanged, PlayerSetup, Schedule, sort_episodes
from slipstream.evaluation.protocol.control import Control, join_controls
from slipstream.evaluation.protocol.scenarios import DEFAULT_STREAMS, MAX_EPISODE_STEPS, Scenarios
from slipstream.evaluation.recorder import record_episodes
from slipstream.evaluation.result import Evaluation, list_caveats, summarize_episodes
from slipstream.evaluation.result_findings import add_findings, find_test_number, record_evaluation
from slipstream.evaluation.scenario_check import check_scenarios
from slipstream.evaluation.shared_draws import ROUNDS, SHARED, keep_independent
from slipstream.examination.given_players import adopt_controller
from slipstream.planning.allotment import MANY_EPISODES
from slipstream.policies.corrected import find_base
from slipstream.policies.loading import load
from slipstream.policies.policy import Policy, announce_steps, exists_once
from slipstream.store import checkpoint
from slipstream.verdict.assessment import Assessment
from slipstream.verdict.episode import PlayedEpisode, list_completed, list_returns
from slipstream.verdict.perturbations import describe_ranges
from slipstream.verdict.record import FINAL, PlayerId, Role, TestRecord
from slipstream.verdict.statistics.estimate import Estimate
from slipstream.verdict.statistics.repeats import do_copies_repeat
from slipstream.watch.wrong_behaviour import explain_evaluation_gap

FIRST_PROGRESS_SECONDS = 5.0
PROGRESS_SECONDS = 10.0
OF_PLANT = ("env", "env_kwargs", "robust", "plant_scales", "walks_data")
SHARED_OPTIONS = (*OF_PLANT, "scenarios", "metrics", "constraints", "seed", "exclusive", "backend")
Subject = str | os.PathLike[str] | Policy | Controller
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
        ConfigError: no policy there, an environment with other spaces, no episodes, or they cannot be saved.
        RunFailed: the environment has raised in every episode of a side.
    """
    torso = choose_own_code(torso, network)
    if env is None and (isinstance(episodes, str) or callable(episodes) or instances.is_instance(episodes)):
        env, episodes = episodes, None
    for name, value in (("episodes", episodes), ("copies", copies), ("max_episode_steps", max_episode_steps)):
        if value is None:
            continue
        if not isinstance(value, Integral):
            raise ConfigError(f"{name}: {abbreviate_value(value)} is not int")
        if int(value) < 1:
            raise ConfigError(f"{name}: {value} is too small; the minimum is 1")
    if base is not None:
        run = load(run, env=env, torso=torso, base=base)  # type: ignore[arg-type]
    ours = _enter_subject(run, deterministic, env, torso, env_kwargs)
    data = "" if env_kwargs or ours.policy is None else "training"
    if ours.run.evaluate_env_kwargs and not (training_data or isinstance(ours.objects.env, instances.Instance)):
        asked = {name: ours.run.env_kwargs[name] for name in env_kwargs or {}}
        ours.run = replace(ours.run, env_kwargs=ours.run.env_kwargs | ours.run.evaluate_env_kwargs | asked)
        data = "" if asked.keys() & ours.run.evaluate_env_kwargs.keys() else "test"
    elif env is not None or (ours.policy is not None and ours.policy.file):
        data = ""
    ours.run, split = yardstick.apply_scenarios(ours.run, ours.objects, scenarios, "train" if training_data else "test")
    ours.run = yardstick.apply_metrics(ours.run, ours.objects, metrics, constraints)
    against, absent = yardstick.find_limiting_controller(ours.run, ours.objects, constraints or (), against)
    episodes = yardstick.count_episodes(ours.run, ours.objects, episodes, scenarios is not None and not split)
    if ours.run.scenarios and split != "train" and data == "training":
        data = ""
    policy = ours.policy
    home = None if policy is None or policy.file else checkpoint.find_run_directory(policy.checkpoint)
    seeds = Scenarios(ours.run.seed) if home is None else read_scenarios(home, ours.run.seed)
    if seed is not None:
        seeds = replace(seeds, seed=run_from_dict({"seed": seed}, ours.run).seed)
    if max_episode_steps == MAX_EPISODE_STEPS:
        max_episode_steps = read_horizon(home, ours.run)
    is_game = policy is not None and is_competitive(ours.run, policy.description)
    if is_game and against is not None:
        if save is not None:
            traces.check_destination(Path(save), ours.description)
        schedule = _plan_episodes(ours, episodes, copies, max_episode_steps, Details(), seeds)
        opponent = enter_match_opponent(against, ours, deterministic, torso)
        evaluation = evaluate_match(ours, opponent, schedule, baselines, home)
        return replace(evaluation, data=data)
    baselines = baselines and not is_game  # its matches have them
    theirs = None if against is None else _enter_opponent(against, ours, deterministic, torso)
    file = None if save is None else Path(save)
    if file is not None:
        traces.check_destination(file, ours.description)
    details = Details(ranges=True, trace_all=file is not None, trace_first=traces.MAX_PLOTTED_STEPS)
    schedule = replace(
        _plan_episodes(ours, episodes, copies, max_episode_steps, details, seeds),
        paired=baselines or theirs is not None,
        outputs=home and home / "outputs" / "evaluation",
    )
    if theirs is not None:
        schedule = replace(schedule, width=-(-schedule.episodes // ROUNDS))
    others = " and those of the baselines, which include random ones" if baselines else ""
    announce_steps(ours.run, ours.objects, "eval", f"the actions of {schedule.episodes} episodes{others}")
    place = str(Path(run)) if isinstance(run, str | os.PathLike) else ours.name
    needs_torch = any(side and side.policy and not side.policy.compiled for side in (ours, theirs))
    with use_one_thread(needs_torch=needs_torch), _keep_global_generators():
        with _show_progress(ours.name, [], schedule):
            warnings = check_scenarios(ours.make_scheduler(schedule)) if scenarios is not None else []
            schedule = replace(schedule, control=_run_controls(ours, theirs, schedule))
        figures: dict[str, dict[str, float]] = {}
        if baselines and policy is not None and scenes.owns(ours.objects.env or ours.run.env):
            own, figures = traffic_baselines.play_with_baselines(ours, schedule)
            played = {OURS: own} | ({} if theirs is None else _play_opponent(theirs, schedule))
        else:
            played, schedule = _play_mending_leaks(ours, theirs, schedule)
        if copies is None and schedule.control.is_vectorized and do_copies_repeat(played[OURS]):
            # One environment gets further in its data than many do.
            schedule = replace(schedule, scenarios=replace(schedule.scenarios, streams=1))
            played = _play_both(ours, theirs, schedule)
        require_completed(played[OURS], ours.name)
        assert ours.description is not None
        if file is not None:
            traces.save_episodes(file, list_completed(played[OURS]), ours.description)
        longest = max(episode.length for episode in played[OURS])
        weak = _play_baselines(ours, schedule, longest) if baselines and not figures else {}
        independent = keep_independent(played, list(played))
        if len(independent[OURS]) < len(played[OURS]):
            warnings.append(SHARED.format(len(independent[OURS])))
            played = independent
        record = replace(record_evaluation(ours, theirs, played, weak, schedule, home), absent_controller=absent)
        if theirs is not None and split != "train":
            record = _add_training_episodes(record, ours, theirs, schedule)
    assessment = Assessment(record)
    curves = {"policy" if policy else ours.name: traces.extract_curves(played[OURS], ours.description)}
    if theirs is not None:
        curves[f"against {theirs.name}"] = traces.extract_curves(played[THEIRS], ours.description)
    evaluation = _summarize(ours, played[OURS], assessment.estimates[FINAL], place, schedule)
    evaluation = replace(evaluation, baselines=figures, curves=curves, data=data, split=split)
    evaluation = add_findings(evaluation, assessment, "policy" if policy else ours.name, find_test_number(ours, home))
    if is_game:
        evaluation = add_fixed_matches(evaluation, ours, schedule, home)
        warnings.append(evaluation.warning)
    warnings += warn_of_overridden_arguments("env_kwargs", env_kwargs or {}, list_scenarios(ours.run, ours.objects))
    if ours.run.robust:
        warnings.append(f"these episodes have the perturbations of robust: {describe_ranges(ours.run.robust)}")
    if policy is not None and env is None:
        warnings.append(explain_other_program(policy.program))
    warnings += yardstick.list_metric_errors(episode for episodes in played.values() for episode in episodes)
    warnings += [schedule.control.objection, *list_caveats(evaluation)]
    if any(episode.was_clipped for episodes in played.values() for episode in episodes):
        warnings.append("the controller's actions have exceeded the bounds of the action space, and were clipped")
    if theirs is not None:
        unchanged = [side.name for side in (ours, theirs) if side.policy and side.policy.usage.follows_base]
        warnings += [f"the figures of {name} are those of its unchanged controller" for name in unchanged]
    if policy and data == "training" and not policy.is_controller_alone:
        warnings.append(
            compare_with_training(evaluation, policy.run, policy.description, policy.training_returns) or ""
        )
    for text in filter(None, warnings):
        print(f"warning: {text}", file=sys.stderr)
    return replace(evaluation, warning="\n".join(filter(None, warnings)))


@contextmanager
def _keep_global_generators() -> Iterator[None]:
    """The episodes seed them in the user's own process."""
    generators = GeneratorStates()
    try:
        yield
    finally:
        generators.restore()


def _enter_policy(policy: Policy, run: Run, objects: UserObjects, deterministic: bool | None) -> PlayerSetup:
    player = players.PolicyPlayer(policy, policy.deterministic if deterministic is None else deterministic)
    controllers: dict[str, Controller] = {}
    if policy.needs_base:
        controllers[f"the controller {name_controller(run.base)}"] = find_base(run, objects)
    name = str(checkpoint.find_run_directory(policy.checkpoint))
    return PlayerSetup(name, run, objects, player, policy.description.outer, controllers)


def _enter_controller(controller: Any, run: Run, objects: UserObjects) -> PlayerSetup:
    bound, objects = adopt_controller(controller, objects)
    is_shared = not is_copyable(import_controller(bound))
    make = functools.partial(players.ControllerPlayer, bound)
    name = name_controller(controller)
    return PlayerSetup(name, run, objects, make, controllers={f"the controller {name}": bound}, is_shared=is_shared)


def _enter_subject(
    subject: Any, deterministic: bool | None, env: object, torso: Callable[..., Any] | None, env_kwargs: Json | None
) -> PlayerSetup:
    """Load the evaluated policy or controller, with the options of its environment."""
    if is_controller(subject):
        if env is None:
            raise ConfigError("env: a controller has no environment of its own; give env= in Python, or --env")
        objects = collect_user_objects(env, None, env_kwargs)
        name = registry.find(str(env)) if objects.env is None else registry.get_env_name(objects.env)
        run = run_from_dict({"env": name, "env_kwargs": env_kwargs or {}, "workers": 1, "copies": 1})
        return _enter_controller(subject, separate_large_arguments(run, objects), objects)
    if not isinstance(subject, Policy):
        policy = load(subject, env=env, torso=torso, env_kwargs=env_kwargs)
        return _enter_policy(policy, policy.run, policy.objects, deterministic)
    objects = replace(subject.objects, arguments=dict(subject.objects.arguments))
    run = subject.run
    if env is not None:
        objects = replace(objects, env=resolve_environment(env, borrow=bool(run.exclusive)))
        run = drop_foreign_arguments(run, objects)
    run = override_env_kwargs(run, objects, checkpoint.find_run_directory(subject.checkpoint), env_kwargs)
    return _enter_policy(subject, run, objects, deterministic)


def _enter_opponent(
    subject: Any, ours: PlayerSetup, deterministic: bool | None, torso: Callable[..., Any] | None
) -> PlayerSetup:
    """Load the other side of a comparison, for the environment and the seeds of `ours`."""
    if is_controller(subject):
        theirs = replace(_enter_controller(subject, ours.run, ours.objects), role=THEIRS)
        ours.objects = theirs.objects  # both meet the same seeds, so their environments are made alike
        return theirs
    policy = subject if isinstance(subject, Policy) else load(subject, torso=torso)
    shared: Json = {name: vars(ours.run)[name] for name in SHARED_OPTIONS}
    if policy.needs_base or ours.run.base:
        ours.objects = replace(ours.objects, reads_environment=True)
    objects = replace(ours.objects, torso=policy.objects.torso, base=policy.objects.base, description=None)
    return replace(_enter_policy(policy, replace(policy.run, **shared), objects, deterministic), role=THEIRS)


def _plan_episodes(
    side: PlayerSetup, episodes: int | None, copies: int | None, max_steps: int, details: Details, scenarios: Scenarios
) -> Schedule:
    episodes = int(episodes or registry.find_family(side.objects.env or side.run.env).episodes)
    if exists_once(side.run, side.objects):
        return Schedule(episodes, replace(scenarios, streams=1), max_steps, details)
    # Nothing is known of the environment of a controller, which may be the client of a single simulator.
    simulators = side.policy.count_simulators(side.objects) if side.policy else int(copies is None)
    if simulators and copies:
        simulators = copies
    streams = min(copies or DEFAULT_STREAMS, episodes)
    return Schedule(episodes, replace(scenarios, streams=streams), max_steps, details, simulators)


def _run_controls(ours: PlayerSetup, theirs: PlayerSetup | None, schedule: Schedule) -> Control:
    """The other side plays a control experiment of its own if it has a controller, or if ours may show too little."""
    for side in filter(None, (ours, theirs)):
        side.keep_pristine()
    control = ours.run_control(schedule)
    if theirs is None or not (theirs.controllers or control.may_be_blind):
        return control
    return join_controls(control, theirs.run_control(_leave_out_files(schedule)))


def _leave_out_files(schedule: Schedule) -> Schedule:
    return replace(schedule, outputs=None, details=replace(schedule.details, trace_all=False))


def _play_both(ours: PlayerSetup, theirs: PlayerSetup | None, schedule: Schedule) -> dict[str, list[PlayedEpisode]]:
    if theirs is None:
        return _play(ours, schedule)
    described = ours.description
    is_single = described is not None and described.team is None and not described.two_players
    if schedule.control.staging.shares_environments and is_single:
        return _play(ours, schedule, theirs)
    return _play(ours, schedule) | _play_opponent(theirs, schedule)


def _play_mending_leaks(
    ours: PlayerSetup, theirs: PlayerSetup | None, schedule: Schedule
) -> tuple[dict[str, list[PlayedEpisode]], Schedule]:
    try:
        return _play_both(ours, theirs, schedule), schedule
    except ControllerChanged as change:
        schedule = replace(schedule, control=change.control)
        return _play_both(ours, theirs, schedule), schedule


def _play_opponent(theirs: PlayerSetup, schedule: Schedule) -> dict[str, list[PlayedEpisode]]:
    return _play(theirs, _leave_out_files(schedule))


@contextmanager
def _show_progress(name: str, played: list[PlayedEpisode], schedule: Schedule) -> Iterator[None]:
    """Print lines of progress on standard error, if the block takes long."""
    finished = threading.Event()

    def report_progress() -> None:
        wait = FIRST_PROGRESS_SECONDS
        while not finished.wait(wait):
            limit = f"an episode is cut after {schedule.max_steps:,} steps"
            returns = list_returns(played[:])
            state = f"mean return {format_figure(fmean(returns))}" if returns else limit
            print(f"{name}: {len(played)} of {schedule.episodes} episodes; {state}", file=sys.stderr, flush=True)
            wait = PROGRESS_SECONDS

    threading.Thread(target=report_progress, daemon=True).start()
    try:
        yield
    finally:
        finished.set()


def _play(side: PlayerSetup, schedule: Schedule, guest: PlayerSetup | None = None) -> dict[str, list[PlayedEpisode]]:
    played: dict[str, list[PlayedEpisode]] = {each.role: [] for each in (side, guest) if each is not None}
    try:
        with _show_progress(side.name, played[side.role], schedule), closing(side.play(schedule, guest)) as rounds:
            for role, episodes in rounds:
                played[role] += episodes
    finally:
        if side.policy is not None:
            side.policy.reset()
    return {role: sort_episodes(episodes, schedule) for role, episodes in played.items()}


def _play_baselines(ours: PlayerSetup, schedule: Schedule, longest: int) -> dict[PlayerId, list[PlayedEpisode]]:
    assert ours.description is not None
    makers: dict[PlayerId, players.MakePlayer] = {PlayerId(Role.RANDOM, players.RANDOM_PLAY): players.Player}
    for index, (name, action) in enumerate(players.list_constant_actions(ours.description).items()):
        makers[PlayerId(Role.CONSTANT, name, index)] = functools.partial(players.ConstantPlayer, action)
    # A baseline may never reach the goal that ends an episode.
    limit = min(schedule.max_steps, max(MIN_BASELINE_STEPS, BASELINE_LENGTH_FACTOR * longest))
    schedule = replace(schedule, outputs=None, max_steps=limit, details=Details())
    sides = {
        each: PlayerSetup(each.name, ours.run, ours.objects, make, role=each.name) for each, make in makers.items()
    }
    return {player: _play(side, schedule)[side.role] for player, side in sides.items()}


def _add_training_episodes(
    record: TestRecord, ours: PlayerSetup, theirs: PlayerSetup, schedule: Schedule
) -> TestRecord:
    """As a verdict does, show whether the catastrophes of training are scenarios that are hard for both sides."""
    if ours.policy is None or exists_once(ours.run, ours.objects):
        return record
    training = select_split(ours.policy.run, "train")
    with suppress(SlipstreamError):  # the catastrophes then stay the policy's own
        units = number_units(list_scenarios(training, ours.objects))
        if not (units and Assessment(record).needs_training_episodes([FINAL])):
            return record
        data: Json = {"scenarios": training.scenarios, "env_kwargs": training.env_kwargs}
        ours, theirs = (replace(side, run=replace(side.run, **data)) for side in (ours, theirs))
        schedule = replace(
            _leave_out_files(schedule),
            episodes=min(MANY_EPISODES, len(units)),
            max_steps=training.time_limit or schedule.max_steps,
            control=Control(schedule.control.staging),
        )
        played = _play_both(ours, theirs, schedule)
        plays = {
            player: replace(record.plays[player], training_episodes=record_episodes(played[role], units))
            for player, role in ((FINAL, OURS), (record.opponents[0], THEIRS))
        }
        return replace(record, plays=record.plays | plays)
    return record


def _summarize(
    side: PlayerSetup, played: list[PlayedEpisode], estimate: Estimate, place: str, schedule: Schedule
) -> Evaluation:
    if isinstance(player := side.player, players.PolicyPlayer):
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
    return explain_evaluation_gap(evaluation.returns, returns, evaluation.loops)


def play_shared_episodes(policy: Policy, episodes: int | None, seed: int) -> tuple[list[PlayedEpisode], str]:
    """Play the test data so that the episodes of several policies pair by key or unit; raises as `evaluate`.

    Returns:
        The episodes, and the control experiment's objection to them.
    """
    run = replace(policy.run, env_kwargs=policy.run.env_kwargs | policy.run.evaluate_env_kwargs)
    side = _enter_policy(policy, select_split(run, "test"), policy.objects, None)
    episodes = yardstick.count_episodes(side.run, side.objects, episodes, is_given=False)
    horizon = run.evaluate_time_limit or MAX_EPISODE_STEPS
    schedule = _plan_episodes(side, episodes, None, horizon, Details(), Scenarios(seed))
    schedule = replace(schedule, paired=True, width=-(-schedule.episodes // ROUNDS))
    announce_steps(side.run, side.objects, "compare", f"the actions of {schedule.episodes} episodes")
    with use_one_thread(needs_torch=not policy.compiled), _keep_global_generators():
        schedule = replace(schedule, control=_run_controls(side, None, schedule))
        played, schedule = _play_mending_leaks(side, None, schedule)
    require_completed(played[OURS], side.name)
    units = number_units(list_scenarios(side.run, side.objects))
    return record_episodes(keep_independent(played, [OURS])[OURS], units), schedule.control.objection


def measure(policy: Policy, options: Run, episodes: int, copies: int | None = None) -> Evaluation:
    """Evaluate a loaded policy in the environment of `options`, without a control experiment or any output."""
    side = _enter_policy(policy, options, policy.objects, None)
    schedule = _plan_episodes(
        side, episodes, copies, get_step_limit(options), Details(ranges=True), Scenarios(options.seed)
    )
    played = [episode for _, ended in side.play(schedule) for episode in ended]
    assessment = Assessment(record_evaluation(side, None, {OURS: played}, {}, schedule, None))
    return add_findings(_summarize(side, played, assessment.estimates[FINAL], "", schedule), assessment, "policy")
