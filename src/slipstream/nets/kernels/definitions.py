"""Detects edits to the losses, networks and update path, whose compiled twins would bypass them.

`definitions.json` has a checksum of the code of each such file. `make kernels` tests the kernels against these files,
and then writes it.
"""

from __future__ import annotations

import functools
import json
import re
from pathlib import Path
from zlib import crc32

PACKAGE = Path(__file__).parents[2]
CHECKSUMS = Path(__file__).with_suffix(".json")
NETWORKS = tuple(
    f"nets/{name}" for name in ("activations", "actor_critic", "cores", "distributions", "heads", "policy", "torsos")
)
LOSSES = {
    "a3c": ("algos/a3c", "algos/impala", "returns"),
    "impala": ("algos/impala", "returns"),
    "ppo": ("algos/ppo", "algos/_minibatches", "returns", "schedule"),
    "appo": ("algos/appo", "algos/ppo", "algos/_minibatches", "returns", "schedule"),
    "dqn": ("algos/dqn",),
    "nstep_q": ("algos/nstep_q", "returns"),
    "sac": ("algos/sac",),
    "td3": ("algos/td3", "algos/sac"),
    "tqc": ("algos/tqc", "algos/sac"),
}
# A burst makes updates in C, in the place of the code of these files; see training/workers/bursts.py.
UPDATE_PATH = (
    *(f"training/workers/{name}" for name in ("compiled_backward", "gradients", "learner", "worker")),
    *(f"store/{name}" for name in ("contribution", "optimizer", "parameters")),
    "experience/replay_buffer/batches",
    "nets/kernels/optimizer",
    "rules/lock",
    "rules/sync",
)
# Docstrings, comments and hyperparameters. The text counts, as a syntax tree differs between versions of Python.
INERT = re.compile(r'^class Hyperparameters\b.*?(?=^\S)|^ *""".*?"""|(?:^| )#[^\n]*', re.M | re.S)


def compute_checksum(source: str) -> int:
    """Compute a checksum of the code that can change a gradient."""
    return crc32("\n".join(filter(None, map(str.rstrip, INERT.sub("", source).splitlines()))).encode())


def _checksum_file(name: str) -> int:
    return compute_checksum((PACKAGE / f"{name}.py").read_text(encoding="utf-8"))


@functools.cache
def find_edited_file(algorithm: str = "") -> str:
    """The first file of the networks, or of this algorithm's loss, that has other code; empty if there is none."""
    return _find_edit((*LOSSES.get(algorithm, ()), *NETWORKS))


@functools.cache
def find_edited_update_path() -> str:
    """Return the first file of `UPDATE_PATH` that has other code, or an empty text."""
    return _find_edit(UPDATE_PATH)


def _find_edit(names: tuple[str, ...]) -> str:
    known = json.loads(CHECKSUMS.read_bytes())
    return next((f"{name}.py" for name in names if _checksum_file(name) != known[name]), "")


def write() -> None:
    """Declare that the kernels compute what the files now define."""
    checksums = {name: _checksum_file(name) for name in sorted({*NETWORKS, *UPDATE_PATH}.union(*LOSSES.values()))}
    CHECKSUMS.write_text(json.dumps(checksums, indent=1) + "\n", encoding="utf-8")
