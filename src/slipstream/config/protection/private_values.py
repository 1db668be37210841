"""The rule by which a value of the user's may be shown in what is shared, or may leave the machine.

A name says little about a secret, so the value decides. A text is private unless it is very short, or the source of a
public library has it too, as it has `rgb_array`. A number is private only if it could be a code. An object is private.
"""

from __future__ import annotations

import datetime
import importlib.util
import os
import re
import secrets
from collections.abc import Iterator, Mapping
from functools import cache
from hashlib import blake2b
from numbers import Integral, Number
from pathlib import Path
from typing import Any

import numpy as np

from slipstream.config.user_code import arguments
from slipstream.config.user_code.argument_values import MAX_DEPTH
from slipstream.config.user_code.arguments import PRIVATE, External
from slipstream.config.values import Json
from slipstream.errors import ConfigError

PUBLIC_PACKAGES = ("slipstream", "gymnasium", "gymnasium_robotics", "minigrid", "panda_gym", "pettingzoo")
MIN_SECRET_CHARACTERS = 4
MIN_CODE_DIGITS = 6  # without the zeros at its end, so that a million is no code
MAX_NAME_DIGITS = 3
SUGGESTS_SECRET = re.compile(r"pass|pwd|secret|token|key|auth|cred|licen|(?<![a-z])(pin|pw)(?![a-z])", re.IGNORECASE)
URL = re.compile(r"""\b[a-z][\w+.-]{1,20}://[^\s'"`]+""")
ARGUMENT_OPTIONS = ("env_kwargs", "network_kwargs", "evaluate_env_kwargs", "robust")
SALT = secrets.token_bytes(16)  # a checksum without it could be tested against guesses


def read_public_source(packages: tuple[str, ...]) -> Iterator[bytes]:
    """Read the Python files of those packages that are installed, without importing them."""
    for package in packages:
        spec = importlib.util.find_spec(package)
        for folder in (spec and spec.submodule_search_locations) or ():
            yield from map(Path.read_bytes, Path(folder).rglob("*.py"))


@cache
def _list_public_texts() -> frozenset[bytes]:
    literal = re.compile(rb'"([\w.-]{4,40})"')
    return frozenset(text for source in read_public_source(PUBLIC_PACKAGES) for text in literal.findall(source))


def could_be_code(digits: str) -> bool:
    """Tell whether a whole number is long and irregular enough for a password."""
    return len(digits.strip("-0")) >= MIN_CODE_DIGITS


def _is_private_leaf(value: object, name: str) -> bool:
    if value is None or isinstance(value, bool | np.bool_ | range | slice | datetime.date | datetime.time):
        return False
    if isinstance(value, Integral | str):
        text = str(value)
        if len(text) < MIN_SECRET_CHARACTERS or text == PRIVATE:
            return False
        if SUGGESTS_SECRET.search(name):
            return True
        if isinstance(value, Integral):
            return could_be_code(text)
        return text.encode(errors="replace") not in _list_public_texts()
    if isinstance(value, np.ndarray):
        return value.dtype.kind not in "biufcMm"
    return not isinstance(value, Number | External)  # which only refers to a value


def _is_private_key(key: object) -> bool:
    is_name = isinstance(key, str) and key.isidentifier() and sum(map(str.isdigit, key)) <= MAX_NAME_DIGITS
    return not is_name and is_private(key)


def list_private_parts(value: object, name: str = "", depth: int = MAX_DEPTH) -> Iterator[object]:
    """List what is private in a value or in its stored form; `name` is that of its argument."""
    if isinstance(value, dict) and arguments.TYPE in value:
        try:
            value = arguments.decode(value)
        except ConfigError:
            depth = 0
    if not depth:
        yield value
    elif isinstance(value, Mapping):
        for key, item in value.items():
            if _is_private_key(key):
                yield key
            yield from list_private_parts(item, f"{name}.{key}", depth - 1)
    elif isinstance(value, list | tuple | set | frozenset):
        for item in value:
            yield from list_private_parts(item, name, depth - 1)
    elif _is_private_leaf(value, name):
        yield value


def is_private(value: object, name: str = "") -> bool:
    """Tell whether a value may be, or may hold, a secret."""
    return any(True for _ in list_private_parts(value, name))


def hide_arguments(kwargs: Mapping[str, object], tell_apart: bool = False) -> Json:
    """Replace each private argument by a placeholder. With `tell_apart`, only equal ones get the same."""
    return {name: _hide_value(value, str(name), tell_apart) for name, value in kwargs.items()}


def _hide_value(value: object, name: str, tell_apart: bool) -> object:
    if not is_private(value, name):
        return value
    if not tell_apart:
        return PRIVATE
    return f"<private {blake2b(repr(value).encode(errors='replace'), key=SALT, digest_size=3).hexdigest()}>"


def ask_for_hidden_arguments(kwargs: Json) -> Json:
    """Make each placeholder an argument that the user must give before the environment can be made."""
    lacking = External(PRIVATE, f"env_kwargs.{PRIVATE}", stored=False)
    return {name: lacking if isinstance(value, str) and value == PRIVATE else value for name, value in kwargs.items()}


def hide_addresses(text: str) -> str:
    """Hide each URL whole, as its path may grant access as well as its password."""
    return URL.sub(PRIVATE, text)


def hide_options(options: Json, tell_apart: bool = False) -> Json:
    """Hide what is private among a run's options, which may be nested or have dotted names."""
    return {name: _hide_option(name, value, tell_apart) for name, value in options.items()}


def _hide_option(name: str, value: Any, tell_apart: bool) -> object:
    section, _, part = name.partition(".")
    if name == "algo" and isinstance(value, Mapping):
        return {key: _hide_option(f"algo.{key}", item, tell_apart) for key, item in value.items()}
    if name in ARGUMENT_OPTIONS and isinstance(value, Mapping):
        return hide_arguments(value, tell_apart)
    if part and (section in ARGUMENT_OPTIONS or (section == "algo" and isinstance(value, str))):
        return _hide_value(value, name, tell_apart)
    if name == "scenarios":
        return _hide_scenarios(value, tell_apart)
    return hide_addresses(value) if isinstance(value, str) else value


def _hide_scenarios(given: object, tell_apart: bool) -> object:
    """Their names and seeds are labels, which the tables of results show."""
    if isinstance(given, list | tuple):
        return [_hide_scenarios(each, tell_apart) for each in given]
    if isinstance(given, str | os.PathLike):
        return given
    if not isinstance(given, Mapping) or arguments.TYPE in given:
        return _hide_value(given, "", tell_apart)
    hidden = dict(given)
    for key, value in given.items():
        if key in ("options", "env_kwargs") and isinstance(value, Mapping) and arguments.TYPE not in value:
            hidden[key] = hide_arguments(value, tell_apart)
        elif key not in ("name", "seed"):
            hidden[key] = _hide_scenarios(value, tell_apart)
    return hidden


def list_private_options(options: Json) -> list[str]:
    """Name those of a run's options, in their stored form, that hold something private."""
    return [name for name, value in hide_options(options).items() if repr(value) != repr(options[name])]
