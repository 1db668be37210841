"""The user's controller: a function from an observation to an action, a class or an object.

Each episode has its own instance, so that parallel episodes share no state, such as an integral.
"""

from __future__ import annotations

import functools
import inspect
import os
import traceback
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import numpy as np
from gymnasium import spaces

from slipstream.envs import factories
from slipstream.envs.columns import split_leaves
from slipstream.envs.controller_copies import copy_controller, is_environment, list_owners
from slipstream.envs.core.spaces import Actions, Space, is_integer_box, nest_values
from slipstream.errors import ConfigError, abbreviate_value, format_one_line, nearest
from slipstream.rollout import Array

Controller = Callable[..., Any] | str  # or its name: `file.py:NAME` or `module:NAME`
BOUND_TOLERANCE = 1e-6  # the fraction of a bound by which an action may exceed it


def is_controller(thing: object) -> bool:
    """Tell a controller, or its name, from a policy and from the path of a run or a file."""
    if isinstance(thing, str):
        place, _, name = thing.rpartition(":")
        dotted = all(part.isidentifier() for part in f"{place}.{name}".split("."))
        return thing.endswith(".py") or (not os.path.exists(thing) and (place.endswith(".py") or dotted))
    is_ours = type(thing).__module__.startswith("slipstream.")  # a policy has a method `act` too
    return callable(thing) or (hasattr(thing, "act") and not is_ours)


def name_controller(controller: object) -> str:
    """Return a short name for messages."""
    if isinstance(controller, str):
        return controller.rpartition(":")[2]
    if isinstance(controller, functools.partial):
        return name_controller(controller.func)
    if inspect.ismethod(controller):
        return f"{name_controller(controller.__self__)}.{controller.__name__}"
    return str(getattr(controller, "__name__", type(controller).__name__))  # a callable object has none


def make_name_absolute(name: str) -> str:
    """Return the name by which a process in another directory finds the controller."""
    place, _, attribute = name.rpartition(":")
    return f"{Path(place).expanduser().resolve()}:{attribute}" if place.endswith(".py") else name


def import_controller(controller: Controller) -> Callable[..., Any]:
    """Return the function or class.

    Raises:
        ConfigError: the name names none.
    """
    if not isinstance(controller, str):
        return controller
    place, _, name = (controller, "", "") if controller.endswith(".py") else controller.rpartition(":")
    if place.endswith(".py") and not Path(place).expanduser().is_file():
        raise ConfigError(f"controller: there is no file {place}")
    if not place:
        raise ConfigError(f"controller: only the program that began the run has {name}")
    module = factories.import_env_module(place, controller)
    with suppress(AttributeError):
        target: Any = functools.reduce(getattr, name.split("."), module)
        if is_controller(target) and not isinstance(target, str):
            return target  # type: ignore[no-any-return]
    own = [key for key, value in vars(module).items() if callable(value) and inspect.getmodule(value) is module]
    hint = " or ".join(f"{place}:{key}" for key in nearest(name, own, cutoff=0.0))
    raise ConfigError(f"controller: {place} has no function or class {name!r}." + f" Did you mean {hint}?" * bool(hint))


def is_copyable(controller: Controller) -> bool:
    """Tell whether parallel episodes can each have their own instance of a controller."""
    try:
        if not (isinstance(controller, str) or _is_factory(controller)):
            copy_controller(controller)
    except Exception:  # such as a lock, a socket or the handle of a solver
        return False
    return True


def _is_factory(controller: object) -> bool:
    return inspect.isclass(controller.func if isinstance(controller, functools.partial) else controller)


def make_episode_controller(controller: Any) -> Callable[..., Any]:  # any object with `act` will do
    """Construct or copy a controller, call its `reset` if it has one, and return what computes its actions.

    An object that cannot be copied is reset and used itself; `is_copyable` tells whether that is so.

    Raises:
        ConfigError: its constructor or its `reset` raises, or it has no method for actions.
    """
    name = name_controller(controller)
    if _is_factory(controller):
        try:
            instance = controller()
        except Exception as error:
            raise ConfigError(f"controller: {name}() {_describe_error(error)}") from error
        owners = [instance]
    else:
        try:
            instance, owners = copy_controller(controller)
        except Exception:
            instance = controller
            owners = list_owners(controller)
    if not callable(instance) and not hasattr(instance, "act"):
        raise ConfigError(f"controller: the class {name} needs a method __call__(self, obs) or act")
    for owner in owners:
        _reset_owner(owner, name)
    function: Callable[..., Any] = instance if callable(instance) else instance.act
    return function


