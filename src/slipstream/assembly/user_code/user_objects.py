"""Stores and restores a run's Python objects: environment, torso, registrations and arguments."""

from __future__ import annotations

import functools
import json
import os
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import cloudpickle

from slipstream.assembly.networks.network_source import (
    IN_PYTHON,
    NetworkSource,
    choose_own_code,
    import_definition,
    make_bonus_source,
)
from slipstream.assembly.user_code.own_code import list_options, list_own_code
from slipstream.assembly.user_code.stored_program import (
    add_restored_settings,
    open_program,
    restore_program,
    undo_restoration,
)
from slipstream.config.protection.trust import seal_run
from slipstream.config.run import Run
from slipstream.config.user_code import arguments
from slipstream.config.user_code.pinned_sources import PinnedSources, read_code
from slipstream.config.user_code.source_files import relocate_sources
from slipstream.config.user_code.user_objects import ControllerSample, UserObjects
from slipstream.config.values import KWARGS, Json
from slipstream.envs import factories, registry
from slipstream.envs.core import instances
from slipstream.envs.core.layers import is_instance
from slipstream.envs.identity import module_state, registrations
from slipstream.envs.identity.user_modules import find_reached_code, is_users_module, list_players
from slipstream.envs.signatures import list_keywords
from slipstream.errors import ConfigError, abbreviate_value, explain_read_errors
from slipstream.store import checkpoint
from slipstream.store.segments_file import read_segments
from slipstream.warning import warn

EnvFactory = Callable[..., Any]
FILE = "given.json"  # in a run's directory: where its callables are
SAMPLE_FILE = "controller.json"  # likewise the sample of the controller of `base`


def resolve_environment(
    env: Any, kwargs: dict[str, Any] | None = None, borrow: bool = False
) -> str | EnvFactory | None:
    """Prepare an environment for the registry: a name stays, and an object or `lambda: env` becomes an `Instance`.

    Raises:
        ConfigError: it is none of these, or an object together with arguments.
    """
    if env is None or isinstance(env, str | instances.Instance):
        return env
    instances.refuse_vectorized(env)
    existing = env if is_instance(env) else instances.find_captured_environment(env, kwargs or {})
    if existing is not None:
        if kwargs:
            instances.Instance(existing, borrow=True)(**kwargs)
        return instances.Instance(existing, borrow)
    if not callable(env):
        raise ConfigError(
            f"env: {type(env).__name__} is not an environment; give an id, 'file.py:Name', a class, a function that "
            "makes "
            "one, or an environment"
        )
    return env  # type: ignore[no-any-return]


def collect_user_objects(
    env: Any, torso: Any, kwargs: dict[str, Any] | None = None, borrow: bool = False
) -> UserObjects:
    """Collect a new run's callables, and the environments that this process has registered."""
    undo_restoration()
    factory = None if isinstance(env, str) else resolve_environment(env, kwargs, borrow)
    return UserObjects(
        factory, torso, registrations.list_user_registrations(), module_state=module_state.capture(factory or env)
    )


def find_unsendable(objects: UserObjects, **others: object) -> str:
    """Say which of the user's objects cannot be pickled for a worker process; the text is empty if all can."""
    part = "network" if isinstance(objects.torso, NetworkSource) else "torso"
    own = {"env": objects.env, part: objects.torso, "init": objects.controller, "base": objects.base}
    own["explore"] = objects.bonus
    for name, thing in (own | objects.arguments | objects.anchors | others).items():
        try:
            cloudpickle.dumps(thing)
        except Exception as error:
            return f"{name} cannot be pickled ({error})"
    return ""


def capture_modules(run: Run, objects: UserObjects) -> UserObjects:
    """Return the objects with the module settings of a stored run's environment; raises as `restore_program`."""
    restore_program(run, objects)
    env = objects.env.place["import"] if isinstance(objects.env, Remembered) else objects.env or run.env
    state = add_restored_settings(module_state.capture(env), run, objects)
    return capture_further_modules(replace(objects, module_state=state), list_options(run))


def pin_sources(run: Run, objects: UserObjects) -> UserObjects:
    """Add the user's files that the environment and the controllers reach. A cluster gets its copy by itself."""
    if run.cluster:
        return objects
    env = objects.env.place["import"] if isinstance(objects.env, Remembered) else objects.env or run.env
    things = [env, *list_players(run, objects), *_list_bonus(run, objects)]
    places = [thing.rpartition(":")[0] for thing in things if isinstance(thing, str)]
    by_file = [module for module in factories.FILE_MODULES.values() if module.__file__ in places]
    modules = filter(is_users_module, find_reached_code([*things, *by_file]).modules.values())
    files = {str(module.__file__) for module in modules} | {place for place in places if place.endswith(".py")}
    sources = PinnedSources()
    for file in files:
        with suppress(OSError):  # a worker reports a file that is missing
            sources[os.path.realpath(file)] = read_code(file)
    return replace(objects, sources=sources)


