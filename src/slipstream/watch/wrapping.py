"""Wraps messages at words. A command stays on one line, so that it can be copied."""

from __future__ import annotations

import re
import shutil
import textwrap
from typing import TextIO

GLUE = "\0"  # in the place of a command's spaces


def wrap_words(text: str, columns: int, label: str = "", indent: int = 0) -> list[str]:
    """Wrap a paragraph that follows a label, and indent its later lines."""
    glued = re.sub(r"`[^`]+`|\d %", lambda command: command[0].replace(" ", GLUE), text)
    wrapper = textwrap.TextWrapper(columns, label, " " * indent, break_long_words=False, break_on_hyphens=False)
    return [line.replace(GLUE, " ") for line in wrapper.wrap(glued)]


def print_wrapped(text: str, stream: TextIO) -> None:
    """Print lines, of which a terminal gets the long ones wrapped."""
    if stream.isatty():
        columns = shutil.get_terminal_size().columns
        text = "\n".join("\n".join(wrap_words(line, columns, indent=2)) for line in text.splitlines())
    print(text, file=stream)
