"""`slipstream report` and `slipstream dashboard`: parse, call, print."""

from __future__ import annotations

import sys
import threading
import urllib.request
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from slipstream.cli.json_output import put
from slipstream.cli.parsing import parse_options
from slipstream.config.argument_types import Argument


@dataclass(frozen=True)
class ReportOptions:
    """Write an HTML report of one or several runs: curves, losses, staleness, configuration, log and commands.

    The file is self-contained. Runs that differ only in their seed become one curve with a confidence interval.
    """

    runs: Annotated[tuple[str, ...], Argument("RUN", "+", is_positional=True)]
    """Run directories."""
    out: str | None = None
    """File; default: report.html in the (first) run directory."""
    json: bool = False
    """Print one JSON object."""


def report_command(arguments: list[str]) -> int:
    """Run `slipstream report`, and return the exit code."""
    a = parse_options(ReportOptions, arguments, "slipstream report")
    from slipstream.tools.report.write import report

    file = report(a.runs, a.out)
    size = file.stat().st_size
    if a.json:
        put({"file": str(file), "bytes": size, "runs": len(a.runs)})
    else:
        print(f"{file} ({size / 1000:,.0f} kB): open it in a browser")
    return 0


@dataclass(frozen=True)
class DashboardOptions:
    """Serve a live dashboard of the runs in a directory; it can stop a run or request a checkpoint."""

    runs: Annotated[str, Argument("RUNS_DIR", "?", is_positional=True)] = "runs"
    """Directory with runs."""
    host: str = "127.0.0.1"
    """Address to listen on; with any but a loopback address, other machines that have the token get access."""
    port: int | None = None
    """Port; 0: any free one; default: 6007, or the next that is free."""
    once: bool = False
    """Serve one request of its own and exit, as a self-test."""
    json: bool = False
    """Print one JSON object: url, token, host, port."""


def run_dashboard_command(arguments: list[str]) -> int:
    """`slipstream dashboard [RUNS_DIR]`; returns the exit code, or continues until it is stopped."""
    a = parse_options(DashboardOptions, arguments, "slipstream dashboard")
    from slipstream.tools.report.server import start

    with start(Path(a.runs), a.host, a.port) as dashboard:
        if dashboard.open_to_all:
            print(
                f"slipstream: {a.host} is open to other machines: anyone with the address below sees the runs "
                "and can stop them, and it is sent unencrypted",
                file=sys.stderr,
            )
        said = {"url": dashboard.url, "token": dashboard.token, "host": a.host, "port": dashboard.server_port}
        if not a.once:
            if a.json:
                put(said)
            else:
                print(f"{dashboard.url}\nCtrl-C ends it; runs continue.", flush=True)
            dashboard.serve_forever()
        threading.Thread(target=dashboard.serve_forever, daemon=True).start()
        host = f"[{a.host}]" if ":" in a.host else a.host
        request = urllib.request.Request(
            f"http://{host}:{dashboard.server_port}/", headers={"X-Slipstream-Token": dashboard.token}
        )
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60) as reply:
            size = len(reply.read())
        dashboard.shutdown()
    if a.json:
        put({**said, "bytes": size})
    else:
        print(f"{dashboard.url} answered with {size:,} bytes")
    return 0
