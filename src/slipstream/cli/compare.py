"""`slipstream compare`."""

from __future__ import annotations

import dataclasses
import shlex
import sys

from slipstream.cli.json_output import put
from slipstream.cli.parsing import parse_options
from slipstream.cli.train_options import train_options
from slipstream.tools.compare.grid import CompareOptions, compare


def parse(arguments: list[str]) -> CompareOptions:
    """Options from a command line; what follows `--` is passed to every training."""
    split = arguments.index("--") if "--" in arguments else len(arguments)
    options = parse_options(CompareOptions, arguments[:split], "slipstream compare")
    more = shlex.join(arguments[split + 1 :])
    return dataclasses.replace(options, train=f"{options.train} {more}".strip())


def run_command(arguments: list[str]) -> int:
    """Run `slipstream compare`, and return the exit code."""
    options = parse(arguments)
    stream = sys.stderr if options.json else sys.stdout
    result = compare(options, lambda line: print(line, file=stream, flush=True), lambda a: train_options(a)[0])
    if options.json:
        put(result.to_dict())
    return 0
