"""Reads CSV as spreadsheets and loggers save it: its encoding, its records and its numbers.

Lists of scenarios and logs both use it, so that a cell means the same in each.
"""

from __future__ import annotations

import codecs
import csv
import itertools
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from slipstream.errors import ConfigError

DELIMITERS = ",;\t|"
UNCLEAR = "may have a decimal mark or a thousands separator; write it as 1234.5, or give a fraction a fourth decimal"
GUESS = "is read as a decimal mark; if it separates thousands, save the file without separators"
SEPARATOR = "\0"  # between the cells of a column that is kept as one text
TRANSLATIONS = {"wahr": "true", "falsch": "false"}
# As spreadsheets save them in French, Spanish, Italian, Portuguese and Dutch. In lower case they may be texts.
CAPITAL_TRANSLATIONS = {
    **dict.fromkeys(("VRAI", "VERDADERO", "VERO", "VERDADEIRO", "WAAR"), "true"),
    **dict.fromkeys(("FAUX", "FALSO", "ONWAAR"), "false"),
}
EXPONENT = r"(?:[eE][-+]?\d+)?"
SPACES = "\\s'\u2019"  # which can only separate thousands
THREE_DECIMALS = re.compile(r"[-+]?[1-9]\d{0,2}([.,])\d{3}")  # its mark may separate thousands
# The numbers that are written with each decimal mark. Three points make an IP address.
NUMBERS = {
    mark: rf"[-+]?(?:\d*[{mark}]\d+|[1-9]\d{{0,2}}(?:(?:[{SPACES}]\d{{3}})+|{groups})(?:[{mark}]\d+)?){EXPONENT}"
    for mark, groups in ((".", r"(?:,\d{3})+"), (",", r"(?:(?:\.\d{3}){1,2}|(?:\.\d{3})+(?=,))"))
}
PATTERNS = {mark: re.compile(number) for mark, number in NUMBERS.items()}
AROUND = "[ \\[\\]='\"\u2212]*"  # a number in a cell
# A cell that is a number only with this mark.
EVIDENCE = {
    mark: re.compile(rf"(?<![^\0]){AROUND}(?!{NUMBERS[other]}{AROUND}(?![^\0])){NUMBERS[mark]}{AROUND}(?![^\0])")
    for mark, other in (".,", ",.")
}


def decode_csv(data: bytes) -> str:
    """Decode the file; raises ConfigError for a workbook."""
    if data.startswith((b"PK\x03\x04", b"\xd0\xcf\x11\xe0", b"\x1f\x8b")):
        raise ConfigError("it is a workbook or an archive; save it as plain CSV, or pass a pandas DataFrame")
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        text = data.decode("utf-16", "replace")
    elif b"\0" in data[:2]:
        text = data.decode("utf-16-le" if data[0] else "utf-16-be", "replace")
    else:
        try:
            text = data.decode("utf-8-sig")
        except UnicodeDecodeError:
            text = data.decode("cp1252", "replace")
    return text.replace("\0", "").replace("\ufeff", "").rstrip("\x1a")


def split_records(
    lines: Iterable[str], delimiter: str, skipped: int = 0, is_strict: bool = False
) -> Iterator[tuple[int, list[str]]]:
    """Yield the cells of each record after the `skipped` lines, with its last line's number; raises ConfigError."""
    reader = csv.reader(
        itertools.islice(lines, skipped, None), delimiter=delimiter, skipinitialspace=True, strict=is_strict
    )
    try:
        for cells in reader:
            yield skipped + reader.line_num, cells
    except csv.Error as error:
        raise ConfigError(f"line {skipped + reader.line_num:,} is not valid CSV ({error})") from None


def translate_cell(cell: str) -> str:
    """Replace a spreadsheet's truth values and its minus sign by the usual ones."""
    return CAPITAL_TRANSLATIONS.get(cell) or TRANSLATIONS.get(cell.lower(), cell.replace("\u2212", "-"))


@dataclass(frozen=True)
class NumberFormat:
    """How one file writes its numbers.

    Attributes:
        marks: the decimal marks that its clear numbers have; none, one or both.
        has_semicolons: spreadsheets use those where they use decimal commas.
    """

    marks: str
    has_semicolons: bool

    @classmethod
    def from_columns(cls, columns: Iterable[str], delimiter: str) -> NumberFormat:
        """Find it from columns of cells that `SEPARATOR` joins."""
        texts = [each for each in columns if "," in each or "." in each]
        marks = [mark for mark in ".," if any(_shows_mark(each, mark) for each in texts)]
        return cls("".join(marks), delimiter == ";")

    def is_guess(self, cell: str) -> bool:
        """Tell whether the point of a cell is taken for a decimal mark, although it may separate thousands."""
        unclear = THREE_DECIMALS.fullmatch(cell)
        return unclear is not None and unclear[1] == "." and self.has_semicolons and not self.marks

    def spell_plainly(self, cell: str) -> str:
        """Write a number with a decimal point and without separators. Any other cell stays as it is.

        Raises:
            ConfigError: its mark may as well separate thousands. The text continues the name of the cell.
        """
        marks = [mark for mark, pattern in PATTERNS.items() if pattern.fullmatch(cell)]
        if not marks:
            return cell
        if (unclear := THREE_DECIMALS.fullmatch(cell)) is not None:
            if len(self.marks) == 2 or (unclear[1] == "," and not self.marks):
                raise ConfigError(UNCLEAR)
            marks = [self.marks or "."]
        return re.sub(rf"[{SPACES}{'.' if marks[0] == ',' else ','}]", "", cell).replace(",", ".")


def _shows_mark(column: str, mark: str) -> bool:
    """A column of a million numbers is searched only if it may have such a one."""
    other = ".,".replace(mark, "")
    may_show = mark in column or re.search(rf"[{other}]\d{{3}}[{other}]", column)
    return bool(may_show and EVIDENCE[mark].search(column))
