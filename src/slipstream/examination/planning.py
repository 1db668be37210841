"""Gathers the resolver's inputs for a call: the request, the environment's facts and the machine."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from slipstream.assembly.environment import get_description
from slipstream.assembly.fine_tuning import source
from slipstream.assembly.fine_tuning.inheritance import inherit_options
from slipstream.assembly.networks import compute_path
from slipstream.assembly.networks.network_source import NetworkSource, choose_own_code, take_bonus
from slipstream.assembly.networks.own_network import get_findings
from slipstream.assembly.user_code.own_code import list_options
from slipstream.assembly.user_code.user_objects import (
    capture_further_modules,
    collect_user_objects,
    find_unsendable,
    name_own_code,
    restore_torso,
    separate_large_arguments,
)
from slipstream.config.facts import Access, Facts, Machine
from slipstream.config.files import run_from_dict
from slipstream.config.machine import count_usable_cores, measure_free_memory
from slipstream.config.options import Residual
from slipstream.config.request import Request, read_request
from slipstream.config.run import Run
from slipstream.config.run_options import EXTERNAL
from slipstream.config.tuning import RACES_GAINS, should_race_gains
from slipstream.config.user_code import arguments
from slipstream.config.user_code.user_objects import ControllerSample, UserObjects
from slipstream.config.values import KWARGS, Json
from slipstream.envs import registry
from slipstream.envs.batches.styles import count_batch_copies
from slipstream.envs.controllers.controller import (
    is_controller,
    make_name_absolute,
)
from slipstream.envs.core import instances
from slipstream.errors import ConfigError
from slipstream.examination import probe, same_closures
from slipstream.examination.given_players import check_base_of_policy, name_anchors, name_base, name_init, name_opponent
from slipstream.experience.logs.data_frames import is_data_frame, store_data_frame
from slipstream.experience.logs.steps import is_table
from slipstream.nets.kernels import library
from slipstream.nets.kernels.timing import time_gradient, time_overhead
from slipstream.planning.checks import check_section
from slipstream.planning.devices import MIN_IMAGE_FEATURES, choose_device
from slipstream.planning.env_limits import WORKER_MIB
from slipstream.planning.features import list_features
from slipstream.planning.own_network import PAIR, choose_algorithm
from slipstream.planning.plan import Plan
from slipstream.planning.refusals import Attempt, correct_refusals
from slipstream.planning.resolver import draft_run, is_derived, resolve, resolve_again
from slipstream.processes.launcher import Launcher
from slipstream.system.resources import count_threads_per_core
from slipstream.warning import warn

UNUSED_NOISE = 0.01  # a given level is not calibrated
OTHER_STEPS = "the same seed gives other observations or rewards in a worker process than in this program"
OTHER_CLOSURES = "a function has other values in its closure or its attributes in a worker process than in this program"
DIFFERENCE_REMEDY = (
    "A worker imports the modules of the simulator and the controller afresh, so make this program's changes to them, "
    "such as a patched method or a private setting, in env_kwargs or in the constructor of either"
)
OWN_CODE = ("network", "forward", "own_torso")
Examine = Callable[[Run, UserObjects], Facts]


def make_request(
    env: object,
    torso: Callable[..., object] | None,
    settings: Mapping[str, object],
    config: Run | None = None,
    preset: bool = True,
) -> tuple[Request, UserObjects]:
    """Split the arguments of `train` into a request and the Python objects that no file can hold."""
    settings = dict(settings)
    network, forward = settings.pop("network", None), settings.pop("forward", None)
    bonus = take_bonus(settings)
    request = read_request(env if isinstance(env, str) else None, settings, config, preset)
    request, torso = _take_own_code(request, choose_own_code(torso, network), forward)
    borrow = request.exclusive and request.stated.get("backend") != "process"
    kwargs = request.stated.get("env_kwargs", request.config.env_kwargs if request.config else None)
    objects = collect_user_objects(request.env if env is None else env, torso, kwargs, borrow)
    objects = replace(objects, bonus=bonus)
    for option, name_player in (("against", name_opponent), ("base", name_base), ("pool.anchors", name_anchors)):
        if option in request.stated:
            name, objects = name_player(request.stated[option], objects)
            request = request.with_arguments({option: name})
    return request if objects.env is None else replace(request, env=registry.get_env_name(objects.env)), objects


def _name_own_code(run: Run) -> Json:
    return {"network": run.network, "forward": run.forward, "own_torso": run.own_torso}


def _take_own_code(
    request: Request, given: Callable[..., object] | None, forward: object
) -> tuple[Request, Callable[..., object] | None]:
    """Take the network or the torso that a configuration names, unless the call gives one."""
    named = _name_own_code(request.config or Run()) | request.stated
    if given is None:
        given = choose_own_code(None, named.get("network")) or restore_torso(named.get("own_torso", ""))
    if not (isinstance(given, NetworkSource) and given.forward):
        forward = forward or named.get("forward")
    given = choose_own_code(given, None, forward)
    request = replace(
        request,
        arguments={name: value for name, value in request.arguments.items() if name not in OWN_CODE},
        file={name: value for name, value in request.file.items() if name not in OWN_CODE},
        config=request.config and replace(request.config, network="", forward="", own_torso=""),
    )
    if isinstance(torso := request.stated.get("net.torso"), str) and ".py:" in torso:
        request = request.with_arguments({"net.torso": make_name_absolute(torso)})
    if isinstance(given, NetworkSource) and given.is_instance and request.stated.get("network_kwargs"):
        raise ConfigError(f"network_kwargs: {given.title} is an instance, which is already constructed; give its class")
    if isinstance(given, NetworkSource) and request.config is None and "algorithm" not in request.stated:
        request = request.with_arguments({"algorithm": choose_algorithm(given.name)})
    return request, given


def make_plan(request: Request, objects: UserObjects, examine: Examine | None = None) -> Plan:
    """Return the plan of `plan_run` alone, for a caller that trains nothing."""
    return plan_run(request, objects, examine=examine)[0]


def plan_run(
    request: Request, objects: UserObjects, launcher: Launcher | None = None, examine: Examine | None = None
) -> tuple[Plan, UserObjects]:
    """Resolve a request on this machine, after random play if its configuration is derived.

    Args:
        request: what the user asks for.
        objects: what the run is given in Python; they are returned with those that the options hold.
        launcher: starts the process that examines the environment.
        examine: finds the facts of the environment, in the place of that process.

    Raises:
        ConfigError: an unknown option or environment, or an environment that cannot be trained.
        RunFailed: the environment cannot be made.
    """
    file, objects = _prepare_options(request.file, objects)
    given, objects = _prepare_options(request.arguments, objects)
    request = replace(
        request,
        env=registry.find(request.env) if objects.env is None else request.env,
        file=file,
        arguments=given,
    )
    if request.config is not None:
        overridden: Json = {name: {} for name in KWARGS if name in request.stated}
        request = replace(request, config=separate_large_arguments(replace(request.config, **overridden), objects))
    inherited, objects = _inherit_options(request, objects)
    request = _spare_bounded_plant(replace(request, inherited=inherited))
    if request.config is None and not request.exclusive and should_race_gains(request.stated):
        request = request.with_arguments(RACES_GAINS)
    options = (list_options(request.config) if request.config else {}) | request.stated
    objects = capture_further_modules(objects, options)
    is_auto = request.stated.get("device", request.config and request.config.device) == "auto"
    if is_auto:
        request = request.with_arguments({"device": "cpu"})
    access, facts = find_access(request, objects), None
    if code := same_closures.list_code_with_closures(objects, options):
        run = _make_probe_run(request, access)
        if run.backend == "process" and same_closures.do_closures_differ(code, run, objects, launcher):
            request, objects = _move_workers_to_threads(request, objects, OTHER_CLOSURES)
    has_base = request.stated.get("base", request.config and request.config.base)
    if is_derived(request, access) or is_auto or has_base:
        examine = examine or partial(probe.measure_facts, launcher=launcher, algorithm=request.stated.get("algorithm"))
        facts = examine(_make_probe_run(request, access), objects)
        if facts.differs_in_workers:
            request, objects = _move_workers_to_threads(request, objects, OTHER_STEPS)
            facts = examine(_make_probe_run(request, access), objects)
        if facts.base is not None and facts.base.sample:
            objects = replace(objects, base_sample=ControllerSample(*facts.base.sample))
    request = _note_recurrent_q_network(request, access, objects)
    machine = describe_machine()
    with correct_refusals(Attempt(request, access, facts, machine)):
        plan = resolve(request, access, facts, machine)
    return _place_learner(plan, facts) if is_auto and facts else plan, objects


def _note_recurrent_q_network(request: Request, access: Access, objects: UserObjects) -> Request:
    """The plan of a replay buffer depends on whether the user's network has a state, so that is examined first."""
    if not isinstance(objects.torso, NetworkSource) or objects.torso.name.startswith(PAIR) or request.config:
        return request
    run = replace(draft_run(request, access), network=objects.torso.name)
    if not (run.has_replay and run.traits.by_value):
        return request
    run = replace(run, normalize_observations=bool(request.stated.get("normalize_observations")))
    with suppress(ConfigError):  # the run's own examination reports it
        form = get_findings(run, objects, get_description(run, objects))["form"]
        if form["state"] or form["declared"]:
            return request.with_arguments({"net.is_own_recurrent": True})
    return request


