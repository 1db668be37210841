"""Finds the header, the rows and the types of the cells in a CSV file of scenarios."""

from __future__ import annotations

import io
import itertools
import math
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from slipstream.config.csv_reader import DELIMITERS, GUESS, SEPARATOR, NumberFormat, split_records, translate_cell
from slipstream.config.scalars import FLOAT, describe_reading, may_be_label_or_number, read_scalar
from slipstream.config.scenario_tables import GROUPS, OWN_COLUMNS, TEXT_COLUMNS, Row, Table
from slipstream.config.yaml_files import parse_yaml
from slipstream.errors import ConfigError, abbreviate_value

MAX_TITLE_ROWS = 20
DECIMAL_COMMA = re.compile(r"[-+]?\d+,\d+([eE][-+]?\d+)?")


@dataclass(frozen=True)
class Line:
    """The cells of a record, and which of them are in double quotes."""

    number: int
    cells: list[str]
    quoted: list[bool]

    @property
    def filled(self) -> list[str]:
        """The cells that are not empty."""
        return [cell for cell in self.cells if cell]

    @property
    def is_comment(self) -> bool:
        """Whether the line begins as a comment does."""
        return self.cells[0].startswith(("# ", "sep=")) and not self.quoted[0]

    def describe(self) -> str:
        """Name the line, with its beginning."""
        return f"line {self.number} ({abbreviate_value(', '.join(self.filled))})"


def read_csv(text: str, source: str) -> Table:
    """Read the table; raises ConfigError."""
    table = Table(source, [], "name the column in the header, or delete it")
    try:
        delimiter, header = _find_header(text)
        table.columns = header.cells
        lines = _select_lines(table, list(_split_lines(text, delimiter)), header)
        _note_swallowed_rows(table, lines, delimiter)
        _read_cells(table, lines, delimiter)
    except (ValueError, ConfigError) as error:
        raise table.make_error(str(error)) from None
    return table


def _split_lines(text: str, delimiter: str) -> Iterator[Line]:
    raw = io.StringIO(text, newline=None).readlines()
    cell_pattern = re.compile(rf'(?:^|[{delimiter}]) *("(?:[^"]|"")*+")?[^{delimiter}]*')
    begin = 0
    for end, row in split_records(raw, delimiter):
        record, begin = raw[begin:end], end
        if len(row) > 1 or "".join(record).strip():
            # The csv module does not tell which cells had quotes. The space keeps an empty first cell apart.
            quoted = list(map(bool, cell_pattern.findall(" " + "".join(record))))
            yield Line(end, [cell.strip() for cell in row], quoted + [False] * len(row))


def _find_header(text: str) -> tuple[str, Line]:
    candidates = [
        (delimiter, line)
        for delimiter in DELIMITERS
        for line in itertools.islice(filter(_may_be_header, _split_lines(text, delimiter)), MAX_TITLE_ROWS)
    ]
    if not candidates:
        raise ConfigError("it is empty")
    delimiter, header = max(candidates, key=lambda each: _rate_header(each[1]))
    if len(set(header.filled)) < len(header.filled) or any(map(FLOAT.fullmatch, header.filled)):
        raise ConfigError(f"line {header.number} is no header with a name of its own for each column")
    return delimiter, header


def _may_be_header(line: Line) -> bool:
    return bool(line.filled) and not line.is_comment


def _rate_header(line: Line) -> tuple[int, ...]:
    """A title above the header has fewer known names, or fewer cells. A wrong delimiter leaves the right one."""
    known = sum(cell.lower().partition(".")[0] in (*OWN_COLUMNS, *GROUPS) for cell in line.cells)
    width = max(index for index, cell in enumerate(line.cells, 1) if cell)
    bare = [cell for cell, is_quoted in zip(line.cells, line.quoted, strict=False) if not is_quoted]
    if any(map(FLOAT.fullmatch, line.cells)) or any(set(cell) & set(DELIMITERS + '"') for cell in bare):
        width = 0
    return known, width, -line.number, len(line.cells)


