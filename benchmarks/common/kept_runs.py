"""Long trainings by this checkout or another, which are kept: a second call reads a finished one, or resumes it."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

THIS_CHECKOUT = Path(__file__).resolve().parents[2]


def train_once(arguments: str, run: Path, checkout: Path = THIS_CHECKOUT) -> dict[str, Any]:
    """Return the summary of `slipstream train` with these arguments."""
    file = run / "result.json"
    if not file.exists():
        command = ["resume", str(run)] if run.exists() else ["train", *arguments.split(), "--run", str(run)]
        done = subprocess.run(
            [sys.executable, "-m", "slipstream", *command, "--json"],
            capture_output=True,
            text=True,
            env={**os.environ, "PYTHONPATH": str(checkout.resolve() / "src")},
            check=False,
        )
        if done.returncode:
            sys.exit(f"{run}: {done.stderr}")
        file.write_text(done.stdout)
    summary: dict[str, Any] = json.loads(file.read_text())
    return summary
