"""The version of the package, and its commit. setup.py runs this file, so it imports nothing of the package."""

from __future__ import annotations

import functools
import subprocess
from pathlib import Path

__version__ = "0.9.0"
COMMIT_FILE = "commit.txt"  # which a wheel and a source distribution have in the package's folder
GIT_SECONDS = 2.0


@functools.cache
def find_commit(package: Path = Path(__file__).parent) -> str:
    """Return the short hash of the commit that the package was built from or is checked out at; empty if unknown."""
    repository = package.parent.parent / ".git"
    try:
        if (package / COMMIT_FILE).exists():
            return (package / COMMIT_FILE).read_text(encoding="ascii").strip()
        if package.parent.name != "src" or not repository.exists():  # any other repository would be the user's
            return ""
        command = ["git", f"--git-dir={repository}", "rev-parse", "--short=8", "HEAD"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=GIT_SECONDS, check=True)
    except (OSError, subprocess.SubprocessError):
        return ""
    return done.stdout.strip()


def describe_version() -> str:
    """Return the version, with the commit where that is known."""
    commit = find_commit()
    return f"{__version__} (commit {commit})" if commit else __version__