def _select_lines(table: Table, lines: list[Line], header: Line) -> list[Line]:
    """Return the lines of data, with as many cells as the header, and note each other line that could be one."""
    while not lines[-1].filled:  # spreadsheets save empty rows below a table
        lines.pop()
    width = len(header.cells)
    selected = []
    for line in lines:
        may_be_data = len(line.filled) >= min(2, len(header.filled))
        if line.number < header.number:
            if may_be_data and (len(line.filled) == len(header.filled) or not line.is_comment):
                table.note_doubt("title", f"{line.describe()} is left out, as the header is line {header.number}")
        elif line.is_comment:
            if may_be_data:
                table.note_doubt("comment", f"{line.describe()} is left out as a comment; double quotes keep a name")
        elif line.cells == header.cells:
            if line.number > header.number:
                table.note_doubt("header", f"line {line.number} is left out, as it repeats the header")
        elif any(line.cells[width:]) or (len(line.cells) == 1 < len(header.filled) and line.filled):
            hint = "; write decimal points" if width == 1 and DECIMAL_COMMA.fullmatch(",".join(line.cells)) else ""
            raise ConfigError(f"line {line.number} has {len(line.cells)} cells, and the header {width}{hint}")
        else:
            selected.append(Line(line.number, (line.cells + [""] * width)[:width], line.quoted + [False] * width))
    return selected


def _note_swallowed_rows(table: Table, lines: Sequence[Line], delimiter: str) -> None:
    """A quotation mark that is not closed makes one cell of the rows below it."""
    for line in lines:
        for column, cell in zip(table.columns, line.cells, strict=True):
            if "\n" in cell and (len(table.columns) == 1 or delimiter in cell.partition("\n")[2]):
                place = f"line {line.number}: {abbreviate_value(cell)} in {column}"
                table.note_doubt("quote", f"{place} is read as one cell; if it holds rows, close its quotation mark")


def _read_cells(table: Table, lines: Sequence[Line], delimiter: str) -> None:
    valued = [index for index, name in enumerate(table.columns) if name.lower() not in TEXT_COLUMNS]
    columns = (
        SEPARATOR.join(line.cells[index] for line in lines if _may_be_number(line.cells[index])) for index in valued
    )
    numbers = NumberFormat.from_columns(columns, delimiter)
    texts = _find_quoted_columns(lines, valued, delimiter)
    for line in lines:
        cells: list[object] = []
        for index, cell in enumerate(line.cells):
            if not cell:
                cells.append(None)
            elif _is_quoted_text(cell):
                cells.append(cell[1:-1])
                table.marked_texts.add((index, cell[1:-1]))
            elif index not in valued or index in texts:
                cells.append(cell)
            else:
                cells.append(_read_cell(table, cell, line.number, index, numbers))
        table.rows.append(Row(f"line {line.number}", cells))


def _is_quoted_text(cell: str) -> bool:
    return len(cell) > 1 and cell[0] == cell[-1] == "'"


def _may_be_number(cell: str) -> bool:
    return bool(cell) and not (_is_quoted_text(cell) or _is_collection(cell))


def _find_quoted_columns(lines: Sequence[Line], valued: Sequence[int], delimiter: str) -> set[int]:
    """Find the columns that quotes mark as texts, as R does: all their cells have needless ones, and others none."""
    filled = [(index, cell, line.quoted[index]) for line in lines for index, cell in enumerate(line.cells) if cell]
    if all(is_quoted for _, _, is_quoted in filled):
        return set()
    unmarked = {
        index
        for index, cell, is_quoted in filled
        if not is_quoted or set(cell) & {delimiter, ",", '"', "\n"} or _is_collection(cell)
    }
    return {index for index in valued if index not in unmarked}


def _is_collection(cell: str) -> bool:
    return cell[0] + cell[-1] in ("[]", "{}")


def _read_cell(table: Table, cell: str, line: int, index: int, numbers: NumberFormat) -> object:
    place = f"line {line}: {cell!r} in {table.columns[index]}"
    if _is_collection(cell):
        return parse_yaml(cell, place, option="scenarios")
    text = translate_cell(cell)
    if numbers.is_guess(text):
        table.note_doubt(("point", index), f"line {line}: the point of {cell!r} in {table.columns[index]} {GUESS}")
    try:
        text = numbers.spell_plainly(text)
    except ConfigError as error:
        raise ConfigError(f"{place} {error}") from None
    value = read_scalar(text)
    if value is None or (isinstance(value, float) and math.isnan(value)):
        raise ConfigError(f"{place} may be a missing value; leave the cell empty, or write a text in single quotes")
    if may_be_label_or_number(cell):
        table.note_doubt(("label", index), f"line {line}, {table.columns[index]}: {describe_reading(cell, value)}")
    return cell if isinstance(value, str) else value
