"""Parses the options of a command and writes its help, by `argparse` over the command's dataclass."""

from __future__ import annotations

import argparse
import dataclasses
import inspect
import re
import typing
from collections.abc import Callable
from typing import Any, TypeVar

from slipstream.cli.words import find_sequence_type, parse_value
from slipstream.config.argument_types import Argument
from slipstream.config.reference import describe_type, format_value, read_field_docs
from slipstream.config.values import list_union_members
from slipstream.errors import ConfigError, nearest

Options = TypeVar("Options")
Arguments = dict[str, Argument]  # by the dotted names of their options
Words = dict[str, list[str]]  # likewise

# Some versions of argparse take -1e3 for a flag. This prefix, which no word of a command line can contain, hides it.
NUMBER_PREFIX = "\0"
NEGATIVE_NUMBER = re.compile(r"-(\.?\d|inf)", re.IGNORECASE)
ENV_OR_PATH = re.compile(r"(?![-\d]).*[-:/]")


def parse_options(cls: type[Options], words: list[str], prog: str) -> Options:
    """Parse a command's arguments; `--help` prints its help and exits."""
    options, rest = parse_known_options(cls, words, prog, refuse_unknown=True)
    refuse_words(rest, prog)
    return options


def parse_known_options(
    cls: type[Options], words: list[str], prog: str, refuse_unknown: bool = False
) -> tuple[Options, list[str]]:
    """Parse as `parse_options` does, and also return the words that the dataclass has no use for."""
    if {"-h", "--help"} & set(words):
        _build_help_parser(cls, prog).parse_args(["--help"])
    arguments = list_arguments(cls)
    given, rest = group_words(arguments, words)
    if refuse_unknown and (flag := find_flag(rest)):
        meant = nearest(flag, [each for argument in arguments.values() for each in argument.flags if each[0] == "-"], 1)
        hint = f" Did you mean {meant[0]}?" if meant else ""
        raise ConfigError(f"{flag}: {prog} has no such option.{hint} `{prog} --help` lists them")
    for name, argument in arguments.items():
        if not argument.is_positional:
            continue
        rest = rest or take_back_subject(arguments, given)
        if rest:
            count = len(rest) if argument.nargs == "+" else 1
            given[name], rest = rest[:count], rest[count:]
        elif argument.nargs != "?":
            raise ConfigError(f"{argument.metavar} is missing; `{prog} --help` describes it")
    return cls(**{name: parse_value(arguments[name], each) for name, each in given.items()}), rest


def list_arguments(cls: type, prefix: str = "") -> Arguments:
    """Describe the fields of a dataclass, and of the dataclasses in it, as arguments."""
    arguments: Arguments = {}
    hints = typing.get_type_hints(cls, include_extras=True)
    for field in dataclasses.fields(cls):
        name = prefix + field.name
        hint, mark = hints[field.name], Argument()
        if typing.get_origin(hint) is typing.Annotated:
            hint, *marks = typing.get_args(hint)
            mark = next((each for each in marks if isinstance(each, Argument)), mark)
        if dataclasses.is_dataclass(hint):
            arguments |= list_arguments(typing.cast(type, hint), f"{name}.")
            continue
        metavar = mark.metavar or describe_type(hint).replace(" ...", "")
        flags = (metavar,) if mark.is_positional else mark.flags or (format_flag(name),)
        nargs = mark.nargs or _count_words(hint)
        arguments[name] = dataclasses.replace(mark, metavar=metavar, nargs=nargs, flags=flags, hint=hint)
    return arguments


def _count_words(hint: object) -> typing.Literal[0, 1, "*"]:
    if bool in list_union_members(hint):
        return 0
    return "*" if find_sequence_type(hint) else 1


def format_flag(name: str) -> str:
    """Turn `net.core_size` into `--net.core-size`."""
    return f"--{name.replace('_', '-')}"


def list_negated_flags(argument: Argument) -> list[str]:
    """List the flags that turn a boolean option off, such as `--no-record` and `--watch.no-tensorboard`."""
    if bool not in list_union_members(argument.hint):
        return []
    return ["--" + re.sub(r"([^.]+)$", r"no-\1", flag[2:]) for flag in argument.flags]


