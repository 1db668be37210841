"""Whether the tests on records catch a wrong rule of delivery. Each mutation is applied to a copy of the source.

python -m benchmarks.structure.verdict_mutations
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).parents[2]
MUTATIONS = {
    "a higher mean replaces the controller": (
        "decision",
        'comparison.outcome == "better"',
        "comparison.difference > 0",
    ),
    "an infeasible policy replaces it": ("decision", "if findings.feasible is False", "if False"),
    "an infeasible controller stays": ("decision", "elif player not in findings.infeasible", "else"),
    "a suspended proof is delivered": ("decide", " or settled.proof.is_suspended", ""),
    "tests are not counted": ("decide", "get(scenario, 0) + 1", "get(scenario, 1)"),
    "a proof holds for any data": ("choice", " and proof.conditions.are_repeated_by(record.conditions)", ""),
    "a worse winner replaces a proof": ("choice", "return not proven.beats_base or", "return True or"),
    "a smaller test withdraws a proof": ("choice", "is_complete and retest.played", "is_complete or retest.played"),
    "a proof survives a defeat": ("choice", "retest.defeats or ", ""),
    "a better clone is not delivered": ("choice", 'Delivery("clone")', 'Delivery("final")'),
}


def run_tests(source: str) -> int:
    """Return pytest's exit code."""
    command = [sys.executable, "-B", "-m", "pytest", "--noconftest", "-x", "tests/verdict/test_decide.py"]
    environ = os.environ | {"PYTHONPATH": source}
    return subprocess.run(command, cwd=ROOT, env=environ, capture_output=True, check=False).returncode


def main() -> None:
    """Mutate and print."""
    with tempfile.TemporaryDirectory() as source:
        package = shutil.copytree(ROOT / "src/slipstream", Path(source, "slipstream"))
        if run_tests(source):
            sys.exit("the tests fail without a mutation")
        for name, (module, old, new) in MUTATIONS.items():
            file = package / "verdict" / f"{module}.py"
            text = file.read_text(encoding="utf-8")
            if old not in text:
                sys.exit(f"{module}.py does not have {old!r}")
            file.write_text(text.replace(old, new), encoding="utf-8")
            print(f"{'caught' if run_tests(source) == 1 else 'MISSED'}: {name}", flush=True)
            file.write_text(text, encoding="utf-8")


if __name__ == "__main__":
    main()
