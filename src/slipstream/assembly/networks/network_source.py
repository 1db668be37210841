"""What `network=` was given, in a form that a worker imports only if it needs the module."""

from __future__ import annotations

import functools
import os
import pickle
import re
import sys
import warnings
from collections.abc import Callable, Mapping
from contextlib import nullcontext, suppress
from copy import copy
from typing import Any

from slipstream.config.user_code.source_files import NETWORK_PAIR
from slipstream.config.values import Json
from slipstream.envs import factories
from slipstream.envs.controllers.controller import make_name_absolute
from slipstream.envs.identity.registrations import locate_definition
from slipstream.errors import ConfigError, abbreviate_value, format_one_line, nearest
from slipstream.system.code_pickler import pickle_with_code

IMPORTABLE = re.compile(r".+:[\w.]+")
ROLES = ("actor", "critic")
IN_PYTHON = " (given in Python)"


class NetworkSource:
    """A class, a factory, an instance, or the name of one. It takes the place of a torso in `UserObjects`.

    Attributes:
        name: the value of the option `network`.
        title: a name for messages.
        given: the class, the factory or the instance; None until this process has needed it.
        findings: those of the last examination; see `nets.own.examination.module`.
        forward: the source of the option `forward`, if this call has given it.
    """

    def __init__(self, given: Any, option: str = "network") -> None:
        self.option = option
        self.forward: NetworkSource | None = None
        self.findings: Json = {}
        self.given: Any = None
        self._packed = b""
        keras = sys.modules.get("keras")
        self._has_keras = keras is not None and keras.backend.backend() == "torch"
        if isinstance(given, str | os.PathLike):
            self.name = _check_name(os.fspath(given), option)
            self.title = self.name.rpartition(":")[2]
        elif not callable(given):
            kinds = "an nn.Module, its class, a function that makes one" if option == "network" else "a function"
            what = "a network" if option == "network" else "callable"
            raise ConfigError(f"{option}: {abbreviate_value(given)} is not {what}; give {kinds}, or FILE.py:NAME")
        elif hasattr(given, "get_weights") and not isinstance(given, type):  # a Keras model
            self._name_object(type(given).__name__, None)
            self.given = given
        elif hasattr(given, "state_dict") and not isinstance(given, type):
            self._name_object(type(given).__name__, None)
            self.given = _copy_instance(given)
        else:
            inner = given.func if isinstance(given, functools.partial) else given
            title = getattr(inner, "__name__", type(inner).__name__)
            self._name_object(title, locate_definition(given)[0])
            self.given = given

    def _name_object(self, title: str, path: str | None) -> None:
        self.title = title
        is_of_file = path is not None and path.partition(":")[0] in factories.FILE_MODULES
        self.name = title + IN_PYTHON if path is None or is_of_file else path

    @property
    def is_importable(self) -> bool:
        """Whether a later command finds it by its name."""
        return not self.name.endswith(IN_PYTHON)

    @property
    def is_instance(self) -> bool:
        """Whether this process has been given a network that is already constructed."""
        return hasattr(self.given, "state_dict") and not isinstance(self.given, type)

    def __call__(self) -> Any:
        """Return the class, the factory or the instance."""
        if self._has_keras and "keras" not in sys.modules:  # in a worker
            os.environ["KERAS_BACKEND"] = "torch"
        if self.given is None:
            self.given = _unpack(self._packed) if self._packed else import_definition(self.option, self.name)
        return self.given

    def __getstate__(self) -> Json:
        is_named = self.given is None or (self.is_importable and not self._packed)
        if not is_named and not self._packed:
            self._packed = _pack(self.given)
        return vars(self) | {"given": None}


class PairSource(NetworkSource):
    """The sources of an actor and of a critic."""

    def __init__(self, given: Mapping[str, Any]) -> None:
        if set(given) != set(ROLES):
            raise ConfigError(
                f"network: a dictionary has the keys 'actor' and 'critic', not {abbreviate_value([*given])}"
            )
        self.sources = {role: NetworkSource(given[role]) for role in ROLES}
        self.forward = None
        self.findings = {}
        self.given = {role: source.given for role, source in self.sources.items()}
        self.title = " and ".join(source.title for source in self.sources.values())
        self.name = ",".join(f"{role}={source.name}" for role, source in self.sources.items())
        if not all(source.is_importable for source in self.sources.values()):
            titles = (f"{role}={source.title}" for role, source in self.sources.items())
            self.name = ",".join(titles) + IN_PYTHON

    def __getstate__(self) -> Json:
        return vars(self) | {"given": None}


def shorten_network_name(name: str) -> str:
    """Leave out the files and modules of a value of the option `network`."""
    name = name.removesuffix(IN_PYTHON)
    pair = NETWORK_PAIR.fullmatch(name)
    if pair is None:
        return name.rpartition(":")[2]
    return ",".join(f"{role}={shorten_network_name(each)}" for role, each in pair.groupdict().items())


