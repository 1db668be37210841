"""`slipstream compare`."""

from __future__ import annotations

import dataclasses
import shlex
import sys

from slipstream.cli.json_output import put
from slipstream.cli.parsing import parse_options
from slipstream.cli.train_options import parse_train_arguments
from slipstream.config.values import Json
from slipstream.tools.compare.command import compare_grid
from slipstream.tools.compare.options import CompareOptions


def parse(arguments: list[str]) -> CompareOptions:
    """Options from a command line; what follows `--` is passed to every training."""
    split = arguments.index("--") if "--" in arguments else len(arguments)
    options = parse_options(CompareOptions, arguments[:split], "slipstream compare")
    more = shlex.join(arguments[split + 1 :])
    return dataclasses.replace(options, train=f"{options.train} {more}".strip())


def parse_training(arguments: list[str]) -> tuple[str, Json]:
    """Turn the arguments of `slipstream train` into the environment and the keywords of `train`."""
    asked = parse_train_arguments(arguments)
    return asked.env, asked.settings | {"preset": asked.preset}


def run_command(arguments: list[str]) -> int:
    """Run `slipstream compare`, and return the exit code."""
    options = parse(arguments)
    stream = sys.stderr if options.json else sys.stdout
    result = compare_grid(options, lambda line: print(line, file=stream, flush=True), parse_training)
    print(f"\n{result}", file=stream, flush=True)
    if options.json:
        put(result.to_dict())
    return 0
