"""Reads columns of a CSV file as spreadsheets and loggers save it: any delimiter, decimal mark and encoding."""

from __future__ import annotations

import csv
import io
import itertools
import re
import warnings
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import numpy as np

from slipstream.config.csv_text import decode_csv
from slipstream.errors import ConfigError, abbreviate_value
from slipstream.experience.logs.column_names import ExpectedColumns
from slipstream.experience.logs.row_selection import RowSelection
from slipstream.rollout import Array

MAX_BYTES = 512 * 2**20
MAX_TITLE_ROWS, MAX_HEADER_CHARACTERS = 100, 2**20
DELIMITERS = (",", ";", "\t", "|", " ")
CHUNK_ROWS = 2_000
SEPARATOR = "\0"  # between the cells of a column, which is kept as one text to save memory
TRUE, FALSE = ("true", "yes", "y", "t", "wahr", "vrai"), ("false", "no", "n", "f", "falsch", "faux")
WORDS = dict.fromkeys(TRUE, "1") | dict.fromkeys(FALSE, "0")
NUMBER = re.compile(r"""[-+\u2212\[\]='"\s.,]*(\d[-+\d\s.,'\u2019eE\]"]*|nan|inf)""", re.IGNORECASE)
# A mark that cannot separate thousands: it has other than three digits after it, or a zero or four digits before it.
DECIMAL = r"[{0}](?!\d\d\d(?![\deE]))\d|(?<![\d.,])0?[{0}]\d|\d{{4}}[{0}]\d|[{1}]\d{{3}}[{0}]\d"


class GuessWarning(UserWarning):
    """A row or a number of a log may mean something else than it is read as."""


def read_columns(file: Path, expected: ExpectedColumns) -> tuple[dict[str, Array], Array]:
    """Return the expected columns that the file has, and the line of each row. An empty cell is NaN.

    Raises:
        ConfigError: the file is too large, lacks a column, or has a cell that is no number.
    """
    if (size := file.stat().st_size) > MAX_BYTES:
        raise ConfigError(f"it has {size >> 20:,} MiB, and the limit is {MAX_BYTES >> 20} MiB")
    text = decode_csv(file.read_bytes())
    delimiter, titles, header = _find_header(text, expected)
    places = expected.locate(header)
    numeric = [index for name, index in places.items() if name not in expected.texts]
    selection = RowSelection(header, numeric, places.get("episode"))
    rows = _skip_units(_read_rows(text, delimiter, titles, header, selection), numeric)
    chunks = []
    lines: list[int] = []
    while chunk := list(itertools.islice(rows, CHUNK_ROWS)):
        lines += [line for line, _ in chunk]
        chunks.append([SEPARATOR.join([row[index] for _, row in chunk]) for index in places.values()])
    if not chunks:
        raise ConfigError("it has no rows below its header")
    cells = dict(zip(places, map(SEPARATOR.join, zip(*chunks, strict=True)), strict=True))
    numbers = {name: column for name, column in cells.items() if name not in expected.texts}
    mark = _find_decimal_mark(numbers)
    if mark == "." and delimiter == ";":
        _warn_of_doubtful_point(file, numbers)
    columns = {
        name: _parse_texts(column) if name in expected.texts else _parse_numbers(name, column, mark, lines)
        for name, column in cells.items()
    }
    if selection.left_out:
        warnings.warn(f"{file}: {selection.describe_left_out()}", GuessWarning, stacklevel=1)
    return columns, np.array(lines)


def _find_header(text: str, expected: ExpectedColumns) -> tuple[str, int, list[str]]:
    """Return the delimiter, the lines up to the header's end, and the header: the row with the most expected names."""
    lines = list(itertools.islice(io.StringIO(text[:MAX_HEADER_CHARACTERS], newline=None), MAX_TITLE_ROWS))
    best, rank = (",", 0, list[str]()), (0, 0)
    for delimiter, first in itertools.product(DELIMITERS, range(len(lines))):
        with suppress(csv.Error):
            reader = csv.reader(lines[first:], delimiter=delimiter, skipinitialspace=True)
            names = [name.strip() for name in next(reader)]
            matches = expected.count_matches(names)
            if (own := (matches, 0 if matches or delimiter == " " else len(names))) > rank:
                best, rank = (delimiter, first + reader.line_num, names), own
    return best