def _list_bonus(run: Run, objects: UserObjects) -> list[object]:
    if objects.bonus is not None:
        return [objects.bonus()]
    is_named = run.has_own_bonus and not run.explore.endswith(IN_PYTHON)
    return [make_bonus_source(run.explore).name] if is_named else []


def require_imported_code(backend: str, objects: UserObjects) -> None:
    """Raise ConfigError if worker processes would import other code than this program has."""
    if backend == "process" and objects.module_state is not None and objects.module_state.edited:
        raise ConfigError(
            f"{', '.join(objects.module_state.edited)}: the file has changed since this program imported it, so "
            "workers would run other code; reload the module with importlib.reload, or restart the program"
        )


def capture_further_modules(objects: UserObjects, options: Json) -> UserObjects:
    """Add the module settings of the user's code beside the environment, such as controllers and networks."""
    if objects.module_state is None:
        return objects
    return replace(objects, module_state=module_state.extend(objects.module_state, list_own_code(objects, options)))


def separate_large_arguments(run: Run, objects: UserObjects) -> Run:
    """The run with large and unstorable arguments of its environment moved to `objects`."""
    moved: Json = {name: arguments.separate_arguments(getattr(run, name), objects.arguments, name) for name in KWARGS}
    return replace(run, **moved)


def locate_callables(made: UserObjects) -> dict[str, Json]:
    """Return the import path and the place of definition of the given environment, and network or torso."""
    things = {"env": made.env, "network" if isinstance(made.torso, NetworkSource) else "torso": made.torso}
    return {name: _locate_callable(thing) for name, thing in things.items() if thing is not None}


def name_own_code(objects: UserObjects) -> dict[str, str]:
    """Return the option that names the user's network or torso in a configuration."""
    if objects.torso is None:
        return {}
    if isinstance(objects.torso, NetworkSource):
        forward = objects.torso.forward
        return {"network": objects.torso.name} | ({} if forward is None else {"forward": forward.name})
    path, defined = registrations.locate_definition(objects.torso)
    return {"own_torso": path or defined.partition(" of ")[0] + IN_PYTHON}


def restore_torso(name: str) -> Callable[..., Any] | None:
    """Import the torso of the option `own_torso`; raise ConfigError if that is not possible."""
    if name.endswith(IN_PYTHON):
        raise ConfigError(
            f"torso: this configuration is of a run with torso={name.removesuffix(IN_PYTHON)}, which cannot be "
            "imported here; give it as torso= in Python, or remove own_torso from the configuration"
        )
    return import_definition("torso", name) if name else None


def _locate_callable(thing: Any) -> Json:
    if isinstance(thing, Remembered):
        return thing.place
    if isinstance(thing, NetworkSource):
        return {"import": thing.name if thing.is_importable else None, "defined": thing.name}
    if isinstance(thing, str):
        return {"import": thing, "defined": thing, "name": True}
    if isinstance(thing, instances.Instance):
        return {"import": None, "defined": f"a {thing} object"}
    return dict(zip(("import", "defined"), registrations.locate_definition(thing), strict=True))


def write_user_objects(directory: Path, made: UserObjects, run: Run | None = None, saved: Json | None = None) -> None:
    """Save the locations of a run's callables, its registrations and large arguments; `saved` is for `find_code`."""
    registrations.write(directory, made.registered)
    if told := locate_callables(made):
        checkpoint.write_file(directory / FILE, json.dumps(told).encode())
    if made.base_sample is not None and run is not None and run.base:
        checkpoint.write_file(directory / SAMPLE_FILE, json.dumps(vars(made.base_sample)).encode())
    for name in KWARGS if run is not None else ():
        for path, data in arguments.list_missing_files(getattr(run, name), made.arguments, directory).items():
            path.parent.mkdir(exist_ok=True)
            checkpoint.write_file(path, data)
    seal_run(directory, saved=saved)


class Remembered:
    """A callable that a run was trained with. It is imported when it is needed, which loading a policy does not."""

    def __init__(self, directory: Path, option: str, place: Json) -> None:
        self.directory, self.option, self.place = directory, option, place
        self.__name__: str = place["defined"].partition(" of ")[0]

    def target(self) -> Any:
        """Import and return the remembered callable.

        Raises:
            ConfigError: it cannot be imported; says where it was.
        """
        if self.place["import"]:
            module, _, path = self.place["import"].rpartition(":")
            with suppress(ConfigError, AttributeError):
                return functools.reduce(getattr, path.split("."), factories.import_env_module(module, path))
        flag = ", or `--env FILE.py:NAME` on the command line" if self.option == "env" else ""
        raise ConfigError(
            f"{self.directory}: was trained with {self.option}={self.place['defined']}, which cannot be imported here; "
            f"give it as {self.option}= in Python{flag}"
        )

    def __call__(self, *args: object, **kwargs: object) -> Any:
        return self.target()(*args, **kwargs)


