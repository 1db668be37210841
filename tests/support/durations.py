"""The budget of CI: the seconds of its tests by capability, against the limits in `tests/capabilities.toml`.

    python tests/support/durations.py            # the last run's table; names the capabilities beyond their limits
    python tests/support/durations.py --record   # writes the last run's tests into tests/durations.json

Recorded seconds are those of one reference machine. A run on another is scaled by the tests that both have.
"""

from __future__ import annotations

import ast
import json
import sys
import tomllib
from collections import Counter
from fnmatch import fnmatch
from pathlib import Path
from typing import Any

ROOT = Path(__file__).parents[2]
MEASURED = ROOT / "build/durations.json"  # tests/conftest.py writes it
RECORDED = ROOT / "tests/durations.json"
LIMITS = tomllib.loads((ROOT / "tests/capabilities.toml").read_text(encoding="utf-8"))
COSTLY = {"trains", "heavy", "quiet", "slow"}
QUICK = "quick tests"  # stands for all other tests of a file
SERIAL_WEIGHT = 3  # the processes of the parallel passes on two cores, all of which a `quiet` test keeps waiting
MIN_COMMON_SECONDS = 30.0  # of recorded tests in a run, from which they give its scale
Durations = dict[str, dict[str, float]]  # by file and function


def list_markers(nodes: list[ast.expr]) -> set[str]:
    """Name the markers among decorators or in a `pytestmark`, without those of single cases."""
    texts = [ast.unparse(each) for node in nodes for each in getattr(node, "elts", [node])]
    return {text.removeprefix("pytest.mark.").partition("(")[0] for text in texts if text.startswith("pytest.mark.")}


def list_tests() -> dict[str, dict[str, set[str]]]:
    """List the functions of CI with their markers, by file."""
    found = {}
    for file in sorted(ROOT.glob("tests/*/**/test_*.py")):
        body = ast.parse(file.read_text(encoding="utf-8")).body
        assignments = [node for node in body if isinstance(node, ast.Assign)]
        shared = list_markers([node.value for node in assignments if ast.unparse(node.targets[0]) == "pytestmark"])
        functions = [node for node in body if isinstance(node, ast.FunctionDef) and node.name.startswith("test_")]
        markers = {node.name: shared | list_markers(node.decorator_list) for node in functions}
        in_ci = {name: own for name, own in markers.items() if "slow" not in own or "guarantee" in own}
        found[file.relative_to(ROOT / "tests").as_posix()] = in_ci
    return found


def find_capability(file: str) -> str:
    """Return the first capability that has a pattern of a file; empty if none has."""
    capabilities: dict[str, Any] = LIMITS["capabilities"]
    return next((name for name, own in capabilities.items() if any(fnmatch(file, each) for each in own["files"])), "")


def read_recorded() -> Durations:
    return json.loads(RECORDED.read_text(encoding="utf-8"))


def read_measured(tests: dict[str, dict[str, set[str]]]) -> Durations:
    """Sum the cases of the last runs on this machine."""
    measured: dict[str, Counter[str]] = {}
    for case, seconds in json.loads(MEASURED.read_text(encoding="utf-8")).items():
        file, _, function = case.removeprefix("tests/").partition("[")[0].partition("::")
        if (markers := tests.get(file, {}).get(function)) is not None:
            weight = SERIAL_WEIGHT if "quiet" in markers else 1
            measured.setdefault(file, Counter())[function if markers & COSTLY else QUICK] += weight * seconds
    return {file: dict(own) for file, own in measured.items()}


def scale_to_reference(measured: Durations, recorded: Durations) -> Durations:
    """Express this machine's seconds in those of the reference machine."""
    common = [(file, name) for file, own in measured.items() for name in own if name in recorded.get(file, {})]
    reference = sum(recorded[file][name] for file, name in common)
    scale = reference / sum(measured[file][name] for file, name in common) if reference > MIN_COMMON_SECONDS else 1.0
    return {file: {name: round(scale * each, 1) for name, each in own.items()} for file, own in measured.items()}


def sum_shares(durations: Durations) -> dict[str, float]:
    """Return the percentage of the whole budget that each capability takes."""
    seconds = dict.fromkeys(LIMITS["capabilities"], 0.0)
    for file, own in durations.items():
        seconds[find_capability(file)] += sum(own.values())
    return {name: 100 * each / LIMITS["seconds"] for name, each in seconds.items()}


def list_excesses(durations: Durations) -> list[str]:
    """Name the capabilities beyond their limits."""
    limits = {name: own["percent"] for name, own in LIMITS["capabilities"].items()}
    shares = sum_shares(durations)
    return [f"{name}: {share:.1f} % of {limits[name]} %" for name, share in shares.items() if share > limits[name]]


def merge(recorded: Durations, measured: Durations, tests: dict[str, dict[str, set[str]]]) -> Durations:
    """Take the measured seconds, and the recorded ones of the other tests that CI still has."""
    merged = {file: recorded.get(file, {}) | measured.get(file, {}) for file in tests}
    kept = {file: {name for name, markers in own.items() if markers & COSTLY} | {QUICK} for file, own in tests.items()}
    merged = {file: {name: own[name] for name in sorted(own.keys() & kept[file])} for file, own in merged.items()}
    return {file: own for file, own in merged.items() if own}


def main() -> None:
    tests = list_tests()
    recorded = read_recorded()
    durations = merge(recorded, scale_to_reference(read_measured(tests), recorded), tests)
    if "--record" in sys.argv:
        RECORDED.write_text(json.dumps(durations, indent=1) + "\n", encoding="utf-8")
    print(f"{'capability':<50}{'share':>8}{'limit':>8}")
    for name, share in sum_shares(durations).items():
        print(f"{name:<50}{share:>6.1f} %{LIMITS['capabilities'][name]['percent']:>6.1f} %")
    for excess in list_excesses(durations):
        print(f"beyond its limit in this run: {excess}")


if __name__ == "__main__":
    main()
