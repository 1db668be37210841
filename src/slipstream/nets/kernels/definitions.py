"""Whether the losses and networks in torch are still those that the kernels were written for.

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
NETWORKS = tuple(f"nets/{name}" for name in ("activations", "actor_critic", "cores", "heads", "policy", "torsos"))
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
# Docstrings, comments and hyperparameters. The text counts, as a syntax tree differs between versions of Python.
INERT = re.compile(r'^class Hyperparameters\b.*?(?=^\S)|^ *""".*?"""|(?:^| )#[^\n]*', re.M | re.S)


def checksum(source: str) -> int:
    """Of the code that can change a gradient."""
    return crc32("\n".join(filter(None, map(str.rstrip, INERT.sub("", source).splitlines()))).encode())


def _of_file(name: str) -> int:
    return checksum((PACKAGE / f"{name}.py").read_text(encoding="utf-8"))


@functools.cache
def edited(algorithm: str = "") -> str:
    """The first file of the networks, or of this algorithm's loss, that has other code; empty if there is none."""
    known = json.loads(CHECKSUMS.read_bytes())
    return next((f"{name}.py" for name in (*LOSSES.get(algorithm, ()), *NETWORKS) if _of_file(name) != known[name]), "")


def write() -> None:
    """Declare that the kernels compute what the files now define."""
    checksums = {name: _of_file(name) for name in sorted(set(NETWORKS).union(*LOSSES.values()))}
    CHECKSUMS.write_text(json.dumps(checksums, indent=1) + "\n", encoding="utf-8")
