"""`slipstream report`: the page as a file."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path

from slipstream.errors import ConfigError
from slipstream.store.checkpoint import write_file
from slipstream.system.outputs import check_output
from slipstream.tools.report.page import render_content, render_document
from slipstream.tools.report.run_files import read_run

MARK = rb'\A<!doctype html>\n.*?<body data-live="".*<script type="application/json" id="charts">'


def report(runs: Sequence[str | os.PathLike[str]], out: str | os.PathLike[str] | None = None) -> Path:
    """Write a self-contained HTML report of runs; returns its file.

    Args:
        runs: run directories; those that differ in their seeds alone become one curve.
        out: the file; default: `report.html` in the first directory.

    Raises:
        ConfigError: no runs, one that is none, or a file that is no report or cannot be written.
    """
    if not runs:
        raise ConfigError("report: which run? For example: slipstream report runs/CartPole-v1-a3c-…")
    file = Path(out) if out else Path(runs[0]) / "report.html"
    check_output("out", file, MARK)
    page = render_document(render_content([read_run(Path(run)) for run in dict.fromkeys(map(str, runs))]))
    try:
        write_file(file, page.encode(errors="replace"), shared=bool(out))
    except OSError as e:
        raise ConfigError(f"out: cannot write {file}: {e.strerror}") from None
    return file