def _read_rows(
    text: str, delimiter: str, titles: int, header: list[str], selection: RowSelection
) -> Iterator[tuple[int, list[str]]]:
    """Yield the rows of data with their lines, each with as many cells as the header."""
    source = itertools.islice(io.StringIO(text, newline=None), titles, None)
    reader, width = csv.reader(source, delimiter=delimiter, skipinitialspace=True, strict=True), len(header)
    try:
        for line, row in selection.select_steps((titles + reader.line_num, row) for row in reader):
            if len(row) != width:
                if any(cell.strip() for cell in row[width:]):
                    raise ConfigError(
                        f"line {line:,} has {len(row)} cells, the header {width}; a number with a decimal comma needs "
                        "quotes, or another delimiter"
                    )
                row.extend([""] * (width - len(row)))
            yield line, row
    except csv.Error as error:
        raise ConfigError(f"line {titles + reader.line_num:,} is not valid CSV ({error})") from None


def _skip_units(rows: Iterator[tuple[int, list[str]]], numeric: list[int]) -> Iterator[tuple[int, list[str]]]:
    """Leave out a row of units directly below the header."""
    first = list(itertools.islice(rows, 1))
    if first and are_units([first[0][1][index] for index in numeric]):
        return rows
    return itertools.chain(first, rows)


def are_units(cells: list[str]) -> bool:
    """Tell whether the cells of numeric columns hold units, such as `m/s`, `[K]`, `-` or `1`, instead of values."""
    filled = [cell.strip() for cell in cells if cell.strip()]
    texts = [cell for cell in filled if not NUMBER.fullmatch(cell)]
    ones = [cell for cell in filled if cell in ("1", "[1]")]
    if len(texts) + len(ones) < len(filled) or len(ones) >= len(texts):
        return False
    return not all(text.casefold() in WORDS for text in texts)


def _find_decimal_mark(cells: dict[str, str]) -> str:
    with_comma = next((name for name, column in cells.items() if "," in column), None)
    if with_comma is None:
        return "."
    marks = [a for a, b in (",.", ".,") if any(a in c and re.search(DECIMAL.format(a, b), c) for c in cells.values())]
    if len(marks) != 1:
        example = next(cell for cell in cells[with_comma].split(SEPARATOR) if "," in cell)
        raise ConfigError(
            f"the comma of {abbreviate_value(example)} in {with_comma} may be a decimal mark or a "
            f"thousands separator; write all "
            "numbers with one decimal mark and without separators"
        )
    return marks[0]


def _warn_of_doubtful_point(file: Path, cells: dict[str, str]) -> None:
    """Spreadsheets use semicolons where they use decimal commas, and there 1.250 is 1250."""
    with_point = {name: column for name, column in cells.items() if "." in column}
    if not with_point or any(re.search(DECIMAL.format(".", ","), column) for column in with_point.values()):
        return
    name, column = next(iter(with_point.items()))
    example = next(cell for cell in column.split(SEPARATOR) if "." in cell)
    warnings.warn(
        f"{file}: the point of {abbreviate_value(example)} in {name} is read as a decimal mark; if it separates "
        "thousands, save the file without separators",
        GuessWarning,
        stacklevel=1,
    )


def _parse_texts(column: str) -> Array:
    return np.array([cell.strip().removeprefix("'") for cell in column.split(SEPARATOR)], object)


def _parse_numbers(name: str, column: str, mark: str, lines: list[int]) -> Array:
    cells = column.replace("." if mark == "," else ",", "").replace(mark, ".").split(SEPARATOR)
    with suppress(ValueError):
        return np.fromiter(map(float, cells), np.float64, len(cells))
    numbers = {}
    for cell in dict.fromkeys(cells):
        plain = re.sub(r"(?<=\d)[\s'\u2019](?=\d{3}(?!\d))", "", cell).strip("[]'=\" \t\xa0").replace("\u2212", "-")
        try:
            numbers[cell] = float(WORDS.get(plain.casefold(), plain) or "nan")
        except ValueError:
            row = cells.index(cell)
            value = abbreviate_value(column.split(SEPARATOR)[row])
            raise ConfigError(f"line {lines[row]:,}: {name} is {value}, which is not a number") from None
    return np.fromiter(map(numbers.__getitem__, cells), np.float64, len(cells))