def _spare_bounded_plant(request: Request) -> Request:
    """A user who bounds the corrections may have a real plant, so nothing is perturbed unasked."""
    config = request.config
    is_bounded = request.fixed.get("residual.limit") or request.stated.get("residual.noise")
    if config is not None and config.stress is None:
        is_bounded = is_bounded or config.residual.limit or config.residual.noise
    return request.with_arguments({"stress": False}) if is_bounded and request.stated.get("stress") is None else request


def _move_workers_to_threads(request: Request, objects: UserObjects, why: str) -> tuple[Request, UserObjects]:
    """Only the user's own process has the simulator that the user means."""
    if request.stated.get("backend") or request.stated.get("cluster") or request.stated.get("keep_open"):
        raise ConfigError(f"env: {why}. {DIFFERENCE_REMEDY}, or train with backend='thread' on this machine")
    warn("speed", f"{why}. So the workers are threads of this process, which is slower. {DIFFERENCE_REMEDY}")
    return request.with_arguments({"backend": "thread"}), replace(objects, is_local=True)


def _place_learner(plan: Plan, facts: Facts) -> Plan:
    """Decide `device: auto` by the size of the network that the plan for the CPU has."""
    is_custom = plan.access.own_torso or "." in plan.run.net.torso
    has_large_images = facts.images and facts.features >= MIN_IMAGE_FEATURES
    compiled = plan.machine.compiles(plan.run)
    device, reason = choose_device(plan.run, facts.features, is_custom or has_large_images, compiled)
    if device != "cpu":
        plan = resolve_again(plan, {"device": device})
    return replace(plan, layout_notes=(*plan.layout_notes, f"device auto is {device}, as {reason}"))


