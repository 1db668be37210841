"""Detects edits to the losses, networks and update path, whose compiled twins would bypass them.

`definitions.json` lists the files that mark a function with `compiled_twin`, each with a checksum of its code.
`make kernels` tests the kernels against these files, and then writes it.
"""

from __future__ import annotations

import functools
import json
import re
from pathlib import Path
from typing import TypedDict
from zlib import crc32

PACKAGE = Path(__file__).parents[2]
CHECKSUMS = Path(__file__).with_suffix(".json")
MARK = re.compile(r'^ *@compiled_twin\("([^":]+)', re.M)
IMPORT = re.compile(r"^from slipstream\.([\w.]+) import (\([^)]*\)|.*)", re.M)
NETWORK = "network"
UPDATE = "update"
# Docstrings, comments and hyperparameters. The text counts, as a syntax tree differs between versions of Python.
INERT = re.compile(r'^class Hyperparameters\b.*?(?=^[^\s)])|^ *""".*?"""|(?:^| )#[^\n]*', re.M | re.S)


class Definitions(TypedDict):
    """The contents of `definitions.json`. `files` are by `NETWORK`, by `UPDATE`, and by the name of each algorithm."""

    files: dict[str, list[str]]
    checksums: dict[str, int]


def compute_checksum(source: str) -> int:
    """Compute a checksum of the code that can change a gradient."""
    return crc32("\n".join(filter(None, map(str.rstrip, INERT.sub("", source).splitlines()))).encode())


def _read_source(file: str) -> str:
    return (PACKAGE / file).read_text(encoding="utf-8")


@functools.cache
def read_definitions() -> Definitions:
    """Read `definitions.json`."""
    definitions: Definitions = json.loads(CHECKSUMS.read_bytes())
    return definitions


def list_loss_files(algorithm: str) -> list[str]:
    """List the files that define a built-in algorithm's compiled loss."""
    return read_definitions()["files"].get(algorithm, [])


@functools.cache
def find_edited_file(algorithm: str = "") -> str:
    """Return the first file of this algorithm's loss, or of the networks, that has other code; empty if none has."""
    return _find_edit(list_loss_files(algorithm) + read_definitions()["files"][NETWORK])


@functools.cache
def find_edited_update_path() -> str:
    """Return the first file that a burst or the C loop replaces, and that has other code; empty if none has."""
    return _find_edit(read_definitions()["files"][UPDATE])


def _find_edit(files: list[str]) -> str:
    checksums = read_definitions()["checksums"]
    for file in files:
        if compute_checksum(_read_source(file)) != checksums[file]:
            return file
    return ""


def collect_definitions() -> Definitions:
    """Find the marks in the package. The place of a twin says whether it computes a loss, an update or a network."""
    losses = []
    files: dict[str, list[str]] = {NETWORK: [], UPDATE: []}
    checksums = {}
    for file in sorted(path.relative_to(PACKAGE).as_posix() for path in PACKAGE.rglob("*.py")):
        source = _read_source(file)
        twins = MARK.findall(source)
        if not twins:
            continue
        checksums[file] = compute_checksum(source)
        if twins[0].startswith("algos/"):
            losses.append(file)
        elif file.startswith("nets/") and not file.startswith("nets/kernels/"):
            files[NETWORK].append(file)
        else:
            files[UPDATE].append(file)
    for file in losses:
        if re.fullmatch(r"algos/[a-z]\w*\.py", file):
            files[Path(file).stem] = _follow_imports(file, losses)
    return Definitions(files=files, checksums=checksums)


def _follow_imports(first: str, marked: list[str]) -> list[str]:
    """List a file, and the marked files that it imports directly or through each other."""
    reached = [first]
    for file in reached:
        for module, names in IMPORT.findall(_read_source(file)):
            path = module.replace(".", "/")
            candidates = [f"{path}.py", *(f"{path}/{name}.py" for name in re.findall(r"\w+", names))]
            reached += [each for each in candidates if each in marked and each not in reached]
    return reached


def write() -> None:
    """Declare that the kernels compute what the files now define."""
    CHECKSUMS.write_text(json.dumps(collect_definitions(), indent=1) + "\n", encoding="utf-8")
