"""Reads scenarios from YAML, JSON, CSV or a DataFrame. A table has a row for each scenario."""

from __future__ import annotations

import csv
import io
import itertools
import re
from collections.abc import Iterable, Mapping
from pathlib import Path

from slipstream.config.csv_text import decode_csv
from slipstream.config.values import Json
from slipstream.config.yaml_files import MAX_BYTES, decode_text, parse_yaml
from slipstream.errors import ConfigError

TABLES = (".csv", ".tsv", ".txt", ".xlsx", ".xls", ".ods")
DELIMITERS = ",;\t|"
OWN_COLUMNS = ("name", "seed", "split")
TEXT_COLUMNS = ("name", "split")
SUMMARIES = ("total", "totals", "grand total", "sum")
MAX_TITLE_ROWS = 20
NUMBER = re.compile(r"[-+]?((0|[1-9]\d{0,30})(\.\d*)?|\.\d+)([eE][-+]?\d+)?")  # 007 is a text
DECIMAL_COMMA = re.compile(r"[-+]?\d+,\d+([eE][-+]?\d+)?")
GROUPED = re.compile(r"[-+]?[1-9]\d{0,2}(([,\s'\u2019]\d{3})+([.,]\d+)?|(\.\d{3})+,\d+)")
BOOLEANS = {"true": True, "false": False, "wahr": True, "falsch": False}


def read_scenario_file(path: Path) -> object:
    """Return a list of scenarios, or such lists by their splits; raises ConfigError."""
    try:
        with path.expanduser().open("rb") as file:
            data = file.read(MAX_BYTES + 1)
    except OSError as error:
        raise ConfigError(f"scenarios: {path}: {error.strerror}") from None
    if len(data) > MAX_BYTES:
        raise ConfigError(f"scenarios: {path} is larger than {MAX_BYTES >> 20} MiB, the limit of such a file")
    if path.suffix.lower() not in TABLES:
        return _read_exponents(parse_yaml(decode_text(data, path), path)) or []
    try:
        return convert_rows(_read_rows(decode_csv(data)))
    except (ConfigError, csv.Error) as error:
        raise ConfigError(f"scenarios: {path}: {error}") from None


def _read_exponents(value: object) -> object:
    """YAML 1.1 reads 1e-3 as a text."""
    if isinstance(value, dict):
        return {key: item if key == "name" else _read_exponents(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_read_exponents(item) for item in value]
    if isinstance(value, str) and NUMBER.fullmatch(value) and "e" in value.lower():
        return float(value)
    return value


def convert_rows(rows: Iterable[Mapping[str, object]]) -> object:
    """Convert the rows of a table. A column without a known name is an option of `reset`."""
    by_split: dict[str, list[Json]] = {}
    for row in rows:
        scenario: Json = {}
        for column, value in row.items():
            group, dot, key = str(column).partition(".")
            if not dot and group.lower() in OWN_COLUMNS:
                scenario[group.lower()] = value
            elif group.lower() not in ("options", "env_kwargs"):
                scenario.setdefault("options", {})[column] = value
            elif dot or isinstance(value, dict):
                scenario.setdefault(group.lower(), {}).update({key: value} if dot else value)
            else:
                raise ConfigError(f"the column {column} needs a name after it, as in {column}.week")
        by_split.setdefault(str(scenario.pop("split", "")).strip().lower(), []).append(scenario)
    if "" in by_split and len(by_split) > 1:
        raise ConfigError(f"the row {by_split[''][0]} has no split, though others have one")
    return by_split.get("", by_split or [])


def _split_cells(text: str, delimiter: str) -> Iterable[tuple[int, list[str]]]:
    reader = csv.reader(io.StringIO(text, newline=None), delimiter=delimiter, skipinitialspace=True)
    for row in reader:
        cells = [cell.strip() for cell in row]
        is_note = bool(cells) and cells[0].startswith(("# ", "sep="))
        if any(cells) and not is_note:
            yield reader.line_num, cells


def _rate_header(cells: list[str]) -> tuple[int, int]:
    """A title above the header has fewer known names, or fewer cells. A wrong delimiter leaves the right one."""
    known = sum(cell.lower().partition(".")[0] in (*OWN_COLUMNS, "options", "env_kwargs") for cell in cells)
    if any(NUMBER.fullmatch(cell) or set(cell) & set(DELIMITERS + '"') for cell in cells):
        return known, 0
    return known, max(index for index, cell in enumerate(cells, 1) if cell)


def _read_rows(text: str) -> list[Json]:
    firsts = [
        (delimiter, line, cells)
        for delimiter in DELIMITERS
        for line, cells in itertools.islice(_split_cells(text, delimiter), MAX_TITLE_ROWS)
    ]
    if not firsts:
        raise ConfigError("it is empty")
    delimiter, header_line, header = max(firsts, key=lambda each: (_rate_header(each[2]), -each[1], len(each[2])))
    names = list(filter(None, header))
    if len(set(names)) < len(names) or any(NUMBER.fullmatch(name) for name in names):
        raise ConfigError(f"line {header_line} is no header with a name of its own for each column")
    rows = []
    for line, cells in _split_cells(text, delimiter):
        if line <= header_line or cells == header or cells[0].lower().rstrip(":") in SUMMARIES:
            continue
        if any(cells[len(header) :]) or len(cells) == 1 < len(names):
            raise ConfigError(f"line {line} has {len(cells)} cells, and the header {len(header)}")
        filled = {name: cell for name, cell in zip(header, cells, strict=False) if name and cell}
        rows.append({name: _parse_cell(name, cell, line) for name, cell in filled.items()})
    for name in names:
        _refuse_text_among_numbers(name, [row.get(name) for row in rows])
    return rows


def _refuse_text_among_numbers(column: str, values: list[object]) -> None:
    texts = [value for value in values if isinstance(value, str)]
    if texts and any(type(value) in (int, float) for value in values):
        raise ConfigError(f"{texts[0]!r} in {column} is no plain number, as others there are; only YAML may mix them")


def _parse_cell(column: str, cell: str, line: int) -> object:
    if column.lower() in TEXT_COLUMNS:
        return cell
    if cell[0] + cell[-1] in ("[]", "{}"):
        return _read_exponents(parse_yaml(cell, f"line {line}, {column}"))
    number = cell.replace("\u2212", "-")
    if GROUPED.fullmatch(number):
        raise ConfigError(f"line {line}: {cell!r} in {column} may have a thousands separator; write it as 1234.5")
    if DECIMAL_COMMA.fullmatch(number):
        number = number.replace(",", ".")
    if NUMBER.fullmatch(number):
        return int(number) if number.lstrip("+-").isdecimal() else float(number)
    return BOOLEANS.get(cell.lower(), cell)