def describe_machine() -> Machine:
    """Describe this machine; only those cores count whose workers fit into the memory."""
    kernels = library.find()
    free = measure_free_memory()
    cores = max(1, min(count_usable_cores(), int(free // WORKER_MIB)))
    missing = kernels if isinstance(kernels, str) else ""
    return Machine(
        cores, missing, compute_path.covers_original, free, time_gradient, count_threads_per_core(), time_overhead
    )


def find_access(request: Request, objects: UserObjects) -> Access:
    """Find how workers can get at the environment, without opening it."""
    access = Access(
        by_id=objects.env is None and not registry.is_python(request.env),
        own_torso=objects.torso is not None,
        own_names=tuple(name_own_code(objects).items()),
        most_copies=registry.find_family(objects.env or request.env).copies,
    )
    if isinstance(env := objects.env, instances.Instance) and env.borrowed:
        why = env.why_borrowed or "it is an object, with workers=1 and copies=1"
        return replace(access, borrowed=why, borrowed_copies=count_batch_copies(env.env) or 1)
    return replace(access, unsendable=find_unsendable(objects))


def _inherit_options(request: Request, objects: UserObjects) -> tuple[Json, UserObjects]:
    """Return the options that follow from what `init` names."""
    init = request.stated.get("init")
    if init and (objects.controller or is_controller(init)):
        return {"teacher": "controller"}, objects
    if init and (is_table(init) or init.endswith(".npz")):
        return {"teacher": "log", "cloning_steps": 0}, objects
    if request.config is not None:
        return {} if init is None else {"teacher": None, "cloning_steps": 0}, objects
    if not init:
        return {}, objects
    start = source.read(init)
    options = inherit_options(start, request.stated, request.env == EXTERNAL)
    if options.get("teacher"):
        objects = check_base_of_policy("init", Path(init), objects.base, objects)
        limit = start.options.get("residual", {}).get("limit")
        if limit and "residual.limit" not in request.stated:
            raise ConfigError(
                f"init: its residual.limit of {limit:g} would not hold for the network that is distilled from it; give "
                "base too to keep the limit, or residual.limit=0 to allow any action"
            )
    return options, objects


def _prepare_options(options: Json, objects: UserObjects) -> tuple[Json, UserObjects]:
    """Replace Python objects by names: `init`, tables, and the environment's large and unstorable arguments."""
    tables = [name for name in ("init", "replay.demonstrations") if is_data_frame(options.get(name))]
    options = options | {name: str(store_data_frame(options[name])) for name in tables}
    if (init := options.get("init")) is not None and not (isinstance(init, str) and not init):
        options["init"], objects = name_init(init, objects)
    for name in KWARGS:
        if isinstance(options.get(name), dict):
            options[name] = arguments.separate_arguments(arguments.decode(options[name]), objects.arguments, name)
    return options, objects


def _make_probe_run(request: Request, access: Access) -> Run:
    """Return the options under which the environment is examined."""
    run = draft_run(request, access)
    _check_bounds(run, request.stated)
    if (
        is_derived(request, access) and "algorithm" not in request.inherited | request.stated
    ):  # PPO takes every action space
        run = run_from_dict({"algorithm": "ppo"}, run)
    copies = min(run.copies, access.most_copies or run.copies)
    # The environment is examined without the controller around it, and gets no noise that training will not have.
    has_output_noise = run.residual.form in ("output", "choice")
    noise = run.residual.noise if has_output_noise else UNUSED_NOISE
    residual = Residual(form="none", noise=noise, limit=run.residual.limit, parameters=run.residual.parameters)
    residual = replace(residual, races_gains=run.residual.races_gains)
    return replace(run.without_perturbations().without_encoding(), copies=copies, residual=residual)


def _check_bounds(run: Run, stated: Json) -> None:
    """Refuse a bound on the actions that could not hold, before the examination has sent any to the plant."""
    check_section(run, "residual")
    if stated.get("residual.noise") and run.residual.form == "none":
        raise ConfigError(f"residual.noise: {run.residual.noise} is for residual.form output, choice or input")
    if stated.get("residual.noise") and run.adds_ucb_to_q_values:
        raise ConfigError(
            f"residual.noise: {run.residual.noise} cannot bound explore ucb, whose bonus overrules the controller in "
            f"{run.algorithm}; use explore rnd, or explore counts"
        )
    for feature in list_features(run):
        if feature.SECTION == "residual":
            feature.check_options()
