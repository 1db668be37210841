"""`slipstream doctor`."""

from __future__ import annotations

from dataclasses import dataclass

from slipstream.cli.json_output import put
from slipstream.cli.parsing import parse_options


@dataclass(frozen=True)
class Doctor:
    """Check this machine and the installed extras."""

    json: bool = False
    """Print one JSON object."""


def run_command(arguments: list[str]) -> int:
    """Run `slipstream doctor`, and return the exit code."""
    a = parse_options(Doctor, arguments, "slipstream doctor")
    from slipstream.tools.doctor import examine

    checks = examine()
    if a.json:
        put({"ok": all(c["ok"] for c in checks if c["needed"]), "checks": checks})
    else:
        for c in checks:
            failed = "FAIL" if c["needed"] else "-   "
            mark = "ok  " if c["ok"] else failed
            print(f"{mark} {c['name']:<22} {c['text']}")
    return 0 if all(c["ok"] for c in checks if c["needed"]) else 1
