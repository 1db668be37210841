"""Properties of the user's system: its shell's quoting, its display, and the user's id."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import sys
from collections.abc import Iterable


def join_command(words: Iterable[str]) -> str:
    """Write a command to be copied into the system's shell. On Windows that is cmd.exe or PowerShell."""
    if sys.platform != "win32":
        return shlex.join(words)

    def quote(word: str) -> str:
        if re.fullmatch(r"[\w+=:./\\-]+", word):
            return word
        if re.search(r'[$`%"]', word):  # only PowerShell's single quotes keep these as text
            return "'" + word.replace("'", "''") + "'"
        return '"' + re.sub(r"(\\+)$", r"\1\1", word) + '"'

    return " ".join(map(quote, words))


def has_display() -> bool:
    """Tell whether a window can be opened."""
    return sys.platform != "linux" or bool(os.environ.get("DISPLAY") or os.environ.get("WAYLAND_DISPLAY"))


def get_user_id() -> int:
    """Return a number that keeps users apart in the temporary directory; on Windows each has a directory."""
    if sys.platform == "win32":
        return 0
    return os.getuid()


def find_c_compiler() -> list[str]:
    """Return the command that `CC` names, or else the first compiler on the path; MinGW has no `cc`."""
    if given := os.environ.get("CC", "").strip():
        if shutil.which(given):  # a path may have spaces
            return [given]
        return [word.strip('"') for word in shlex.split(given, posix=sys.platform != "win32")]
    return [next(filter(shutil.which, ("cc", "gcc", "clang")), "cc")]
