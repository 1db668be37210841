"""YAML in and out: encodings, and limits of size, nesting and aliases."""

from __future__ import annotations

import codecs
import math
from collections.abc import Iterable
from pathlib import Path
from typing import Any, cast

import yaml

from slipstream.config.scalars import may_be_label_or_number, spells_value
from slipstream.config.values import Json
from slipstream.config.yaml_values import SWITCHES, UNQUOTED, YAML_TAG, ScalarReader
from slipstream.errors import ConfigError

SEARCH_HEADING = "# Found by `slipstream search"  # the first line of a file that a search has written
MAX_BYTES = 2**20
MAX_DEPTH = 50
MAX_ALIASED_CHARACTERS = 200_000  # characters that all aliases together stand for
MAX_REPARSED_CHARACTERS = (
    20_000  # characters up to which a wrong text is parsed again in Python, for its clearer message
)


class _MarksUnquoted(yaml.resolver.BaseResolver):
    """Leaves the type of an unquoted scalar to `ScalarReader`, which knows where in the document it stands."""

    def resolve(self, kind: Any, value: Any, implicit: Any) -> str:  # their types differ with the kind of node
        """Return the tag of a node that has none."""
        if kind is yaml.ScalarNode and implicit[0]:
            return UNQUOTED
        return str(super().resolve(kind, value, implicit))


class _Loader(_MarksUnquoted, yaml.SafeLoader):
    """PyYAML's Python loader, which has the clearer error messages."""


class _FastLoader(_MarksUnquoted, getattr(yaml, "CSafeLoader", yaml.SafeLoader)):  # type: ignore[misc]
    """PyYAML's C loader if it is available, which is ten times as fast."""


class _Dumper(getattr(yaml, "CSafeDumper", yaml.SafeDumper)):  # type: ignore[misc]
    """Also quotes the texts that only YAML 1.1 takes for texts, so that any part of a file can be copied."""

    def represent_text(self, text: str) -> yaml.Node:
        """Represent a text, in quotes if it could be read as anything else."""
        is_plain = not (may_be_label_or_number(text) or spells_value(text) or text.lower() in SWITCHES)
        return cast(yaml.Node, self.represent_scalar(YAML_TAG + "str", text, None if is_plain else "'"))


_Dumper.add_representer(str, _Dumper.represent_text)


def to_yaml(values: Json) -> str:
    """Values as the text of a YAML file, in their order."""
    return str(yaml.dump(values, Dumper=_Dumper, sort_keys=False))


def read_yaml(path: str | Path, limit_size: bool = True) -> Json:
    """Read a YAML file that holds a mapping.

    Raises:
        ConfigError: it cannot be read, is past a limit, or is not YAML; names the line.
    """
    try:
        with open(path, "rb") as file:
            data = file.read(MAX_BYTES + 1 if limit_size else -1)
    except OSError as e:
        raise ConfigError(f"{path}: {e.strerror}") from None
    if limit_size and len(data) > MAX_BYTES:
        raise ConfigError(
            f"{path}: is larger than {MAX_BYTES >> 20} MiB, the limit of a configuration file; give the environment "
            "the path of its data instead"
        )
    values = parse_yaml(decode_text(data, path), path, option="")
    if not isinstance(values, dict):
        raise ConfigError(f"{path}: holds no options")
    return values


def parse_yaml(text: str, where: str | Path, option: str = "env_kwargs") -> Any:
    """The value of `option` in a YAML text, or without one a mapping of options; `where` names it in messages.

    Raises:
        ConfigError: it is past a limit, or is not YAML; names the line.
    """
    try:
        try:
            return _load(text, _FastLoader, where, option)
        except yaml.YAMLError:
            if len(text) > MAX_REPARSED_CHARACTERS:
                raise
            return _load(text, _Loader, where, option)
    except yaml.YAMLError as e:
        mark = getattr(e, "problem_mark", None)
        place = f", line {mark.line + 1}, column {mark.column + 1}" if mark is not None else ""
        problem = getattr(e, "problem", None) or str(e).splitlines()[0]
        hint = " (indent with spaces)" if "\\t" in problem else ""
        raise ConfigError(f"{where}{place}: not YAML: {problem}{hint}") from None
    except (ValueError, LookupError, AttributeError, OverflowError) as e:  # as 2026-13-01, or `!!bool maybe`
        raise ConfigError(f"{where}: a value is not what it looks like ({e}); put text in quotes") from None


