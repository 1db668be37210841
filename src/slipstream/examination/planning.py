"""Gathers the resolver's inputs for a call: the request, the environment's facts and the machine."""

from __future__ import annotations

import inspect
import os
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from gymnasium.vector import VectorEnv

from slipstream.assembly import compute_path
from slipstream.assembly.fine_tuning import source
from slipstream.assembly.fine_tuning.inheritance import inherit_options
from slipstream.assembly.user_objects import collect_user_objects, find_unsendable, separate_large_arguments
from slipstream.config import arguments
from slipstream.config.facts import Access, Facts, Machine
from slipstream.config.files import run_from_dict
from slipstream.config.machine import count_usable_cores, measure_free_memory
from slipstream.config.request import Request, read_request
from slipstream.config.run import EXTERNAL, LocalValue, Residual, Run, UserObjects
from slipstream.config.user_objects import ControllerSample
from slipstream.config.values import KWARGS, Json
from slipstream.envs import registry
from slipstream.envs.controllers import (
    bind_controller,
    check_controller,
    is_controller,
    make_name_absolute,
    name_controller,
    reads_environment,
)
from slipstream.envs.core import instances, registrations
from slipstream.errors import ConfigError, abbreviate_value
from slipstream.examination import probe
from slipstream.experience.logs.data_frames import is_data_frame, store_data_frame
from slipstream.experience.logs.steps import is_table
from slipstream.nets import policy_file
from slipstream.nets.kernels import library
from slipstream.nets.kernels.timing import time_gradient
from slipstream.planning.devices import MIN_IMAGE_FEATURES, choose_device
from slipstream.planning.env_limits import WORKER_MIB
from slipstream.planning.plan import Plan
from slipstream.planning.resolver import draft_run, is_derived, resolve, resolve_again
from slipstream.policies.loading import load
from slipstream.policies.policy import Policy
from slipstream.processes.launcher import Launcher
from slipstream.store import checkpoint
from slipstream.system.resources import count_threads_per_core

UNUSED_NOISE = 0.01  # a given level is not calibrated
Examine = Callable[[Run, UserObjects], Facts]


def make_request(
    env: object,
    torso: Callable[..., object] | None,
    settings: Mapping[str, object],
    base: Run | None = None,
    preset: bool = True,
) -> tuple[Request, UserObjects]:
    """Split the arguments of `train` into a request and the Python objects that no file can hold."""
    request = read_request(env if isinstance(env, str) else None, settings, base, preset)
    borrow = request.exclusive and request.stated.get("backend") != "process"
    kwargs = request.stated.get("env_kwargs", request.base.env_kwargs if request.base else None)
    objects = collect_user_objects(request.env if env is None else env, torso, kwargs, borrow)
    if "against" in request.stated:
        request = request.with_arguments({"against": name_opponent(request.stated["against"], objects)})
    if "base" in request.stated:
        request = request.with_arguments({"base": name_base(request.stated["base"], objects)})
    return request if objects.env is None else replace(request, env=registry.get_env_name(objects.env)), objects


def make_plan(
    request: Request, objects: UserObjects, launcher: Launcher | None = None, examine: Examine | None = None
) -> Plan:
    """Resolve a request on this machine, after random play if its configuration is derived.

    Args:
        request: what the user asks for.
        objects: what the run is given in Python; large arguments of the environment are added to it.
        launcher: starts the process that examines the environment.
        examine: finds the facts of the environment, in the place of that process.

    Raises:
        ConfigError: an unknown option or environment, or an environment that cannot be trained.
        RunFailed: the environment cannot be made.
    """
    request = replace(
        request,
        env=registry.find(request.env) if objects.env is None else request.env,
        file=_prepare_options(request.file, objects),
        arguments=_prepare_options(request.arguments, objects),
    )
    if request.base is not None:
        overridden: Json = {name: {} for name in KWARGS if name in request.stated}
        request = replace(request, base=separate_large_arguments(replace(request.base, **overridden), objects))
    request = replace(request, inherited=_inherit_options(request, objects))
    is_auto = request.stated.get("device", request.base and request.base.device) == "auto"
    if is_auto:
        request = request.with_arguments({"device": "cpu"})
    access, facts = find_access(request, objects), None
    has_base = request.stated.get("base", request.base and request.base.base)
    if is_derived(request, access) or is_auto or has_base:
        run = _make_probe_run(request, access)
        facts = (
            examine(run, objects)
            if examine
            else probe.measure_facts(run, objects, launcher, request.stated.get("algorithm"))
        )
        if facts.base is not None and facts.base.sample:
            objects.base_sample = ControllerSample(*facts.base.sample)
    plan = resolve(request, access, facts, describe_machine())
    return _place_learner(plan, facts) if is_auto and facts else plan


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
    return Machine(cores, missing, compute_path.covers_original, free, time_gradient, count_threads_per_core())


