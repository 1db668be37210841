"""The result of a comparison, and the files that it leaves."""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from slipstream.config.values import Json
from slipstream.errors import ConfigError
from slipstream.store.checkpoint import write_file
from slipstream.tools.compare import answer, report, sheets
from slipstream.tools.compare.figure import draw_figure, render_figure_files
from slipstream.tools.compare.ranking import Standing
from slipstream.tools.compare.statistics import GridResult
from slipstream.watch.reader import read_json

INDEX = "comparison.json"  # it lists the files that are ours
ALWAYS_WRITTEN = ("comparison.html", "comparison.md", "comparison.csv", INDEX)


@dataclass(frozen=True, repr=False)
class ComparisonResult:
    """The result of `compare`. It prints as the answer and its tables.

    Attributes:
        directory: it has the runs and the `files`.
        answer: one sentence that says which configuration is better than which.
        ranking: the configurations, the best first. Each has its `name`, its `mean` final return with the interval
            `low` to `high`, its `difference` to the best with `difference_low` to `difference_high`, and an `outcome`.
        table: one row for each run, as in runs.csv.
        warnings: those of the comparison and of its runs.
        files: the page, the figure and the sheets, by their names.
        notes: why a file was not written.
    """

    directory: Path
    answer: str
    ranking: list[Standing]
    table: list[Json]
    warnings: list[str]
    files: dict[str, Path]
    notes: list[str]
    _measured: GridResult = field(compare=False)

    def to_frame(self) -> Any:  # pandas is optional
        """Return the `table` as a pandas DataFrame; raises ConfigError without pandas."""
        try:
            import pandas
        except ImportError:
            raise ConfigError("to_frame: needs pandas: pip install 'slipstream-rl[compare]'") from None
        return pandas.DataFrame(self.table)

    def plot(self) -> Any:  # matplotlib is optional
        """Return the figure, for matplotlib to show, change or save; raises ConfigError without matplotlib."""
        return draw_figure(self._measured, is_shown=True)

    def to_dict(self) -> Json:
        """Return the answer, the ranking and all measurements as plain values, as comparison.json has them."""
        return {"answer": self.answer, "warnings": self.warnings, **self._measured.to_dict()}

    def __repr__(self) -> str:
        return "\n".join([*report.format_answer(self._measured), *self._list_closing_lines()])

    def __str__(self) -> str:
        return "\n".join([*report.format_text(self._measured), *self._list_closing_lines()])

    def _list_closing_lines(self) -> list[str]:
        return ["", f"written: {self.directory}: {', '.join(self.files)}", *self.notes]


def publish_result(c: GridResult) -> ComparisonResult:
    """Write the page, the sheets and the figure into the comparison's directory."""
    out = Path(c.directory)
    table = sheets.list_run_rows(c)
    texts = {
        "comparison.html": report.render_page(c),
        "comparison.md": report.format_markdown(c),
        "comparison.csv": sheets.format_csv(sheets.list_summary_rows(c)),
        "runs.csv": sheets.format_csv(table),
        "curves.csv": sheets.format_csv(sheets.list_curve_rows(c)),
    }
    contents = {name: text.encode(errors="replace") for name, text in texts.items()}
    notes = []
    try:
        contents |= {f"comparison.{kind}": data for kind, data in render_figure_files(c).items()}
    except ConfigError as error:
        notes.append(str(error))
    ours = {*ALWAYS_WRITTEN, *read_json(out / INDEX).get("files", ())}
    for name in list(contents):
        if name not in ours and (out / name).exists():
            notes.append(f"{out / name} is left as it is, as no comparison has written it; move it to get ours")
            del contents[name]
    files = {name: out / name for name in (*contents, INDEX)}
    result = ComparisonResult(out, answer.state_answer(c), c.ranking, table, answer.list_warnings(c), files, notes, c)
    index = result.to_dict() | {"files": sorted(ours | files.keys())}  # a figure of an earlier call stays ours
    write_file(out / INDEX, json.dumps(index, indent=1, allow_nan=False).encode())
    for name, data in contents.items():
        write_file(out / name, data)
    return result
