"""How much of the package knows of a run's kind of learner and of `Run`, and how much a user's own loop loads.

python -m benchmarks.structure.coupling
python -m benchmarks.structure.coupling ../before
"""

from __future__ import annotations

import argparse
import os
import re
import subprocess
import sys
from pathlib import Path

OURS = Path(__file__).resolve().parents[2]
KIND = r"\b(is_search|design_feedback)\b"
FIRST_UPDATE = """
import sys, ppo_loop
ppo_loop.TOTAL_STEPS = 1
ppo_loop.main()
print(*(name for name in sys.modules if name.partition(".")[0] == "slipstream"))
"""


def list_files_with(pattern: str, checkout: Path = OURS) -> list[str]:
    """List the source files outside `learners/` in which a regular expression matches."""
    package = checkout / "src" / "slipstream"
    names = (
        file.relative_to(package).as_posix() for file in package.rglob("*.py") if re.search(pattern, file.read_text())
    )
    return sorted(name for name in names if not name.startswith("learners/"))


def count_importers_of_run(checkout: Path) -> int:
    """Count the source files that import `Run`."""
    files = (checkout / "src" / "slipstream").rglob("*.py")
    return sum(bool(re.search(r"from slipstream\.config\.run import .*\bRun\b", file.read_text())) for file in files)


def list_loaded_modules(checkout: Path = OURS) -> list[str]:
    """List the modules of Slipstream that `examples/ppo_loop.py` has loaded after its first update."""
    environment = os.environ | {"PYTHONPATH": str(checkout / "src")}
    command = [sys.executable, "-c", FIRST_UPDATE]
    return (
        subprocess.check_output(command, cwd=checkout / "examples", env=environment, text=True).splitlines()[-1].split()
    )


def main() -> None:
    """Count and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("checkout", type=Path, nargs="?", default=OURS)
    checkout = parser.parse_args().checkout.resolve()
    rows = {
        "files outside `learners/` with `is_search` or `design_feedback`": len(list_files_with(KIND, checkout)),
        "the same with an algorithm's `has_loss`": len(list_files_with(r"(?<!exploration)\.has_loss\b", checkout)),
        "the same with `has_replay` or `REPLAY`": len(list_files_with(r"\.(has_replay|REPLAY)\b", checkout)),
        "files that import `Run`": count_importers_of_run(checkout),
    }
    if (checkout / "examples" / "ppo_loop.py").exists():
        rows["modules that `examples/ppo_loop.py` loads"] = len(list_loaded_modules(checkout))
    print("| measure | count |\n| --- | --- |")
    for name, count in rows.items():
        print(f"| {name} | {count} |")


if __name__ == "__main__":
    main()