def find_access(request: Request, objects: UserObjects) -> Access:
    """Find how workers can get at the environment, without opening it."""
    access = Access(
        by_id=objects.env is None and not registry.is_python(request.env),
        own_torso=objects.torso is not None,
        most_copies=registry.find_family(objects.env or request.env).copies,
    )
    if isinstance(env := objects.env, instances.Instance) and env.borrowed:
        why = env.why_borrowed or "it is an object, with workers=1 and copies=1"
        return replace(access, borrowed=why, borrowed_copies=env.env.num_envs if isinstance(env.env, VectorEnv) else 1)
    return replace(access, unsendable=find_unsendable(objects))


def _inherit_options(request: Request, objects: UserObjects) -> Json:
    """Return the options that follow from what `init` names."""
    init = request.stated.get("init")
    if init and (objects.controller or is_controller(init)):
        return {"teacher": "controller"}
    if init and (is_table(init) or init.endswith(".npz")):
        return {"teacher": "log", "cloning_steps": 0}
    if request.base is not None:
        return {} if init is None else {"teacher": None, "cloning_steps": 0}
    if not init:
        return {}
    options = inherit_options(source.read(init), request.stated, request.env == EXTERNAL)
    if options.get("teacher"):
        _check_base_of_policy("init", Path(init), objects.base, objects)
    return options


def _check_base_of_policy(option: str, path: Path, base: object, objects: UserObjects) -> None:
    """Refuse a policy that would play without its controller, or with another one; that may read the environment."""
    if policy_file.is_policy_file(path):
        name = policy_file.read(path).options.get("base")
    else:
        name = checkpoint.read_stored_policy(path).state["config"].get("base")
    if not name:
        return
    policy = load(path, torso=objects.torso, base=base)
    if not policy.needs_base:
        return
    if policy.objects.base is None and not is_controller(policy.run.base):
        remedy = "ss.load(PATH, base=CONTROLLER)" if option == "against" else "the result of its ss.train"
        raise ConfigError(f"{option}: {path} needs the controller {name}, which cannot be imported here; give {remedy}")
    objects.reads_environment |= reads_environment(policy.objects.base or policy.run.base)


def _name_init(init: object, objects: UserObjects) -> str:
    """Return the name by which any process finds what `init` was given; a controller is added to `objects`."""
    if not isinstance(init, str) and is_controller(init):
        objects.controller = _adopt_controller(init, objects)
        return _locate_controller(init, objects.controller)
    if isinstance(init, str) and is_controller(init):
        objects.reads_environment |= reads_environment(init)
        return make_name_absolute(init)
    if not isinstance(init, str | os.PathLike):
        raise ConfigError(
            f"init: {type(init).__name__} is not a path, a controller or a DataFrame; `policy.save(FILE)` makes a file "
            "of a policy"
        )
    given: UserObjects | None = getattr(init, "given", None)  # of the result of `train`
    if given is not None and given.base is not None and objects.base is None:
        objects.base = given.base
        objects.reads_environment |= given.reads_environment
    return str(Path(init).expanduser().absolute())


