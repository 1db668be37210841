"""Decides which files stay on the user's machine: those that Git ignores, and those that `.rayignore` lists.

Ray's matcher differs from Git in negations and in folders, and Git itself may be missing or have no repository.
"""

from __future__ import annotations

import os
import re
import subprocess
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

SWITCH = "RAY_RUNTIME_ENV_IGNORE_GITIGNORE"  # Ray's own; with 1, only `.rayignore` counts
GIT_SECONDS = 10
TOKEN = re.compile(
    r"""(?P<folders>(?<![^/])\*{2,}/)
    |(?P<contents>(?<![^/])\*{2,}$)
    |(?P<name>\*+)
    |(?P<character>\?)
    |\[(?P<negation>[!^])?+(?P<members>\]?+(?:\[:\w+:\]|\\.|[^]\\])*+)\]
    |(?P<invalid>\[|\\$)
    |\\?(?P<literal>.)""",
    re.VERBOSE,
)
WILDCARDS = {"folders": "(?:.*/)?", "contents": ".+", "name": "[^/]*", "character": "[^/]", "invalid": "(?!)"}
MEMBER = re.compile(r"\[:(?P<kind>\w+):\]|\\?(?P<first>.)(?:-\\?(?P<last>.))?")
CHARACTER_CLASSES = {
    "alnum": "a-zA-Z0-9",
    "alpha": "a-zA-Z",
    "blank": r" \t",
    "cntrl": r"\x00-\x1f\x7f",
    "digit": "0-9",
    "graph": "!-~",
    "lower": "a-z",
    "print": " -~",
    "punct": r"!-/:-@\[-`{-~",
    "space": r"\s",
    "upper": "A-Z",
    "xdigit": "0-9a-fA-F",
}


class Rule(NamedTuple):
    """A line of the file `source`. Its pattern matches paths relative to `folder`."""

    source: Path
    folder: Path
    pattern: re.Pattern[str]
    is_negation: bool
    needs_folder: bool

    def matches(self, path: Path) -> bool:
        """Tell whether the rule names this path itself."""
        is_named = self.pattern.fullmatch(path.relative_to(self.folder).as_posix())
        return bool(is_named) and (not self.needs_folder or path.is_dir())


@dataclass(frozen=True)
class Scope:
    """The rules for the entries of a folder. Within each list, the last rule that matches decides.

    Attributes:
        git: a list for each repository. One that lies in another cannot take back the rules of that.
        flags: of the patterns, as Git may ignore case.
    """

    git: tuple[list[Rule], ...] = ([],)
    ray: tuple[Rule, ...] = ()
    flags: int = 0


class IgnoreRules:
    """The rules of some folders, none of which contains another, and of the repositories that they lie in."""

    def __init__(self, roots: list[Path]) -> None:
        self.tops = [_find_repository(root) or root for root in roots]
        self.follows_git = os.environ.get(SWITCH) != "1"
        self.scopes: dict[tuple[Path, Path], Scope] = {}
        self.sources: dict[tuple[Path, Path, bool], Path | None] = {}
        self.tracked: dict[Path, set[Path]] = {}  # by repository, with their folders

    def find_source(self, path: Path) -> Path | None:
        """Return the file whose rule ignores a path, or what that links to; None if it may be shipped."""
        for each in dict.fromkeys([path, Path(os.path.realpath(path))]):
            tops = [top for top in self.tops if each.is_relative_to(top)]
            if not tops and (repository := _find_repository(each)):
                tops = [repository]
            for top in tops:
                if source := self._find_source_below(top, each):
                    return source
        return None

    def _find_source_below(self, top: Path, path: Path) -> Path | None:
        """Git's rules do not apply to what a repository tracks, and so not to the folders around that."""
        source = self._find_rule_below(top, path, follows_git=True)
        if source is not None and self._is_tracked(path):
            return self._find_rule_below(top, path, follows_git=False)
        return source

    def _is_tracked(self, path: Path) -> bool:
        repository = _find_repository(path.parent)
        if repository is not None and repository not in self.tracked:
            files = [Path(name) for name in _run_git(repository, "ls-files", "-z").split("\0") if name]
            self.tracked[repository] = {each for file in files for each in (file, *file.parents)}
        return repository is not None and path.relative_to(repository) in self.tracked[repository]

    def _find_rule_below(self, top: Path, path: Path, follows_git: bool) -> Path | None:
        """No negation brings back the contents of an ignored folder."""
        if path == top:
            return None
        key = top, path, follows_git
        if key not in self.sources:
            self.sources[key] = self._find_rule_below(top, path.parent, follows_git) or self._match_rules(*key)
        return self.sources[key]

    def _match_rules(self, top: Path, path: Path, follows_git: bool) -> Path | None:
        scope = self._read_scope(top, path.parent)
        for rules in [scope.ray, *(scope.git if follows_git else ())]:
            last = next((rule for rule in reversed(rules) if rule.matches(path)), None)
            if last is not None and not last.is_negation:
                return last.source
        return None

    def _read_scope(self, top: Path, folder: Path) -> Scope:
        if (top, folder) in self.scopes:
            return self.scopes[top, folder]
        above = Scope() if folder == top else self._read_scope(top, folder.parent)
        git = list(above.git)
        flags = above.flags
        if self.follows_git:
            if os.path.exists(folder / ".git"):
                flags = re.IGNORECASE if _ask_git(folder, "--bool", "core.ignoreCase") == "true" else 0
                git.append([rule for file in _list_exclude_files(folder) for rule in _read_rules(file, folder, flags)])
            git[-1] = git[-1] + _read_rules(folder / ".gitignore", folder, flags)
        ray = (*above.ray, *_read_rules(folder / ".rayignore", folder, flags))
        self.scopes[top, folder] = Scope(tuple(git), ray, flags)
        return self.scopes[top, folder]


