"""The values of a YAML document. PyYAML follows YAML 1.1, in which 17:30 is 1050 and 010 is 8; `read_scalar` does not.

| place | a form that has two meanings |
| --- | --- |
| Slipstream's own options | has the one that their types allow |
| `env_kwargs` | keeps the meaning that released versions gave it, with a warning |
| `scenarios` | is read as in a table, with a warning; dates, `yes`, `no`, `on` and `off` keep their types |
"""

from __future__ import annotations

import warnings
from dataclasses import dataclass, field

import yaml

from slipstream.config.scalars import NOT_FINITE, describe_reading, may_be_label_or_number, read_scalar
from slipstream.config.values import KWARGS

UNQUOTED = "!unquoted"  # the tag of a scalar without quotes or a tag of its own
YAML_TAG = "tag:yaml.org,2002:"
MERGE_KEY = "<<"
SWITCHES = ("yes", "on", "no", "off")
FORMER_RESOLVER = yaml.resolver.Resolver()
Keys = tuple[str, ...]  # that lead to a node


def find_former_type(text: str) -> str:
    """Name the type of an unquoted scalar in YAML 1.1, such as `str` or `timestamp`."""
    tag = FORMER_RESOLVER.resolve(yaml.ScalarNode, text, (True, False))  # type: ignore[no-untyped-call]
    return str(tag).removeprefix(YAML_TAG)


def _read_as_formerly(node: yaml.ScalarNode) -> object:
    typed = yaml.ScalarNode(YAML_TAG + find_former_type(node.value), node.value)
    return yaml.constructor.SafeConstructor().construct_object(typed)  # type: ignore[no-untyped-call]


def _find_user_option(keys: Keys) -> str:
    """Name the option among the keys that holds the user's own names and values, if there is one."""
    names = (key.partition(".")[0].replace("-", "_").lower() for key in keys)
    return next((name for name in names if name in KWARGS), "")


@dataclass
class ScalarReader:
    """Reads the unquoted scalars of one document, and rejects duplicate keys, of which YAML would keep the last.

    Attributes:
        where: names the document in messages.
        is_stored: Slipstream has written it, and earlier releases left a text such as 1e-3 without quotes.
        doubts: the first message about each key.
    """

    where: str
    is_stored: bool
    values: dict[yaml.Node, object] = field(default_factory=dict)
    doubts: dict[Keys, str] = field(default_factory=dict)

    def read_document(self, root: yaml.Node, option: str) -> None:
        """Fill `values` for a document that is the value of `option`, or a mapping of options."""
        self._read_node(root, (option,), _find_user_option((option,)))
        for doubt in self.doubts.values():
            warnings.warn(doubt, stacklevel=1)

    def _read_node(self, node: yaml.Node, keys: Keys, option: str) -> None:
        if isinstance(node, yaml.MappingNode):
            self._read_mapping(node, keys, option)
        elif isinstance(node, yaml.SequenceNode):
            for item in node.value:
                self._read_node(item, keys, option)
        elif isinstance(node, yaml.ScalarNode) and node.tag == UNQUOTED and node not in self.values:
            self.values[node] = self._read_value(node, keys, option)

    def _read_mapping(self, node: yaml.MappingNode, keys: Keys, option: str) -> None:
        lines: dict[object, int] = {}
        for key, value in node.value:
            if key.tag == UNQUOTED and key.value == MERGE_KEY:
                key.tag = YAML_TAG + "merge"
            if not isinstance(key, yaml.ScalarNode) or key.tag == YAML_TAG + "merge":
                self._read_node(key, keys, option)
                self._read_node(value, keys, option)
                continue
            name = self._read_key(key, keys, option)
            if isinstance(name, str) and not option:  # the user's T and t are two names
                name = name.replace("-", "_").lower()
            if name in lines:
                problem = f"{key.value!r} appears twice, first in line {lines[name]}"
                raise yaml.constructor.ConstructorError(None, None, problem, key.start_mark)
            lines[name] = key.start_mark.line + 1
            if option and node.flow_style and value.start_mark.index == value.end_mark.index:
                self._note_bare_key(key, (*keys, key.value))
            self._read_node(value, (*keys, key.value), option or _find_user_option((key.value,)))

    def _note_bare_key(self, key: yaml.Node, keys: Keys) -> None:
        """`{x:2}` has the key `x:2`, and `{x: 1,5}` the key 5."""
        advice = "write a space after a colon, and decimal points"
        self.doubts.setdefault(keys, f"{self._locate(key, keys)}: is read as a key without a value; {advice}")

    def _read_key(self, key: yaml.ScalarNode, keys: Keys, option: str) -> object:
        if key.tag == UNQUOTED and key.value.isalpha() and isinstance(read_scalar(key.value), str | float):
            self.values[key] = key.value  # such as `on` or `inf`
        self._read_node(key, (*keys, key.value), option)
        return self.values.get(key, key.value)

    def _read_value(self, node: yaml.ScalarNode, keys: Keys, option: str) -> object:
        text = node.value
        if self.is_stored and find_former_type(text) == "str":
            return text
        if option == "scenarios":
            return self._read_in_scenario(node, keys)
        value, is_ambiguous = _read_in_options(node)
        if is_ambiguous and option:
            self.doubts.setdefault(keys, f"{self._locate(node, keys)}: {describe_reading(text, value)}")
        return value

    def _read_in_scenario(self, node: yaml.ScalarNode, keys: Keys) -> object:
        text = node.value
        value: object = read_scalar(text)
        if keys[-1] == "name" and not {"options", "env_kwargs"} & set(keys):
            return None if value is None else text
        former_type = find_former_type(text)
        if former_type == "timestamp" or (former_type == "bool" and text.lower() in SWITCHES):
            value = _read_as_formerly(node)  # released programs rely on it
            self.doubts.setdefault(keys, f"{self._locate(node, keys)}: {describe_reading(text, value)}")
        elif may_be_label_or_number(text):
            self.doubts.setdefault(keys, f"{self._locate(node, keys)}: {describe_reading(text, value)}")
        return value

    def _locate(self, node: yaml.Node, keys: Keys) -> str:
        return f"{self.where}, line {node.start_mark.line + 1}, {keys[-1]}"


def _read_in_options(node: yaml.ScalarNode) -> tuple[object, bool]:
    """Return a scalar's value outside of scenarios, and whether it has another meaning too."""
    text = node.value
    former_type = find_former_type(text)
    if former_type in ("timestamp", "bool"):
        return _read_as_formerly(node), text.lower() in SWITCHES
    if former_type == "str" and NOT_FINITE.fullmatch(text):
        return text, True
    if not may_be_label_or_number(text):
        return read_scalar(text), False
    if former_type != "str" and (former := _read_as_formerly(node)) == float(text.replace("_", "")):
        return former, True  # 07 has always been 7, whereas 010 was 8
    return read_scalar(text), True
