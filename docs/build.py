"""The generated parts of the manual (`python docs/build.py` writes them), and the hooks of its MkDocs site."""

from __future__ import annotations

import dataclasses
import json
import os
import re
import subprocess
import sys
import types
import typing
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import slipstream as ss
from slipstream.cli import main as cli
from slipstream.config.files import SCHEDULES, run_from_dict
from slipstream.config.reference import Option, group_options, list_options
from slipstream.config.registry import get_hyperparameter_class, list_built_in_names
from slipstream.config.values import ALIASES, get_option_types

DOCS = Path(__file__).parent
NOTE = "<!-- Generated from the source by docs/build.py. -->\n"
TYPED_HEAD = '''"""The keywords of `train` as TypedDicts. `make docs` generates this file from the options."""

from collections.abc import Callable, Mapping, Sequence
from os import PathLike
from types import ModuleType
from typing import Literal, TypedDict
'''


def table(options: Iterable[Option]) -> str:
    """Options as a Markdown table."""
    lines = ["| option | type | default | meaning |", "| --- | --- | --- | --- |"]
    for o in options:
        value = " ".join(map(str, o.value)) if isinstance(o.value, tuple) else str(o.value)
        text = o.text.replace("|", r"\|")
        lines.append(f"| `{o.name}` | {o.kind.lower().replace('|', ', ')} | {value and f'`{value}`'} | {text} |")
    return "\n".join(lines) + "\n"


def options_page() -> str:
    """Every option."""
    parts = [
        f"{NOTE}\n# Options\n",
        "A preset or the derived configuration overrides these defaults; without `algorithm`, a run usually gets PPO. "
        "On the command line `net.core_size` is "
        '`--net.core-size`, and in Python `net={"core_size": 128}`. Each [algorithm\'s page](../algorithms/index.md) '
        "lists its hyperparameters, the group `algo`.\n",
    ]
    for name, (title, options) in group_options(run_from_dict({})).items():
        if name != "algo":
            parts += [f"## {name}\n", f"{title}\n", table(options)]
    parts += ["## Aliases\n", "| alias | option |\n| --- | --- |"]
    return "\n".join([*parts, *(f"| `{alias}` | `{name}` |" for alias, name in ALIASES.items())]) + "\n"


def api_page() -> str:
    """List everything in `slipstream.__all__` for mkdocstrings, which reads the signatures and docstrings."""
    parts = [f"{NOTE}\n# Python API\n\nThe fields of `Run` are [the options](options.md).\n"]
    for name in sorted(ss.__all__, key=lambda name: (name[0].isupper(), name)):
        without_fields = "    options: {members: false, merge_init_into_class: false}\n" * (name == "Run")
        parts.append(f"::: slipstream.{name}\n{without_fields}")
    return "\n".join(parts)


def commands_page() -> str:
    """The list of commands."""
    rows = re.findall(r"^(?:(\w.*):\n)?  slipstream (.+?)  +(.+)$", cli.USAGE, re.M)
    return (
        f"{NOTE}\n# Commands\n\n| task | command | purpose |\n| --- | --- | --- |\n"
        + "".join(f"| {task} | `slipstream {usage}` | {purpose} |\n" for task, usage, purpose in rows)
        + "\nEach takes `--help`. The exit code is 0 on success, 1 if the run failed, 2 for a bad option or file, "
        "and 128 + N after signal N.\n"
    )


def annotate(hint: object) -> str:
    """Write the type that an option accepts."""
    origin, arguments = typing.get_origin(hint), typing.get_args(hint)
    if origin is typing.Literal:
        return f"Literal[{', '.join(map(json.dumps, arguments))}]"
    if origin in (typing.Union, types.UnionType):
        return " | ".join(map(annotate, arguments))
    if origin in (tuple, dict):
        return f"Sequence[{annotate(arguments[0])}]" if origin is tuple else "Mapping[str, object]"
    if hint is type(None):
        return "None"
    return hint.__name__ + "Options" * dataclasses.is_dataclass(hint)


