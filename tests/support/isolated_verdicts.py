"""Decides drawn records with files, clocks and processes forbidden: `isolated_verdicts.py plain|tokens COUNT`.

With `tokens`, each text of the package that has a space is replaced by a token before it is compiled.
"""

from __future__ import annotations

import ast
import itertools
import json
import sys
import time
from importlib.machinery import SourceFileLoader
from typing import Any

TOKENS = itertools.count()
VALUES = ("not distinguishable", "in order")  # of public fields, and no sentences


def compile_with_tokens(loader: SourceFileLoader, name: str, get_code: Any = SourceFileLoader.get_code) -> Any:
    if not name.startswith("slipstream.verdict"):
        return get_code(loader, name)
    tree = ast.parse(loader.get_data(loader.path))
    for node in ast.walk(tree):
        if isinstance(node, ast.Constant) and " " in str(node.value) and node.value not in VALUES:
            node.value = f"token{next(TOKENS)}"
    return compile(tree, loader.path, "exec")


def forbid(event: str = "clock", _: object = None) -> None:
    assert not event.startswith(("clock", "open", "os.", "subprocess.", "socket.")), event


def main(mode: str, count: str) -> None:
    if mode == "tokens":
        SourceFileLoader.get_code = compile_with_tokens
    from records import PID, draw_histories, outline

    from slipstream.verdict.statistics.claims import CUT

    list(draw_histories(50, 0))  # NumPy imports some of its modules on their first use
    read_clock = time.process_time
    begun = read_clock()
    sys.addaudithook(forbid)
    time.time = time.monotonic = time.perf_counter = time.process_time = forbid
    outlines = []
    winners = set()
    for record, _, decision in draw_histories(int(count), 6):
        findings = decision.findings
        if PID in record.plays and decision.delivery.policy != "controller":
            if not decision.rests_on_proof:
                assert findings.comparisons[PID].outcome == "better" or PID in findings.infeasible
                assert all(result.feasible for result in findings.metrics.values())
                winners.add(decision.weights)
            assert decision.proof.weights in winners, "a controller is replaced without a won test"
        outlines.append(outline(decision))
    print(
        json.dumps({"seconds": read_clock() - begun, "sentence": CUT, "modules": [*sys.modules], "outlines": outlines})
    )


if __name__ == "__main__":
    main(*sys.argv[1:])
