"""Explains a path that is given as an environment, and that is no Python file."""

from __future__ import annotations

import os.path
from pathlib import Path

GUIDE = "docs/guides/external-simulators.md"
FMU_ADVICE = f"copy examples/external/fmu_env.py, which steps an FMU, as {GUIDE} explains"
EXPORT_ADVICE = f"export it as an FMU, and {FMU_ADVICE}"
ADVICE = {
    ".fmu": FMU_ADVICE,
    ".mo": EXPORT_ADVICE,
    ".slx": EXPORT_ADVICE,
    ".mdl": EXPORT_ADVICE,
    ".ipynb": "call ss.train in the notebook, as docs/guides/logging.md explains",
    ".sumocfg": "name a SUMO scenario as sumo:FILE",
}
OTHER_ADVICE = f"wrap a simulator in a Gymnasium environment, or connect it as {GUIDE} explains"


def explain_model_file(name: str) -> str:
    """Return the message for a name that no environment has, or "" if it is no such path."""
    path = Path(name.rpartition(":")[0])  # as in Room.fmu:Room
    if path.suffix.lower() not in ADVICE:
        path = Path(name)
    suffix = path.suffix.lower()
    exists = os.path.isfile(path)
    if suffix not in ADVICE and not (exists and suffix):  # a file without a suffix may be named like an id
        return ""
    problem = "is a file, but no environment in Python" if exists else "is neither a file nor an environment"
    return f"env: {path} {problem}; {ADVICE.get(suffix, OTHER_ADVICE)}. An environment is named as file.py:CLASS"
