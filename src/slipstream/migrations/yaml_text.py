"""Up to format 4, configurations were YAML 1.1, in which `1e-3` and `09` are texts and `no` is false."""

from __future__ import annotations

import re
from contextlib import suppress

import yaml

from slipstream.migrations import FORMAT

NUMBER = re.compile(r"^format: *(\d+)", re.MULTILINE)
SEARCH_HEADING = "# Found by `slipstream search"
FIRST_KEYS = ("algorithm", "limits", "check_reads")  # of a config.yaml of format 1, which has no number
NUMBER_LIKE = re.compile(r"[-+.\d][^\s']*")
FIRST_YAML_1_2 = 5


def find_format(text: str) -> int:
    """Find the format of a configuration. One that a person has written is of today's."""
    if number := NUMBER.search(text):
        return int(number[1])
    if text.startswith(SEARCH_HEADING):
        return 4
    return 1 if all(f"\n{key}:" in text for key in FIRST_KEYS) else FORMAT


def lift_yaml(text: str) -> str:
    """Respell a stored configuration, line for line, so that YAML 1.2 reads its values and its format."""
    number = find_format(text)
    if number >= FIRST_YAML_1_2:
        return text
    if not NUMBER.search(text):
        text += f"\nformat: {number}\n"
    resolver = yaml.resolver.Resolver()
    pieces = []
    end = 0
    with suppress(yaml.YAMLError):  # the reader reports it
        for token in yaml.scan(text, yaml.SafeLoader):
            if isinstance(token, yaml.ScalarToken) and token.plain and token.start_mark and token.end_mark:
                tag = resolver.resolve(yaml.ScalarNode, token.value, (True, False))  # type: ignore[no-untyped-call]
                if spelling := _respell_scalar(token.value, tag.rpartition(":")[2]):
                    pieces += [text[end : token.start_mark.index], spelling]
                    end = token.end_mark.index
    return "".join([*pieces, text[end:]])


def _respell_scalar(text: str, kind: str) -> str:
    if kind == "str" and NUMBER_LIKE.fullmatch(text):
        return f"'{text}'"
    if kind == "bool":
        return "true" if text.lower() in ("true", "yes", "on") else "false"
    return ""
