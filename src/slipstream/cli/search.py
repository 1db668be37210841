"""`slipstream search ENV`: the command."""

from __future__ import annotations

import sys

from slipstream.cli.json_output import put
from slipstream.cli.parsing import parse_options
from slipstream.cli.train_options import train_options
from slipstream.tools.search.search import SearchOptions, search


def parse(arguments: list[str]) -> tuple[SearchOptions, list[str]]:
    """The options of a search, and those of every training, which follow `--`."""
    split = arguments.index("--") if "--" in arguments else len(arguments)
    own = arguments[:split]
    for i, word in enumerate(own[:-2]):  # `--metric wall-time-to 475` is one value
        if word == "--metric" and own[i + 1].startswith("wall") and not own[i + 2].startswith("--"):
            own[i + 1 : i + 3] = [f"{own[i + 1]} {own[i + 2]}"]
            break
    options = parse_options(SearchOptions, own, "slipstream search")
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