def make_source(given: Any) -> NetworkSource:
    """Make the source of what `network=` was given, or of the name that a run has stored."""
    is_name = isinstance(given, str) and not given.endswith(IN_PYTHON)
    if is_name and (pair := NETWORK_PAIR.fullmatch(given)):
        return PairSource(pair.groupdict())
    return PairSource(given) if isinstance(given, Mapping) else NetworkSource(given)


def make_bonus_source(given: Any) -> NetworkSource:
    """Make the source of a bonus that `explore` was given. The bonus of a file is its `Bonus`."""
    if isinstance(given, str) and given.endswith(IN_PYTHON):
        title = given.removesuffix(IN_PYTHON)
        raise ConfigError(f"explore: the run had {title}, which cannot be imported here; give it as explore= in Python")
    is_file = isinstance(given, str) and given.endswith(".py")
    return NetworkSource(f"{given}:Bonus" if is_file else given, "explore")


def take_bonus(settings: Json) -> NetworkSource | None:
    """Replace a bonus that is given as an object by its name, and return its source."""
    given = settings.get("explore")
    if not callable(given):
        return None
    source = given if isinstance(given, NetworkSource) else make_bonus_source(given)
    settings["explore"] = source.name
    return source


def _pack(given: Any) -> bytes:
    """Keras pickles a model in its file format, which names the user's classes without their code."""
    if isinstance(given, type) or not hasattr(given, "get_weights"):
        return pickle_with_code(({}, _pickle_with_hooks(given)))
    classes = {type(each).__name__: type(each) for each in given._flatten_layers()}
    own = {name: kind for name, kind in classes.items() if not kind.__module__.startswith("keras.")}
    if "Lambda" not in classes:  # its function would lose its globals
        with suppress(Exception):
            _unpack(packed := pickle_with_code((own, pickle_with_code((given, [])))))
            return packed
    raise TypeError("Keras cannot save and load this model; a function that makes it would train in processes")


def _unpack(packed: bytes) -> Any:
    classes, data = pickle.loads(packed)
    with sys.modules["keras"].saving.custom_object_scope(classes) if classes else nullcontext():
        given, hooks = pickle.loads(data)
    for parameter, hook in hooks:
        parameter.register_hook(hook)
    return given


def _pickle_with_hooks(given: Any) -> bytes:
    """Torch pickles a parameter without its hooks."""
    hooks = []
    if hasattr(given, "state_dict") and not isinstance(given, type):
        from slipstream.nets.user_modules.copies import list_hooks

        hooks = [(parameter, hook) for parameter in given.parameters() for hook in list_hooks(parameter)]
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "backward hook")
        return pickle_with_code((given, hooks))


def _copy_instance(module: Any) -> Any:
    from slipstream.nets.user_modules.copies import copy_module, move_module

    try:
        return move_module(copy_module(module), "cpu")
    except Exception as error:
        raise ConfigError(
            f"network: this instance cannot be copied ({format_one_line(error)}); give its class"
        ) from None


def _check_name(name: str, option: str) -> str:
    if name.endswith(IN_PYTHON):
        raise ConfigError(
            f"{option}: the run had {name.removesuffix(IN_PYTHON)}, which cannot be imported here; give it as "
            f"{option}= in Python, or as --{option} FILE.py:NAME"
        )
    if not IMPORTABLE.fullmatch(name):
        raise ConfigError(f"{option}: {name!r} is neither FILE.py:NAME nor module:NAME")
    return make_name_absolute(name)


def import_definition(option: str, name: str) -> Any:
    """Import `FILE.py:NAME` or `module:NAME`.

    Raises:
        ConfigError: there is no such thing; names the nearest.
    """
    place, _, path = name.rpartition(":")
    try:
        module = factories.import_env_module(place, name)
    except ConfigError as error:
        raise ConfigError(option + str(error).removeprefix("env").replace("--env", f"--{option}")) from None
    with suppress(AttributeError):
        return functools.reduce(getattr, path.split("."), module)
    own = [key for key, value in vars(module).items() if callable(value)]
    hint = "".join(f" Did you mean {near}?" for near in nearest(path, own, 1))
    raise ConfigError(f"{option}: {place} has no {path!r}.{hint}")


def choose_own_code(
    torso: Callable[..., Any] | None, network: object, forward: object = None
) -> Callable[..., Any] | None:
    """Return `UserObjects.torso` for these arguments of a public function."""
    if network is None or (isinstance(network, str) and not network):
        if forward and not isinstance(torso, NetworkSource):
            raise ConfigError("forward: it calls your network; give network with it")
        source = torso
    elif torso is not None:
        raise ConfigError("network: it replaces the whole network, so it is incompatible with torso")
    else:
        source = network if isinstance(network, NetworkSource) else make_source(network)
    if forward and isinstance(source, NetworkSource):
        source = copy(source)
        source.findings = {}
        source.forward = NetworkSource(forward, "forward")
    return source
