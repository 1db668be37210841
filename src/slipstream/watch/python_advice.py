"""Rewrites the commands and the flags in a message as calls and keywords, for a notebook or a script."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping

from slipstream.verdict.wording import FUNCTIONS, format_call

FLAG = re.compile(r"(?<![^\s(])--([a-z][a-z-]++)(?!\.\w)(?: \(\w+=\)| (\d\w*))?")
GROUP_FLAG = re.compile(r"--(\w+)\.([\w-]+) (\d+(?:\.\d+)?\b|\w+(?=\)))")
QUOTED_FLAG = re.compile(r"`--[^`]+` \((\w+=)\)")


def translate_command(command: str, objects: Mapping[str, str] | None = None) -> str:
    """Return the call for `slipstream COMMAND RUN --flags`, with the names of the `objects` that it needs again."""
    if command.startswith("slipstream check "):
        return "ss.check_env"
    if not re.match(rf"slipstream ({'|'.join(FUNCTIONS)}) ", command):
        return command
    lexer = shlex.shlex(command, posix=True)
    lexer.whitespace_split = True
    lexer.escape = lexer.commenters = ""  # the backslashes of Windows
    _, name, run, *flags = lexer
    keywords = []
    for flag, value in zip(flags, [*flags[1:], "--"], strict=False):
        if flag.startswith("--"):
            keywords.append(_format_keyword(flag[2:], "True" if value.startswith("--") else value))
    return format_call(name, run, keywords, objects or {})


def translate_advice(text: str, objects: Mapping[str, str] | None = None) -> str:
    """Rewrite the commands between backticks, and the flags outside them."""
    parts = QUOTED_FLAG.sub(r"`\1`", text).split("`")
    parts[::2] = [GROUP_FLAG.sub(_format_group, part) for part in parts[::2]]
    parts[::2] = [FLAG.sub(lambda flag: _format_keyword(flag[1], flag[2] or ""), part) for part in parts[::2]]
    try:
        parts[1::2] = [translate_command(part, objects) for part in parts[1::2]]
    except ValueError:  # a path with a backtick
        return text
    return "`".join(parts)


def _format_group(flag: re.Match[str]) -> str:
    return f"{flag[1]}=dict({_format_keyword(flag[2], flag[3])})"


def _format_keyword(flag: str, value: str) -> str:
    literal = value if value in ("", "True") or value.replace(".", "", 1).isdigit() else repr(value)
    return f"{flag.replace('-', '_')}={literal}"