def name_opponent(against: object, objects: UserObjects) -> str:
    """Check what `against` was given, and return its name in the configuration; an object is added to `objects`.

    Raises:
        ConfigError: it is no controller and no policy, or cannot be loaded.
    """
    if against is None or against == "":
        return ""
    given: UserObjects | None = getattr(against, "given", None)  # of the result of `train`
    if given is not None and (given.base is not None or given.torso is not None):  # its path would not find them
        against = load(against)  # type: ignore[arg-type]
    if isinstance(against, Policy):
        objects.against = LocalValue(against)
        return str(against.checkpoint.absolute())
    if isinstance(against, str) and is_controller(against):
        check_controller(_adopt_controller(against, objects))
        return make_name_absolute(against)
    if isinstance(against, str | os.PathLike):
        path = Path(against).expanduser().absolute()
        try:
            policy_file.read(path) if policy_file.is_policy_file(path) else checkpoint.read_stored_policy(path)
        except ConfigError as error:
            raise ConfigError(f"against: {error}; give a run, a policy file, or a controller as FILE.py:NAME") from None
        _check_base_of_policy("against", path, None, objects)
        return str(path)
    if not is_controller(against):
        raise ConfigError(f"against: {abbreviate_value(against)} is not a controller, a run, a policy or a policy file")
    objects.against = LocalValue(_adopt_controller(against, objects))
    check_controller(objects.against.value)
    return _locate_controller(against, objects.against.value)


def name_base(base: object, objects: UserObjects) -> str:
    """Check what `base` was given, and return its name in the configuration; an object is added to `objects`.

    Raises:
        ConfigError: it is no controller.
    """
    if base is None or (isinstance(base, str) and not base):
        return ""
    if not is_controller(base):
        raise ConfigError(
            f"base: {abbreviate_value(base)} is not a controller; give a function, a class or FILE.py:NAME. A run or a "
            "policy is for init"
        )
    adopted = _adopt_controller(base, objects)
    check_controller(adopted)
    if isinstance(base, str):
        return make_name_absolute(base)
    objects.base = adopted
    return _locate_controller(base, adopted)


def _adopt_controller(controller: Any, objects: UserObjects) -> Any:
    """Return the controller that reads the environment of its own episode."""
    bound = bind_controller(controller, objects.env)
    objects.reads_environment |= bound is not controller or reads_environment(controller)
    return bound


def _locate_controller(controller: Any, adopted: object) -> str:
    """Return the import path of a function or class; an object, its methods and a bound copy have only a name."""
    if adopted is controller and (inspect.isfunction(controller) or inspect.isclass(controller)):
        return registrations.locate_definition(controller)[0] or name_controller(controller)
    return name_controller(controller)


def _prepare_options(options: Json, objects: UserObjects) -> Json:
    """Replace Python objects by names: `init`, tables, and the environment's large and unstorable arguments."""
    tables = [name for name in ("init", "replay.demonstrations") if is_data_frame(options.get(name))]
    options = options | {name: str(store_data_frame(options[name])) for name in tables}
    if (init := options.get("init")) is not None and not (isinstance(init, str) and not init):
        options["init"] = _name_init(init, objects)
    for name in KWARGS:
        if isinstance(options.get(name), dict):
            options[name] = arguments.separate_arguments(arguments.decode(options[name]), objects.arguments, name)
    return options


def _make_probe_run(request: Request, access: Access) -> Run:
    """Return the options under which the environment is examined."""
    run = draft_run(request, access)
    if (
        is_derived(request, access) and "algorithm" not in request.inherited | request.stated
    ):  # PPO takes every action space
        run = run_from_dict({"algorithm": "ppo"}, run)
    copies = min(run.copies, access.most_copies or run.copies)
    # The environment is examined without the controller around it, and gets no noise that training will not have.
    has_output_noise = run.residual.form == "output"
    residual = Residual("none", run.residual.noise if has_output_noise else UNUSED_NOISE, run.residual.limit)
    return replace(run, copies=copies, observation_offset=(), observation_scale=(), residual=residual)
