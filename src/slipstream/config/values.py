"""Plain nested values, as YAML and the command line give them, laid over dataclasses whose types they must have."""

from __future__ import annotations

import dataclasses
import functools
import numbers
import re
import types
import typing
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Literal, TypeVar

from slipstream.errors import ConfigError, abbreviate_value, unknown

QUOTED_NUMBER = re.compile(r" *-?(0|[1-9][0-9_]*)((\.[0-9]+)?[eE]\+?[0-9]+)? *")  # as a template writes it
Json = dict[str, Any]  # plain values by name, as JSON and YAML hold them
# These are mappings of the user's, not groups of options.
METRICS_KEY = "episode_metrics"  # in the last `info` of an episode
KWARGS = (
    "env_kwargs",
    "evaluate_env_kwargs",
    "network_kwargs",
    "scenarios",
    "metrics",
    "constraints",
    "tune",
    "robust",
)
TRUTH = {"true": True, "yes": True, "on": True, "false": False, "no": False, "off": False}
Value = TypeVar("Value")
ALIASES = {  # other libraries' names that are accepted
    "num_envs": "copies",
    "n_envs": "copies",
    "num_workers": "workers",
    "total_timesteps": "total_steps",
    "buffer_size": "replay.capacity",
    "learning_starts": "replay.start",
    "n_eval_episodes": "evaluate_episodes",
}


class UnknownOption(ConfigError):
    """An option that does not exist; `run_from_dict` turns it into a message with a hint."""

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self.name = name


def replace_aliases(settings: Json) -> Json:
    """Settings with each alias replaced by its option.

    Raises:
        ConfigError: an option is given under two names.
    """
    aliases = {key: ALIASES[name] for key in settings if (name := str(key).replace("-", "_")) in ALIASES}
    if not aliases:
        return settings
    out = {key: value for key, value in settings.items() if key not in aliases}
    for alias, name in aliases.items():
        if name in flatten_options(nest_options(out)):
            raise ConfigError(f"{alias}: is another name of {name}, which is given too")
        out[name] = settings[alias]
    return nest_options(out)


@functools.lru_cache(maxsize=64)
def get_option_types(cls: type) -> Mapping[str, Any]:
    """The types of a dataclass's fields; evaluating its annotations takes milliseconds."""
    return typing.get_type_hints(cls)


def list_union_members(hint: object) -> tuple[Any, ...]:
    """List the types of a union; any other type is its only member."""
    return typing.get_args(hint) if typing.get_origin(hint) in (typing.Union, types.UnionType) else (hint,)


def list_choices(hint: object) -> list[Any]:
    """List the values of a `Literal`, or of those in a union."""
    literals = [kind for kind in list_union_members(hint) if typing.get_origin(kind) is Literal]
    return [choice for literal in literals for choice in typing.get_args(literal)]


def match_name(given: Value, names: Iterable[Value]) -> Value:
    """Return the name that differs from a given text at most in letter case, or else what was given."""
    if not isinstance(given, str):
        return given
    matches = [name for name in names if isinstance(name, str) and name.lower() == given.lower()]
    return matches[0] if matches and given not in matches else given


def fold_case(given: Value) -> Value:
    """Return a text in lower case, to compare it with a fixed list of such names; anything else stays as it is."""
    return typing.cast(Value, given.lower()) if isinstance(given, str) else given


def read_truth(given: object) -> object:
    """Return the boolean that a text such as `yes` or `Off` stands for, or else what was given."""
    return TRUTH.get(given.strip().lower(), given) if isinstance(given, str) else given


def overlay_options(below: Any, values: dict[str, Any], where: str) -> Any:
    """Copy the dataclass `below` with `values` in place of its own; `where` is the options' prefix.

    Raises:
        ConfigError: an unknown key or a value of the wrong type.
    """
    cls: type = type(below)
    hints = get_option_types(cls)
    changes: dict[str, Any] = {}
    for raw_key, value in values.items():
        key = str(raw_key).replace("-", "_")
        key = key if key in hints else key.lower()
        if key not in hints:
            raise UnknownOption(f"{where}{raw_key}")
        current = getattr(below, key)
        if dataclasses.is_dataclass(current):
            if not isinstance(value, dict):
                raise ConfigError(f"{where}{key}: needs a mapping of options, got {abbreviate_value(value)}")
            changes[key] = overlay_options(current, value, f"{where}{key}.")
        else:
            changes[key] = coerce(value, hints[key], f"{where}{key}")
    return dataclasses.replace(below, **changes)


