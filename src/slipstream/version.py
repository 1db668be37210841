"""The version of the package, and its commit. setup.py runs this file, so it imports nothing of the package."""

from __future__ import annotations

import functools
import subprocess
from pathlib import Path

__version__ = "0.12.0.dev0"
COMMIT_FILE = "commit.txt"  # which a wheel and a source distribution have in the package's folder
GIT_SECONDS = 2.0


@functools.cache
def find_commit(package: Path = Path(__file__).parent) -> str:
    """Return the short hash of the commit that the package was built from or is checked out at; empty if unknown.

    ", modified" follows it where a tracked file of the source differs from that commit.
    """
    root = package.parent.parent
    try:
        if (package / COMMIT_FILE).exists():
            return (package / COMMIT_FILE).read_text(encoding="ascii").strip()
        if package.parent.name != "src" or not (root / ".git").exists():  # any other repository would be the user's
            return ""
        commit = _ask_git(root, "rev-parse", "--short=8", "HEAD")
        changes = _ask_git(root, "status", "--porcelain", "--untracked-files=no", "--", "src")
    except (OSError, subprocess.SubprocessError):
        return ""
    return f"{commit}, modified" if changes else commit


def _ask_git(root: Path, *arguments: str) -> str:
    command = ["git", "--no-optional-locks", "-C", str(root), "--git-dir=.git", "--work-tree=.", *arguments]
    done = subprocess.run(command, capture_output=True, timeout=GIT_SECONDS, check=True)
    return done.stdout.decode("ascii", "replace").strip()


def describe_version() -> str:
    """Return the version, with the commit where that is known."""
    commit = find_commit()
    return f"{__version__} (commit {commit})" if commit else __version__
