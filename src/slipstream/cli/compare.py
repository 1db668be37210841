"""`slipstream compare`."""

from __future__ import annotations

import dataclasses
import shlex
import sys
from typing import Annotated

from slipstream.cli.json_output import put
from slipstream.cli.parsing import parse_options
from slipstream.cli.train_options import parse_train_arguments
from slipstream.cli.words import join_list, split_list
from slipstream.config.argument_types import Argument
from slipstream.config.exploration import OWN_BONUS
from slipstream.config.registry import normalize_component
from slipstream.config.values import Json, coerce
from slipstream.errors import ConfigError
from slipstream.tools.compare.command import compare_grid
from slipstream.tools.compare.options import CompareOptions


def _count_seeds(words: list[str], flag: str) -> int:
    seeds = coerce(split_list(words), tuple[int, ...], flag)
    if len(seeds) == 1:
        return int(seeds[0])
    if sorted(seeds) != list(range(len(seeds))):
        raise ConfigError(f"{flag}: give their number, or the seeds from 0 on, as in 0,1,2; ss.compare takes any seeds")
    return len(seeds)


def _join_built_in_names(words: list[str], flag: str) -> str:
    return join_list(words, flag).lower()


def _join_exploration_methods(words: list[str], flag: str) -> str:
    return ",".join(entry if OWN_BONUS.fullmatch(entry) else entry.lower() for entry in split_list(words))


def _join_compressions(words: list[str], flag: str) -> str:
    entries = [entry.replace("+", ",") for entry in split_list(words)]  # in a grid, + stands for a spec's comma
    return ",".join(normalize_component("compress", entry).replace(",", "+") for entry in entries)


class Compare(CompareOptions):
    """Train a grid of algorithms and update rules on one environment, one run at a time, and rank them.

    Options after `--` go to every `slipstream train`. The same command, or `--out DIR` alone, resumes a stopped
    comparison.
    """

    algos: Annotated[str, Argument("NAME", "+", _join_built_in_names)]
    updates: Annotated[str, Argument("RULE", "+", _join_built_in_names)]
    compress: Annotated[str, Argument("SPEC", "+", _join_compressions)]
    explore: Annotated[str, Argument("NAME", "+", _join_exploration_methods)]
    seeds: Annotated[int, Argument("INT", "+", _count_seeds)]
    """The number of seeds of each cell, or the seeds from 0 on: 3 is the same as 0,1,2."""


def parse(arguments: list[str]) -> CompareOptions:
    """Options from a command line; what follows `--` is passed to every training."""
    split = arguments.index("--") if "--" in arguments else len(arguments)
    options = CompareOptions(**vars(parse_options(Compare, arguments[:split], "slipstream compare")))
    more = shlex.join(arguments[split + 1 :])
    return dataclasses.replace(options, train=f"{options.train} {more}".strip())


def parse_training(arguments: list[str]) -> tuple[str, Json]:
    """Turn the arguments of `slipstream train` into the environment and the keywords of `train`."""
    asked = parse_train_arguments(arguments)
    return asked.env, asked.settings | {"preset": asked.command.preset}


def run_command(arguments: list[str]) -> int:
    """Run `slipstream compare`, and return the exit code."""
    options = parse(arguments)
    stream = sys.stderr if options.json else sys.stdout
    result = compare_grid(options, lambda line: print(line, file=stream, flush=True), parse_training)
    print(f"\n{result}", file=stream, flush=True)
    if options.json:
        put(result.to_dict())
    return 0