def _reset_owner(owner: Any, name: str) -> None:
    """Call `reset()`, unless it starts an environment's episode or needs arguments."""
    if not callable(getattr(owner, "reset", None)) or is_environment(owner):
        return
    try:
        inspect.signature(owner.reset).bind()
    except TypeError:
        return
    except ValueError:  # a compiled method may have no signature
        pass
    try:
        owner.reset()
    except Exception as error:
        raise ConfigError(f"controller: the reset of {name} {_describe_error(error)}") from error


class ControlledEpisode:
    """Asks a controller for the actions of one episode, and checks them."""

    def __init__(self, controller: Callable[..., Any], decoder: Actions) -> None:
        self.name = name_controller(controller)
        self.decoder = decoder
        self.function = make_episode_controller(controller)
        self.takes_mask = False
        with suppress(ValueError, TypeError):  # a built-in function may have no signature
            if parameter := inspect.signature(self.function).parameters.get("action_mask"):
                self.takes_mask = bool(decoder.head.choices) or parameter.default is parameter.empty

    def act(self, obs: object, mask: Array | None) -> tuple[object, Array]:
        """Return the action as the environment takes it, and its raw form.

        Raises:
            ConfigError: the controller raises, or its action is outside the action space or masked.
        """
        space, head = self.decoder.space, self.decoder.head
        allowed = np.ones(head.choices, bool) if mask is None else mask[: head.choices]
        try:
            answer = self.function(obs, action_mask=allowed.copy()) if self.takes_mask else self.function(obs)
        except Exception as error:
            raise self._refuse(_describe_error(error), obs) from error
        try:
            parts = [_conform(leaf, value) for leaf, value in split_leaves(space, answer)]
        except (ValueError, TypeError, LookupError):
            raise self._refuse(
                f"returned {abbreviate_value(answer)}, which is not in {format_one_line(space)},", obs
            ) from None
        flat = np.concatenate([np.ravel(part) for part in parts]) if self.decoder.parts else np.asarray(parts[0])
        raw = self.decoder.encode(flat[None])[0]
        if mask is not None and head.choices:
            chosen = np.ravel(raw)[: len(head.sizes)].astype(np.int64) + np.cumsum([0, *head.sizes[:-1]])
            if not allowed[chosen].all():
                hint = "" if self.takes_mask else " (a parameter action_mask gets the mask)"
                raise self._refuse(f"returned {abbreviate_value(answer)}, which the action mask forbids{hint},", obs)
        return nest_values(space, iter(parts)), raw

    def _refuse(self, problem: str, obs: object) -> ConfigError:
        return ConfigError(f"controller: {self.name} {problem} for the observation {format_one_line(obs)}")


def _describe_error(error: Exception) -> str:
    frames = traceback.extract_tb(error.__traceback__)[1:]
    place = f" ({frames[-1].filename}, line {frames[-1].lineno})" if frames else ""
    return f"raised {type(error).__name__}: {format_one_line(error)}{place}"


def _conform(space: Space, value: object) -> Array | np.generic:
    """Give an action the shape and the dtype of a space without parts; raises ValueError if it is outside."""
    if np.asarray(value).dtype.kind not in "biuf":
        raise ValueError
    numbers = np.asarray(value, np.float64).reshape(space.shape or ())
    if not np.isfinite(numbers).all():
        raise ValueError
    if isinstance(space, spaces.Box) and not is_integer_box(space):
        clipped = np.clip(numbers, space.low, space.high)
        if (np.abs(clipped - numbers) > BOUND_TOLERANCE * np.abs(clipped)).any():
            raise ValueError
        return np.asarray(clipped, space.dtype)
    whole = numbers.astype(space.dtype)
    if (whole != numbers).any() or not space.contains(whole):
        raise ValueError
    return whole[()]
