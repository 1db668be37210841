"""Random secrets that only this user can read. They are made on first use, in the home folder if it can be written."""

from __future__ import annotations

import os
import secrets
import stat
import sys
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path


def locate_state_folder() -> Path:
    """Return the folder for what lasts between the user's commands; raises OSError if the user has no home."""
    folder = Path(os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state"), "slipstream")
    if not folder.is_absolute():
        raise FileNotFoundError(f"{folder} is no absolute path")
    return folder


def make_private_directory(room: Path) -> Path:
    """Make a directory in a shared one; raises OSError if another user could write to it or look into it."""
    room.mkdir(mode=0o700, exist_ok=True)
    if sys.platform != "win32":  # there, each user has a temporary folder
        status = room.lstat()
        if not stat.S_ISDIR(status.st_mode) or status.st_uid != os.getuid() or status.st_mode & 0o077:
            raise PermissionError(f"{room} is not this user's alone")
    return room


def list_secret_folders() -> Iterator[Path]:
    """List the folders that may hold secrets, the lasting one first."""
    with suppress(OSError):
        yield locate_state_folder()
    with suppress(OSError):
        name = "slipstream" if sys.platform == "win32" else f"slipstream-{os.getuid()}"
        yield make_private_directory(Path(tempfile.gettempdir(), name))


def read_secrets(name: str) -> list[bytes]:
    """Read a secret from each folder that has one of this name."""
    found = []
    for folder in list_secret_folders():
        with suppress(OSError):
            found.append((folder / name).read_bytes().strip())
    return list(filter(None, found))


def obtain_secret(name: str) -> tuple[Path, bytes] | None:
    """Return the file and the text of a secret, which is made if need be. None: no folder can hold it."""
    for folder in list_secret_folders():
        with suppress(OSError):
            if not (folder / name).exists():
                _create_secret(folder / name)
            if secret := (folder / name).read_bytes().strip():
                return folder / name, secret
    return None


def _create_secret(file: Path) -> None:
    """Processes that start together must all get the first one's secret, and never a part of it."""
    file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=file.parent) as room:
        draft = Path(room, file.name)
        draft.touch(mode=0o600)
        draft.write_text(secrets.token_hex(32), encoding="ascii")
        try:
            os.link(draft, file)
        except OSError:  # it exists by now, or the file system has no links
            if not file.exists():
                draft.replace(file)