def coerce(value: Any, hint: Any, where: str) -> Any:
    """Convert `value` to the type `hint`, or raise an error with the field, the value and the allowed values."""
    origin, args = typing.get_origin(hint), typing.get_args(hint)
    if hint is Any:
        return value
    if type(value).__module__ == "numpy":  # a scalar, or an array of widths
        value = value.tolist()
    if origin is Literal:
        value = match_name(value, args)
        if value is None and value not in args:
            raise ConfigError(f"{where}: has no value; leave it out, or give one of {', '.join(map(str, args))}")
        if value not in args:
            raise unknown(where, str(value), [str(a) for a in args])
        return value
    if origin in (typing.Union, types.UnionType):
        if value is None and type(None) in args:
            return None
        return _coerce_to_any(value, [a for a in args if a is not type(None)], where)
    if origin is tuple and isinstance(value, list | tuple):
        return tuple(coerce(v, args[0], where) for v in value)
    if (hint is dict or origin is dict) and isinstance(value, dict):
        return dict(value)
    if hint is int and isinstance(value, str) and QUOTED_NUMBER.fullmatch(value):
        with suppress(ValueError):  # more digits than Python converts
            value = float(value) if "e" in value.lower() else int(value)
    if hint is bool:
        if isinstance(truth := read_truth(value), bool):
            return truth
        raise ConfigError(f"{where}: {abbreviate_value(value)} is neither true nor false")
    if hint is int and isinstance(value, numbers.Real) and not isinstance(value, bool) and value % 1 == 0:
        return int(value)  # type: ignore[call-overload]
    if hint is float and not isinstance(value, bool):
        try:  # YAML reads 1e-3 as text
            return float(value)
        except (TypeError, ValueError):
            pass
    if hint is str and isinstance(value, Path):
        return str(value)
    if hint is str and isinstance(value, str):
        return value
    raise ConfigError(f"{where}: {abbreviate_value(value)} is not {getattr(hint, '__name__', hint)}")


def _coerce_to_any(value: Any, choices: list[Any], where: str) -> Any:
    for choice in choices[:-1]:
        with suppress(ConfigError):
            return coerce(value, choice, where)
    try:
        return coerce(value, choices[-1], where)
    except ConfigError as error:
        if int in choices[:-1]:
            raise ConfigError(f"{str(error).rstrip()} A whole number is valid too.") from None
        raise


def nest_options(flat: dict[str, Any]) -> dict[str, Any]:
    """Nest dotted names: `{"algo.gamma": 0.9}` becomes `{"algo": {"gamma": 0.9}}`."""
    out: dict[str, Any] = {}
    for key, value in flat.items():
        *parents, leaf = str(key).split(".")
        place = out
        for parent in parents:
            place = place.setdefault(parent, {})
            if not isinstance(place, dict):
                raise ConfigError(f"{key}: {parent} is given as {place!r} too; it is a group of options")
        if isinstance(value, dict) and not (parents and parents[0] in KWARGS):
            value = dict(value) if leaf in KWARGS else nest_options(value)
        if isinstance(value, dict) and isinstance(place.get(leaf), dict):
            place[leaf].update(value)
        else:
            place[leaf] = value
    return out


def flatten_options(values: dict[str, Any], where: str = "") -> dict[str, Any]:
    """Flatten nested options to dotted names."""
    out: dict[str, Any] = {}
    for key, value in values.items():
        if isinstance(value, dict) and key not in KWARGS:
            out.update(flatten_options(value, f"{where}{key}."))
        else:
            out[where + key] = value
    return out


def flatten_names(names: Iterable[object]) -> list[str]:
    """List names that are given one by one, or in lists."""
    groups = [each if isinstance(each, Iterable) and not isinstance(each, str) else [each] for each in names]
    return [str(name) for group in groups for name in group]
