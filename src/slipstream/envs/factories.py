"""Classes and functions that make one environment: found by name, given their `env_index`, kept from sharing one."""

from __future__ import annotations

import functools
import importlib
import inspect
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from types import ModuleType
from typing import Any

import gymnasium as gym

from slipstream.config.registry import import_file
from slipstream.envs.batches.styles import adapt_batch
from slipstream.envs.core import instances
from slipstream.envs.core.kept_envs import KEPT
from slipstream.envs.core.layers import is_instance, unwrap_environment
from slipstream.envs.core.old_gym import convert_old_gym
from slipstream.envs.core.open_envs import OPEN, ROW
from slipstream.envs.families.jax_envs.functional import FunctionalEnv
from slipstream.envs.running_statistics import remove_running_statistics
from slipstream.envs.wrappers.final_observation import recover_final_observations
from slipstream.errors import USER_ERRORS, ConfigError, convert_exit, nearest

INDEX = "env_index"
FILE_MODULES: dict[str, ModuleType] = {}  # imported by their paths, so no other process knows their names
_lock = threading.Lock()


def takes_index(factory: Any) -> bool:
    """Tell whether a class or function, or the target of one of our factories, has the parameter `env_index`."""
    with suppress(Exception):  # no signature, or a module that cannot be imported: making it says so
        target = factory.target() if type(factory).__module__.startswith("slipstream.") else factory
        return takes_index(target) if target is not factory else INDEX in inspect.signature(target).parameters
    return False


class Distinct:
    """A factory whose environments each have their own `env_index` and are never the same object."""

    def __init__(self, factory: Callable[..., Any], first_index: int, exclusive: bool) -> None:
        """`exclusive`: the environment exists once, so it is never copied."""
        self.factory, self.first_index, self.exclusive = factory, first_index, exclusive
        self.indexed = takes_index(factory)
        self.__name__: str = getattr(factory, "__name__", None) or str(factory)
        # Our own factories are made again for each job, from a name.
        self.identity = str(factory) if type(factory).__module__.startswith("slipstream.envs.") else factory

    def __call__(self, **kwargs: object) -> Any:
        """Make one environment.

        Raises:
            ConfigError: the factory returns no single environment, or one that is in use and cannot be copied.
        """
        index = {INDEX: self.first_index + ROW.get()} if self.indexed else {}
        made = KEPT.acquire(self.identity, index | kwargs, self._construct)
        instances.refuse_vectorized(made)
        if not is_instance(made):
            raise ConfigError(f"env: {self} returned {type(made).__name__}, not an environment with reset and step")
        instances.refuse_functional(made)
        if isinstance(made, FunctionalEnv):  # it has no state that copies could share
            return made
        with _lock:
            if id(unwrap_environment(made)) in OPEN and not self.exclusive:
                made = self._copy(made)
            with suppress(TypeError):  # a class with __slots__
                OPEN[id(unwrap_environment(made))] = unwrap_environment(made)
        return made

    def _construct(self, /, **kwargs: object) -> Any:
        made = recover_final_observations(convert_old_gym(adapt_batch(self.factory(**kwargs))))
        return remove_running_statistics(made)

    def _copy(self, env: object) -> Any:
        try:
            return instances.copy_of(instances.pickle_environment(env))
        except Exception as e:
            raise ConfigError(
                f"env: {self} returns the same object on every call, and it cannot be copied ({e}). Make a new "
                "environment in each call, or train with workers=1, copies=1"
            ) from None

    def __str__(self) -> str:
        return self.__name__


def is_file(name: str) -> bool:
    """Whether a name is `path/to/file.py:NAME`, or only the file."""
    return name.endswith(".py") or name.rpartition(":")[0].endswith(".py")


@functools.lru_cache(32)
def _import_env_file(path: str, changed: int) -> ModuleType:
    module = import_file("env", path)
    FILE_MODULES[module.__name__] = module
    return module


def import_env_module(place: str, name: str) -> ModuleType:
    """The module of a file or dotted name, for the environment `name`; raises ConfigError where there is none."""
    if place.endswith(".py"):
        path = Path(place).expanduser().resolve()
        try:
            return _import_env_file(str(path), path.stat().st_mtime_ns)
        except OSError as e:
            raise ConfigError(f"env: {place}: {e.strerror}. A run's commands take --env FILE.py:NAME") from None
    try:
        return importlib.import_module(place)
    except (ImportError, TypeError, ValueError) as e:  # a relative or an empty name
        raise ConfigError(f"env: cannot import module {place!r} of {name!r}: {e}") from None
    except USER_ERRORS as raised:
        error = convert_exit(raised)
        raise ConfigError(f"env: importing {place!r} of {name!r} raised {type(error).__name__}: {error}") from raised


def list_environment_classes(module: ModuleType) -> list[str]:
    """Names of the environment classes that a module defines."""
    own = {n: c for n, c in vars(module).items() if inspect.isclass(c) and c.__module__ == module.__name__}
    return [name for name, c in own.items() if hasattr(c, "step") and hasattr(c, "reset")]


class Named:
    """The class, function, object or registered id that `module:NAME` or `file.py:NAME` names.

    Only the name travels to other processes, which import it themselves.
    """

    def __init__(self, text: str) -> None:
        """Raises ConfigError where there is no such thing."""
        place, _, name = (text, "", "") if text.endswith(".py") else text.rpartition(":")
        self.place = str(Path(place).expanduser().resolve()) if place.endswith(".py") else place
        self.__name__, self.text = name, f"{self.place}:{name}"
        self.target(place)

    def target(self, shown: str = "") -> Any:
        """Return the named class or function, or the `gym.Maker` of an id."""
        from slipstream.envs.families.gym import EnvFactory

        module, name = import_env_module(shown or self.place, self.text), self.__name__
        with suppress(AttributeError):
            named = functools.reduce(getattr, name.split("."), module)
            if callable(named) or is_instance(named):
                return named
            raise ConfigError(f"env: {name} of {self.place} is no class, function or environment")
        if name in gym.registry:
            return EnvFactory(name)
        there = list_environment_classes(module)
        hints = " or ".join(f"{shown or self.place}:{n}" for n in nearest(name, there, cutoff=0.0))
        problem = f"has no {name!r}" if name else "is a file; add the name of a class or function in it"
        raise ConfigError(f"env: {shown or self.place} {problem}." + (f" Did you mean {hints}?" if hints else ""))

    def __call__(self, **kwargs: object) -> Any:
        """Make one environment."""
        factory = self.target()
        return instances.Instance(factory)(**kwargs) if is_instance(factory) else factory(**kwargs)

    def __str__(self) -> str:
        return self.text
