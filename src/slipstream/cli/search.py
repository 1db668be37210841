"""`slipstream search ENV`: the command."""

from __future__ import annotations

import sys
from typing import Annotated

from slipstream.cli.json_output import put
from slipstream.cli.parsing import parse_options
from slipstream.cli.train_options import train_options
from slipstream.config.argument_types import Argument
from slipstream.tools.search.search import SearchOptions, search


class Search(SearchOptions):
    """Tune an algorithm's hyperparameters on an environment, and write the best configuration to a file.

    Options after `--` go to every trial. The same command resumes a stopped search, or joins a running one from another
    process.
    """

    metric: Annotated[str, Argument("WORD", "+", lambda words, _: " ".join(words).lower())]


def parse(arguments: list[str]) -> tuple[SearchOptions, list[str]]:
    """The options of a search, and those of every training, which follow `--`."""
    split = arguments.index("--") if "--" in arguments else len(arguments)
    options = parse_options(Search, arguments[:split], "slipstream search")
    options.check_values()
    return options, arguments[split + 1 :]


def search_command(arguments: list[str]) -> int:
    """Carry out `slipstream search`."""
    options, more = parse(arguments)
    out = sys.stderr if options.json else sys.stdout
    outcome = search(options, more, lambda line: print(line, file=out, flush=True), lambda a: train_options(a)[0])
    if options.json:
        put(outcome)
    return 0
