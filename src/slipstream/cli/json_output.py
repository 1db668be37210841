"""The one JSON object that a command with `--json` prints on standard output.

Output of libraries and environments, from Python or C, is redirected to standard error.
"""

from __future__ import annotations

import json
import os
import sys
from typing import TextIO

from slipstream.config.values import Json

_own: TextIO | None = None  # the real standard output


def keep_apart() -> None:
    """Reserve standard output for `put`."""
    global _own
    _own = open(os.dup(1), "w", encoding="utf-8")  # noqa: SIM115  (as long as the process lives)
    os.dup2(2, 1)
    sys.stdout = sys.stderr


def put(value: Json) -> None:
    """Print an object."""
    print(json.dumps(value), file=_own or sys.stdout, flush=True)
