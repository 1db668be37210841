"""Parses the options of a command from its dataclass, and writes its help in the style of `train`."""

from __future__ import annotations

import dataclasses
import inspect
import shutil
import textwrap
import typing
from typing import TypeVar

import tyro

from slipstream.config.reference import describe_type, read_field_docs

Options = TypeVar("Options")
TEXT_COLUMN, MAX_WIDTH = 28, 120


def parse_options(cls: type[Options], arguments: list[str], prog: str) -> Options:
    """Parse a command's arguments; `--help` prints its help and exits."""
    _answer_help(cls, arguments, prog)
    return tyro.cli(cls, args=arguments, prog=prog)


def parse_known_options(cls: type[Options], arguments: list[str], prog: str) -> tuple[Options, list[str]]:
    """Parse as `parse_options` does, and also return the arguments that the dataclass lacks."""
    _answer_help(cls, arguments, prog)
    return tyro.cli(cls, args=arguments, prog=prog, return_unknown_args=True)


def format_entry(head: str, text: str) -> list[str]:
    """Format one option: its flags, and its description in a second column."""
    indent = " " * TEXT_COLUMN
    lines = textwrap.wrap(text, _get_width(), initial_indent=indent, subsequent_indent=indent, break_on_hyphens=False)
    if lines and len(head) + 4 <= TEXT_COLUMN:
        return [f"  {head}".ljust(TEXT_COLUMN) + lines[0].lstrip(), *lines[1:]]
    return [f"  {head}", *lines]


def _get_width() -> int:
    return min(MAX_WIDTH, max(60, shutil.get_terminal_size().columns - 1))


def _answer_help(cls: type, arguments: list[str], prog: str) -> None:
    if not {"-h", "--help"} & set(arguments):
        return
    plain, annotated = typing.get_type_hints(cls), typing.get_type_hints(cls, include_extras=True)
    usage, lines = [prog], []
    for field in dataclasses.fields(cls):
        marks, text = typing.get_args(annotated[field.name])[1:], read_field_docs(cls).get(field.name, "")
        if tyro.conf.Suppress in marks:
            continue
        settings = {key: value for mark in marks if hasattr(mark, "aliases") for key, value in vars(mark).items()}
        name = (settings.get("name") or field.name).replace("_", "-")
        if tyro.conf.Positional in marks:
            usage.append(head := settings.get("metavar") or name.upper())
        else:
            flags = [f"--{name}", *(settings.get("aliases") or ())]
            head = ", ".join(flags)
            if plain[field.name] is bool:
                head += "".join(f", --no-{flag[2:]}" for flag in flags if flag.startswith("--"))
            else:
                head += f" {settings.get('metavar') or describe_type(plain[field.name])}"
        if field.default and field.default is not dataclasses.MISSING:
            values = field.default if isinstance(field.default, tuple) else [field.default]
            text += f" (default: {' '.join(map(str, values))})"
        lines += format_entry(head, text)
    about = textwrap.fill(" ".join((inspect.getdoc(cls) or "").split()), _get_width(), break_on_hyphens=False)
    lines += format_entry("-h, --help", "Show this help.")
    print(f"usage: {' '.join(usage)} [options]", about, "\n".join(lines), sep="\n\n")
    raise SystemExit(0)
