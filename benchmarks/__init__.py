"""Measurements behind every figure in the documentation; run them from the repository's root with `python -m`."""

import os
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
# benchmarks start each other's sides as processes, in other directories
os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, [os.environ.get("PYTHONPATH"), str(ROOT)]))
