"""What an unquoted value means, in YAML, in JSON and in a cell of a table."""

from __future__ import annotations

import datetime
import re

Scalar = bool | int | float | str | None

NULLS = ("", "~", "null", "Null", "NULL")
BOOLEANS = {"true": True, "false": False}
WHOLE_PART = r"(0|[1-9][0-9]*|[1-9][0-9]{0,2}(_[0-9]{3})+)"  # 007 and 2024_01 are labels
INTEGER = re.compile(rf"[-+]?({WHOLE_PART}|0x[0-9a-fA-F]+|0b[01]+)")
FLOAT = re.compile(rf"[-+]?({WHOLE_PART}(\.[0-9]*)?|\.[0-9]+)([eE][-+]?[0-9]+)?")
NOT_FINITE = re.compile(r"[-+]?(\.?(inf|Inf|INF)|Infinity)|\.(nan|NaN|NAN)|nan|NaN")
NUMERAL = re.compile(r"[-+]?[0-9][0-9_]*(\.[0-9_]*)?([eE][-+][0-9]+)?")
CODE_WITH_E = re.compile(r"[1-9][0-9]+[eE][0-9]+")  # programs write an exponent with a sign, or after one digit


def read_scalar(text: str) -> Scalar:
    """Return the number, boolean or None that a text spells, or else the text, such as 17:30, 010 or 2024-01-05."""
    if text in NULLS:
        return None
    if INTEGER.fullmatch(text):
        return int(text, 0)
    if FLOAT.fullmatch(text):
        return float(text)
    if NOT_FINITE.fullmatch(text):
        return float(text.replace(".", ""))
    return BOOLEANS.get(text.lower(), text)


def spells_value(text: str) -> bool:
    """Tell whether a text needs quotes to remain one."""
    try:
        return not isinstance(read_scalar(text), str)
    except ValueError:  # more digits than Python converts
        return True


def is_number(value: object) -> bool:
    """Tell whether a value is an int or a float, and no boolean."""
    return type(value) in (int, float)


def may_be_label_or_number(text: str) -> bool:
    """Tell whether people write both labels and numbers in this way, as with 010 and 12E4."""
    if CODE_WITH_E.fullmatch(text):
        return True
    return bool(NUMERAL.fullmatch(text)) and not spells_value(text)


def describe_reading(text: str, value: object) -> str:
    """Say how an ambiguous text is read, and how to write each of its meanings."""
    if isinstance(value, bool):
        return f"{text} is read as a boolean; write {str(value).lower()} for that, or '{text}' in quotes for a text"
    if isinstance(value, datetime.date):
        return f"{text} is read as a {type(value).__name__}, and in CSV as a text; write '{text}' in quotes for a text"
    kind = "a text" if isinstance(value, str) else f"the number {value}"
    number = value if is_number(value) else _spell_number(text)
    return f"{text} is read as {kind}; write {number} for a number, or '{text}' in single quotes for a text"


def _spell_number(text: str) -> str:
    if NOT_FINITE.fullmatch(text):
        return str(float(text)).replace("inf", ".inf").replace("nan", ".nan")
    return re.sub(r"^([-+]?)0+(?=[0-9])", r"\1", text.replace("_", ""))