def declare_argument(add: Callable[..., object], name: str, argument: Argument, text: str = "") -> None:
    """Declare an argument by the `add_argument` of a parser or a group. It collects words, and converts nothing."""
    text = text.replace("%", "%%")
    if argument.is_positional:
        add(name, nargs="*", metavar=argument.metavar, help=text)
        return
    if argument.nargs == 0:
        add(*argument.flags, dest=name, action="store_const", const=[], help=text)
    else:
        action = "extend" if argument.accumulates else "store"
        add(*argument.flags, dest=name, action=action, nargs=argument.nargs, metavar=argument.metavar, help=text)
    if negated := list_negated_flags(argument):
        action = "append_const" if argument.accumulates else "store_const"
        add(*negated, dest=name, action=action, const="false", help=argparse.SUPPRESS)


def group_words(arguments: Arguments, words: list[str]) -> tuple[Words, list[str]]:
    """Return the words of each option that is given, and the other words in their order."""
    parser = argparse.ArgumentParser(
        add_help=False, allow_abbrev=False, exit_on_error=False, argument_default=argparse.SUPPRESS
    )
    for name, argument in arguments.items():
        if not argument.is_positional:  # where argparse finds these among flags depends on the version of Python
            declare_argument(parser.add_argument, name, argument)
    try:
        given, rest = parser.parse_known_args([_prepare_word(word) for word in words])
    except argparse.ArgumentError as error:
        raise ConfigError(f"{error.argument_name}: {error.message}") from None
    return {name: _restore_words(each) for name, each in vars(given).items()}, _restore_words(rest)


def _prepare_word(word: str) -> str:
    flag, equals, value = word.partition("=")
    if re.fullmatch(r"--[\w.-]+", flag):
        return flag.replace("_", "-") + equals + value
    return NUMBER_PREFIX + word if NEGATIVE_NUMBER.match(word) else word


def _restore_words(parsed: list[str] | str | None) -> list[str]:
    words = [parsed] if isinstance(parsed, str) else parsed or []
    return [word.removeprefix(NUMBER_PREFIX) for word in words]


def take_back_subject(arguments: Arguments, given: Words, is_required: bool = True) -> list[str]:
    """Take the environment or the run from an option that precedes it, as in `--net.hidden 64 64 CartPole-v1`."""
    open_ended = {name: words for name, words in given.items() if words and arguments[name].nargs != 1}
    candidates = {name: words for name, words in open_ended.items() if not re.search(r"[={\[]", words[-1])}
    for name, words in candidates.items():
        try:
            parse_value(arguments[name], words)
        except ConfigError:
            return [words.pop()]
    for words in reversed(candidates.values()):  # a list of texts would take any word
        if is_required and len(words) > 1 and ENV_OR_PATH.match(words[-1]):
            return [words.pop()]
    return []


def find_flag(words: list[str]) -> str:
    """Return the first flag among words, or an empty text."""
    flags = (word for word in words if word.startswith("-") and not NEGATIVE_NUMBER.match(word))
    return next(flags, "").partition("=")[0]


def refuse_words(words: list[str], prog: str) -> None:
    """Raise ConfigError if words are left over."""
    if words:
        raise ConfigError(f"{words[0]!r} is one argument too many for {prog}; `{prog} --help` shows its usage")


def _build_help_parser(cls: Any, prog: str) -> argparse.ArgumentParser:
    arguments = list_arguments(cls)
    forms = {1: "{}", "?": "[{}]", "+": "{0} [{0} ...]"}
    subjects = [forms[each.nargs or 1].format(each.metavar) for each in arguments.values() if each.is_positional]
    parser = argparse.ArgumentParser(prog, " ".join([prog, *subjects, "[options]"]), inspect.getdoc(cls))
    for field in dataclasses.fields(cls):
        text = read_field_docs(cls).get(field.name, "")
        if field.default and field.default is not dataclasses.MISSING:
            text += f" (default: {format_value(field.default)})"
        declare_argument(parser.add_argument, field.name, arguments[field.name], text)
    return parser