def write_typed_options() -> str:
    """Write the module whose TypedDicts give editors and type checkers the keywords of `train`."""

    def annotate_fields(cls: type) -> dict[str, str]:
        hints = get_option_types(cls)
        hidden_last = sorted(dataclasses.fields(cls), key=lambda each: not each.metadata.get("documented", True))
        return {each.name: annotate(hints[each.name]) for each in hidden_last}

    groups = {name: hint for name, hint in get_option_types(ss.Run).items() if dataclasses.is_dataclass(hint)}
    classes = {annotate(hint): annotate_fields(hint) for hint in groups.values()}
    algo = classes["AlgoOptions"] = {}
    for name, kind in (
        pair
        for each in list_built_in_names("algorithm")
        for pair in annotate_fields(get_hyperparameter_class(each)).items()
    ):
        choices = [*algo.get(name, kind).split(" | "), *kind.split(" | ")]
        algo[name] = " | ".join(dict.fromkeys(choices + ["Callable[[float], float]"] * (name in SCHEDULES)))
    classes["ReplayOptions"]["demonstrations"] = "object"
    run = classes["TrainOptions"] = annotate_fields(ss.Run) | dict.fromkeys(ALIASES, "int")
    run |= {
        "algorithm": "str | PathLike[str] | ModuleType",
        "init": "object",
        "base": "object",
        "against": "object",
        "config": "str | PathLike[str]",
    }
    run["algo"] = "AlgoOptions | Mapping[str, object] | str | ModuleType"  # a custom algorithm has other names
    del run["env"]
    return TYPED_HEAD + "".join(
        f"\n\nclass {name}(TypedDict, total=False):\n"
        + f'    """The options of `{name.removesuffix("Options").lower()}`."""\n\n'
        + "".join(f"    {key}: {kind}\n" for key, kind in fields.items())
        for name, fields in classes.items()
    )


def generated() -> dict[Path, str]:
    """The text that each page with generated content should have."""
    pages = {DOCS / "reference" / "options.md": options_page(), DOCS / "reference" / "api.md": api_page()}
    pages[DOCS / "reference" / "commands.md"] = commands_page()
    pages[DOCS.parent / "src" / "slipstream" / "config" / "typed_options.py"] = write_typed_options()
    for algorithm in list_built_in_names("algorithm"):
        page = DOCS / "algorithms" / f"{algorithm}.md"
        head, mark, _ = page.read_text(encoding="utf-8").partition("<!-- generated -->\n")
        pages[page] = (
            f"{head}{mark}\n{table(list_options(get_hyperparameter_class(algorithm)(), 'algo.'))}\n<!-- end -->\n"
        )
    return pages


def on_files(files: Any, config: Any) -> None:
    """Add the results, which lie outside this folder, to the site."""
    from mkdocs.structure.files import File

    text = (DOCS.parent / "benchmarks" / "RESULTS.md").read_text(encoding="utf-8")
    files.append(File.generated(config, "results.md", content=text.replace("](../docs/", "](")))


def commands_help() -> str:
    """The help of every command. It is not stored, as its layout follows the version of the parser."""
    parts = []
    for name in re.findall(r"^  slipstream (\S+)", cli.USAGE, re.M):
        command = [sys.executable, "-m", "slipstream", name, "--help"]
        text = subprocess.check_output(command, encoding="utf-8", env=os.environ | {"COLUMNS": "100", "NO_COLOR": "1"})
        parts.append(f"## {name}\n\n```text\n{text}```\n")
    return "\n".join(parts)


def on_page_markdown(markdown: str, page: Any, **_: Any) -> str:
    """Point the links to the results at that page, and add each command's help to theirs."""
    if page.file.name == "commands":
        markdown += f"\n{commands_help()}"
    return markdown.replace("../benchmarks/RESULTS.md", "results.md")


if __name__ == "__main__":
    for file, content in generated().items():
        file.write_text(content, encoding="utf-8")