def _find_repository(path: Path) -> Path | None:
    return next((folder for folder in (path, *path.parents) if os.path.exists(folder / ".git")), None)


def _ask_git(top: Path, kind: str, name: str) -> str:
    """Return a value of Git's configuration; it is empty without Git."""
    return _run_git(top, "config", kind, "--get", name).strip()


def _run_git(top: Path, *arguments: str) -> str:
    with suppress(OSError, subprocess.TimeoutExpired):
        answer = subprocess.run(["git", *arguments], cwd=top, capture_output=True, timeout=GIT_SECONDS, check=False)
        return os.fsdecode(answer.stdout)
    return ""


def _list_exclude_files(top: Path) -> list[Path]:
    """List the user's own ignore file, and the repository's `info/exclude`."""
    default = Path(os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config"), "git", "ignore")
    personal = top / (_ask_git(top, "--path", "core.excludesFile") or default)
    folder = top / ".git"
    with suppress(OSError):  # in a submodule or a linked work tree, `.git` is a file that names the folder
        folder = top / os.fsdecode(folder.read_bytes()).removeprefix("gitdir:").strip()
        folder /= os.fsdecode((folder / "commondir").read_bytes()).strip()
    return [personal, folder / "info" / "exclude"]


def _read_rules(file: Path, folder: Path, flags: int) -> list[Rule]:
    try:
        lines = file.read_text("utf-8-sig", "surrogateescape").split("\n")
    except OSError:
        return []
    rules = []
    for line in lines:
        text = re.sub(r"(\\.)| +$", lambda match: match[1] or "", line)  # only an escaped space ends a pattern
        glob = text.removeprefix("!").removesuffix("/")
        if not glob or text.startswith("#"):
            continue
        glob = glob.removeprefix("/") if "/" in glob else f"**/{glob}"
        pattern = re.compile(TOKEN.sub(_translate_token, glob), flags | re.DOTALL)
        rules.append(Rule(file, folder, pattern, is_negation=text.startswith("!"), needs_folder=text.endswith("/")))
    return rules


def _translate_token(token: re.Match[str]) -> str:
    """Translate a part of a pattern of gitignore(5) into a regular expression."""
    if token["literal"] is not None:
        return re.escape(token["literal"])
    if token["members"] is None:
        return WILDCARDS[str(token.lastgroup)]
    members = MEMBER.sub(_translate_member, token["members"])
    return f"(?!/)[^{members}/]" if token["negation"] else f"(?!/)[{members}/]"


def _translate_member(member: re.Match[str]) -> str:
    if member["kind"]:
        return CHARACTER_CLASSES.get(member["kind"], "")
    last = max(member["first"], member["last"] or "")
    return f"{re.escape(member['first'])}-{re.escape(last)}"