def restore_callables(directory: Path, option: str, place: Json) -> Any:
    """Restore a callable from the result of `locate_callables`, in the form that `UserObjects` holds."""
    return place["import"] if place.get("name") else Remembered(directory, option, place)


def load_user_objects(
    run: str | os.PathLike[str], env: object = None, torso: EnvFactory | None = None, once: bool = False
) -> UserObjects:
    """Load the Python objects with which a run was trained.

    Args:
        run: its directory, a checkpoint in it, or the result of `train`, which knows it by itself.
        env: takes the place of its environment: anything that `train` takes.
        torso: the torso's factory; if it is not given it is imported where it can be.
        once: the environment exists once, so an object is used and not copied.

    Raises:
        ConfigError: the run was trained with a torso that cannot be imported; says where it was.
    """
    directory = checkpoint.find_run_directory(Path(run))
    known = getattr(run, "given", None) or UserObjects()
    program = open_program(directory)
    registrations.read(directory)
    env = registry.find(env) if isinstance(env, str) else resolve_environment(env, borrow=once)
    made = UserObjects(
        env or known.env,
        torso or known.torso,
        registrations.list_user_registrations(),
        dict(known.arguments),
        controller=known.controller,
        against=known.against,
        anchors=known.anchors,
        base=known.base,
        bonus=known.bonus,
        base_sample=read_base_sample(directory),
        program=program,
    )
    try:
        told = json.loads((directory / FILE).read_text(encoding="utf-8"))
    except (OSError, ValueError):
        told = _read_recorded_callables(directory)
    if made.env is None and "env" in told:
        made = replace(made, env=restore_callables(directory, "env", told["env"]))
    if isinstance(made.torso, NetworkSource) and "network" not in told:
        raise ConfigError(f"network: {directory} was not trained with one")
    if not isinstance(made.torso, NetworkSource) and "network" in told:
        made = replace(made, torso=choose_own_code(made.torso, relocate_sources(told, directory)["network"]["defined"]))
    if made.torso is None and "torso" in told:
        made = replace(made, torso=Remembered(directory, "torso", told["torso"]).target())
    return made


def read_base_sample(directory: Path) -> ControllerSample | None:
    """Read the sample of a run's controller, if it has stored one; raises ConfigError if that is damaged."""
    file = directory / SAMPLE_FILE
    if not file.is_file():
        return None
    with explain_read_errors(f"{file}: damaged"):
        return ControllerSample(**json.loads(file.read_bytes()))


def drop_foreign_arguments(run: Run, objects: UserObjects) -> Run:
    """Leave out those of a run's arguments that the environment in its place gives itself, or has no parameter for."""
    env = objects.env
    if env is None or isinstance(env, instances.Instance) or not (run.env_kwargs or run.evaluate_env_kwargs):
        return run
    if registry.find_family(env).name not in ("python", "gymnasium") or env == run.env:
        return run
    name = env if isinstance(env, str) else registry.get_env_name(env)
    if isinstance(env, functools.partial):
        run = _drop_arguments(run, env.keywords)
    taken = list_keywords(registry.find_factory(env))
    if taken is None:
        return run
    foreign = (run.env_kwargs | run.evaluate_env_kwargs).keys() - taken
    if foreign:
        text = f"env: {name} does not get the run's {', '.join(sorted(foreign))}, for which it has no parameter"
        warn("option", text)
    return _drop_arguments(run, foreign)


def _drop_arguments(run: Run, names: Collection[str]) -> Run:
    return replace(
        run,
        env_kwargs={key: value for key, value in run.env_kwargs.items() if key not in names},
        evaluate_env_kwargs={key: value for key, value in run.evaluate_env_kwargs.items() if key not in names},
    )


def override_env_kwargs(run: Run, objects: UserObjects, directory: Path, kwargs: dict[str, Any] | None = None) -> Run:
    """The run with `kwargs` over its `env_kwargs`; `objects` gets the values of those that are in `directory`."""
    if kwargs is not None and not isinstance(kwargs, dict):
        raise ConfigError(f"env_kwargs: {abbreviate_value(kwargs)} is not a dictionary")
    if kwargs and isinstance(objects.env, instances.Instance):
        objects.env(**kwargs)
    if kwargs:
        run = separate_large_arguments(replace(run, env_kwargs={**run.env_kwargs, **kwargs}), objects)
    for name in KWARGS:
        lacking = {k: v for k, v in getattr(run, name).items() if getattr(v, "key", None) not in objects.arguments}
        objects.arguments.update(arguments.read(checkpoint.find_run_directory(directory), lacking))
    return run


def _read_recorded_callables(directory: Path) -> Json:
    """Read where the last segment has found the run's Python objects."""
    with suppress(OSError, ValueError, LookupError, TypeError):
        return dict(read_segments(directory)[-1]["given"])
    return {}
