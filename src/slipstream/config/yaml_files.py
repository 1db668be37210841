"""YAML in and out: encodings, duplicate keys, and limits of size, nesting and aliases."""

from __future__ import annotations

import codecs
import math
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import yaml

from slipstream.config.values import Json
from slipstream.errors import ConfigError

MAX_BYTES = 2**20
MAX_DEPTH = 50
MAX_ALIASED_CHARACTERS = 200_000  # characters that all aliases together stand for
MAX_REPARSED_CHARACTERS = (
    20_000  # characters up to which a wrong text is parsed again in Python, for its clearer message
)


class _Once(yaml.constructor.SafeConstructor):
    """Rejects duplicate keys, of which YAML would silently keep the last."""

    def flatten_mapping(self, node: yaml.MappingNode) -> None:
        """Merge the mappings that `<<` names under the node's own keys; raise ConstructorError for a duplicate key."""
        if getattr(node, "flattened", False):  # its own keys and those taken in are one list by now
            return
        seen: dict[Any, int] = {}
        for key_node, _ in node.value:
            if not isinstance(key_node, yaml.ScalarNode) or key_node.tag == "tag:yaml.org,2002:merge":
                continue
            key = self.construct_object(key_node, deep=True)  # type: ignore[no-untyped-call]
            if isinstance(key, str):
                key = key.replace("-", "_").lower()
            if key in seen:
                problem = f"{key_node.value!r} appears twice, first in line {seen[key]}"
                raise yaml.constructor.ConstructorError(None, None, problem, key_node.start_mark)
            seen[key] = key_node.start_mark.line + 1
        vars(node)["flattened"] = True
        super().flatten_mapping(node)  # type: ignore[no-untyped-call]


class _Loader(_Once, yaml.SafeLoader):
    """PyYAML's Python loader, which has the clearer error messages."""


class _FastLoader(_Once, getattr(yaml, "CSafeLoader", yaml.SafeLoader)):  # type: ignore[misc]
    """PyYAML's C loader if it is available, which is ten times as fast."""


def to_yaml(values: Json) -> str:
    """Values as the text of a YAML file, in their order."""
    dumper = getattr(yaml, "CSafeDumper", yaml.SafeDumper)
    return str(yaml.dump(values, Dumper=dumper, sort_keys=False))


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
    values = parse_yaml(decode_text(data, path), path)
    if not isinstance(values, dict):
        raise ConfigError(f"{path}: holds no options")
    return values


def parse_yaml(text: str, where: str | Path) -> Any:
    """The value of a YAML text; `where` names it in messages.

    Raises:
        ConfigError: it is past a limit, or is not YAML; names the line.
    """
    try:
        try:
            return _load(text, _FastLoader, where)
        except yaml.YAMLError:
            if len(text) > MAX_REPARSED_CHARACTERS:
                raise
            return _load(text, _Loader, where)
    except yaml.YAMLError as e:
        mark = getattr(e, "problem_mark", None)
        place = f", line {mark.line + 1}, column {mark.column + 1}" if mark is not None else ""
        problem = getattr(e, "problem", None) or str(e).splitlines()[0]
        hint = " (indent with spaces)" if "\\t" in problem else ""
        raise ConfigError(f"{where}{place}: not YAML: {problem}{hint}") from None
    except (ValueError, LookupError, AttributeError, OverflowError) as e:  # as 2026-13-01, or `!!bool maybe`
        raise ConfigError(f"{where}: a value is not what it looks like ({e}); put text in quotes") from None


def _load(text: str, loader: Any, where: str | Path) -> Any:
    _check_limits(yaml.parse(text, loader), where)
    return yaml.load(text, loader)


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
        return data.decode(encoding).replace("\u00a0", " ")  # spaces as word CPUs write them
    except UnicodeDecodeError as e:
        line = data[: e.start].count(b"\n") + 1
        raise ConfigError(
            f"{path}, line {line}: byte 0x{data[e.start]:02x} is not {encoding.upper()}; save the file as UTF-8"
        ) from None
