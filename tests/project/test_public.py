"""A program that follows the manual keeps working: its names, parameters, options and flags are still there."""

from __future__ import annotations

import ast
from pathlib import Path

import pytest
from commands import list_flags
from public_names import add_public, list_parameters, read_public, resolve_name

import slipstream as ss
from slipstream.config.files import run_from_dict, run_to_dict
from slipstream.config.values import ALIASES, flatten_options

pytestmark = pytest.mark.guarantee
PUBLIC = read_public()
ALGORITHM_FILES = sorted((Path(ss.__file__).parent / "algos").glob("[a-z]*.py"))


def test_the_list_has_all_that_the_manual_shows() -> None:
    assert add_public(PUBLIC) == PUBLIC, "run `python tests/support/public_names.py`"


def test_names_keep_their_parameters() -> None:
    for name, before in PUBLIC["names"].items():
        now = list_parameters(resolve_name(name))
        by_position = [each.rstrip("=") for each in before if not each.startswith("*")]
        assert [each.rstrip("=") for each in now[: len(by_position)]] == by_position, name
        assert all(each in now or f"{each}=" in now for each in before), name
        assert all(each in before or each.endswith("=") or ("," not in each and "*" in each) for each in now), name


@pytest.mark.parametrize("page", PUBLIC["options"])
def test_options_exist(page: str) -> None:
    run = run_from_dict({} if page == "options" else {"algorithm": page})
    assert PUBLIC["options"][page]
    assert set(PUBLIC["options"][page]) <= {*flatten_options(run_to_dict(run)), *ALIASES}


@pytest.mark.parametrize("command", PUBLIC["flags"])
def test_flags_exist(command: str) -> None:
    assert set(PUBLIC["flags"][command]) <= list_flags(command)


@pytest.mark.parametrize("file", ALGORITHM_FILES, ids=lambda file: file.stem)
def test_an_algorithm_imports_only_listed_names(file: Path) -> None:
    """Users copy these files."""
    nodes = list(ast.walk(ast.parse(file.read_text(encoding="utf-8"))))
    imports = [node for node in nodes if isinstance(node, ast.ImportFrom) and node.module.startswith("slipstream")]
    imported = {each.asname or each.name: f"{node.module}.{each.name}" for node in imports for each in node.names}
    modules = {alias: name for alias, name in imported.items() if hasattr(resolve_name(name), "__file__")}
    members = [node for node in nodes if isinstance(node, ast.Attribute) and ast.unparse(node.value) in modules]
    used = {*imported.values(), *(f"{modules[ast.unparse(node.value)]}.{node.attr}" for node in members)}
    assert used
    assert used <= PUBLIC["names"].keys()
    assert not any(isinstance(node, ast.Import) and "slipstream" in ast.unparse(node) for node in nodes)