def _load(text: str, loader_class: Any, where: str | Path, option: str) -> Any:
    _check_limits(yaml.parse(text, loader_class), where)
    loader = loader_class(text)
    try:
        root = loader.get_single_node()
        if root is None:
            return None
        reader = ScalarReader(str(where), is_stored=not option and _is_stored(text, root))
        reader.read_document(root, option)
        loader.yaml_constructors = {**loader.yaml_constructors, UNQUOTED: lambda _, node: reader.values[node]}
        return loader.construct_document(root)
    finally:
        loader.dispose()


def _is_stored(text: str, root: yaml.Node) -> bool:
    """Tell whether a run or a search has written a configuration. The first release wrote no `format`."""
    if not isinstance(root, yaml.MappingNode):
        return False
    keys = {key.value for key, _ in root.value if isinstance(key, yaml.ScalarNode)}
    return text.startswith(SEARCH_HEADING) or "format" in keys or {"algorithm", "limits", "check_reads"} <= keys


def _check_limits(events: Iterable[yaml.Event], where: str | Path) -> None:
    """Reject deep nesting and large aliases from the parser's events, before any object is constructed."""
    anchors: dict[str | None, tuple[float, float]] = {}  # expanded size in characters, and depth
    opened: list[tuple[str | None, float, float]] = []  # of each open collection: anchor; size and deepest before it
    size = aliased = deepest = 0.0
    for event in events:
        if isinstance(event, yaml.ScalarEvent):
            size += len(event.value) + 1
            anchors[event.anchor] = len(event.value) + 1, 0
            continue
        if isinstance(event, yaml.CollectionStartEvent):
            opened.append((event.anchor, size, deepest))
            anchors[event.anchor] = math.inf, 0  # an alias inside of it never ends
            size, deepest = size + 1, len(opened)
        elif isinstance(event, yaml.CollectionEndEvent):
            anchor, size_before, deepest_before = opened.pop()
            anchors[anchor] = size - size_before, deepest - len(opened)
            deepest = max(deepest, deepest_before)
        elif isinstance(event, yaml.AliasEvent):
            more, depth = anchors.get(event.anchor, (0, 0))
            size, aliased, deepest = size + more, aliased + more, max(deepest, len(opened) + depth)
        if deepest > MAX_DEPTH or aliased > MAX_ALIASED_CHARACTERS:
            what = f"nesting is deeper than {MAX_DEPTH} levels"
            if aliased > MAX_ALIASED_CHARACTERS:
                what = f"aliases expand to more than {MAX_ALIASED_CHARACTERS:,} characters"
            line = f", line {event.start_mark.line + 1}" if event.start_mark else ""
            raise ConfigError(f"{where}{line}: {what}, the limit of a configuration")


MARKS = {
    codecs.BOM_UTF8: "utf-8-sig",
    codecs.BOM_UTF32_LE: "utf-32",
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
}


def decode_text(data: bytes, path: str | Path) -> str:
    """Decode by the byte order mark; without one as UTF-8, or as UTF-16 if every second byte is 0.

    Raises:
        ConfigError: it is in another (a code page), of which nothing says which; names the line.
    """
    encoding = next((name for mark, name in MARKS.items() if data.startswith(mark)), "utf-8")
    if encoding == "utf-8" and b"\0" in data[:200]:
        encoding = "utf-16-le" if data[1:2] == b"\0" else "utf-16-be"
    try:
        return data.decode(encoding).replace("\u00a0", " ")  # spaces as word processors write them
    except UnicodeDecodeError as e:
        line = data[: e.start].count(b"\n") + 1
        raise ConfigError(
            f"{path}, line {line}: byte 0x{data[e.start]:02x} is not {encoding.upper()}; save the file as UTF-8"
        ) from None
