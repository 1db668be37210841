"""Decides which files stay on the user's machine: those that Git ignores, and those that `.rayignore` lists."""

from __future__ import annotations

import os
import re
import subprocess
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

from slipstream.errors import ConfigError

if TYPE_CHECKING:
    from pathspec import GitIgnoreSpec

SWITCH = "RAY_RUNTIME_ENV_IGNORE_GITIGNORE"  # Ray's own; with 1, only `.rayignore` counts
GIT_SECONDS = 60


class IgnoreRules:
    """The rules of some folders, none of which contains another, and of the repositories that they lie in."""

    def __init__(self, roots: list[Path]) -> None:
        self.roots = roots
        self.tops = [_find_repository(root) or root for root in roots]
        self.follows_git = os.environ.get(SWITCH) != "1"
        self.list_kept = cache(_list_kept)
        self.read_rules = cache(_read_rules)

    def find_source(self, path: Path) -> str:
        """Name what ignores a path, or what that links to; empty if it may be shipped.

        Raises:
            ConfigError: Git fails, or a file of rules cannot be read.
        """
        return self._find_own_source(path) or self._find_own_source(Path(os.path.realpath(path)))

    def _find_own_source(self, path: Path) -> str:
        top = next((top for top in self.tops if path.is_relative_to(top)), None) or _find_repository(path)
        folders = [folder for folder in path.parents if top and folder.is_relative_to(top)]
        if not folders:
            return ""
        if source := self._match_rules(path, folders, ".rayignore"):
            return source
        if not self.follows_git:
            return ""
        repository = _find_repository(path.parent)
        if repository is None or path.parent != path.parent.resolve():  # Git does not look behind a link
            return self._match_rules(path, folders, ".gitignore")
        roots = [root for root in self.roots if path.is_relative_to(root) and repository in root.parents]
        tracked, untracked = self.list_kept(roots[0] if roots else repository)  # all of a repository may take long
        if path in tracked:
            return ""
        if path not in untracked and not _is_kept_folder(path):
            return f"an ignore file of the repository {repository}"
        outer_folders = [folder for folder in folders if folder in repository.parents]
        return self._match_rules(path, outer_folders, ".gitignore")

    def _match_rules(self, path: Path, folders: list[Path], name: str) -> str:
        """Return the file that lists a path or a folder around it. No negation takes back another file's rule."""
        for folder in folders:
            of_files, of_folders = self.read_rules(folder / name)
            relative = path.relative_to(folder)
            rules = of_folders if path.is_dir() else of_files
            if rules.match_file(relative) or any(map(of_folders.match_file, relative.parents[:-1])):
                return str(folder / name)
        return ""


def _find_repository(path: Path) -> Path | None:
    return next((folder for folder in (path, *path.parents) if os.path.exists(folder / ".git")), None)


def _list_kept(folder: Path) -> tuple[set[Path], set[Path]]:
    """List the tracked files, and the others that Git does not ignore, each with the folders around them."""
    tracked: set[Path] = set()
    untracked: set[Path] = set()
    for line in _run_git(folder, "ls-files", "-z", "-t", "-co", "--exclude-standard").split("\0")[:-1]:
        status, _, name = line.partition(" ")
        paths = untracked if status == "?" else tracked
        paths.update([folder / name, *(folder / name).parents])
    return tracked, untracked


def _is_kept_folder(path: Path) -> bool:
    """Git lists only files, but a simulator may write into an empty folder."""
    return path.is_dir() and not _run_git(path.parent, "check-ignore", f"./{path.name}")


def _run_git(folder: Path, *arguments: str) -> str:
    try:
        answer = subprocess.run(["git", *arguments], cwd=folder, capture_output=True, timeout=GIT_SECONDS, check=False)
        if answer.returncode == 0 or (answer.returncode == 1 and arguments[0] == "check-ignore"):  # 1: no match
            return os.fsdecode(answer.stdout)
        cause = " ".join(os.fsdecode(answer.stderr).split())
    except (OSError, subprocess.TimeoutExpired) as error:
        cause = str(error)
    raise ConfigError(
        f"nothing is shipped, as Git cannot tell which files of {folder} it ignores ({cause}). Repair that, or set "
        f"{SWITCH}=1, which ships all that .rayignore does not list (list your secrets there)"
    )


def _read_rules(file: Path) -> tuple[GitIgnoreSpec, GitIgnoreSpec]:
    """Return the rules for files and for folders. pathspec would let `!a/` take back `b/` for the folder `a/b/`."""
    from pathspec import GitIgnoreSpec  # only a run on a cluster needs it

    try:
        text = file.read_text("utf-8-sig", "surrogateescape") if file.is_file() else ""
        if "[:" in text:  # pathspec would match nothing
            raise ValueError("write a range such as [0-9] in place of a class such as [[:digit:]]")
        lines = text.split("\n")
        without_slashes = [re.sub(r"/ *$", "", line) for line in lines]
        return GitIgnoreSpec.from_lines(lines), GitIgnoreSpec.from_lines(without_slashes)
    except (OSError, ValueError, re.error) as error:
        raise ConfigError(f"nothing is shipped, as the rules of {file} cannot be read: {error}") from None
