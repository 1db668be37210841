"""`slipstream train --help GROUP`: the options of a group, with their current values."""

from __future__ import annotations

import argparse

from slipstream.cli.parsing import Arguments, declare_argument
from slipstream.cli.train_overview import format_overview
from slipstream.config.reference import format_value, group_options
from slipstream.config.registry import shorten_name
from slipstream.config.run import Run
from slipstream.errors import unknown

SYNTAX = """A list takes spaces or commas. A boolean option is turned off by the word false, or by `no-` before its
name, as in --no-record and --watch.no-tensorboard."""


def format_help(run: Run, arguments: Arguments, prog: str, group: str = "") -> str:
    """Format the first screen, or the options of a group with the values that `run` has.

    Raises:
        ConfigError: there is no such group.
    """
    if not group:
        return format_overview(prog)
    by_group = group_options(run)
    if group.lower() not in (*by_group, "all"):
        raise unknown("--help", group, [*by_group, "all"])
    parser = argparse.ArgumentParser(prog, argparse.SUPPRESS, epilog=SYNTAX, add_help=False)
    for name, (title, options) in by_group.items():
        if group.lower() not in (name, "all"):
            continue
        if name == "algo":
            title += f" ({shorten_name(run.algorithm)})"
        section = parser.add_argument_group(name, title)
        for option in options:
            text = f"{option.text} (default: {format_value(option.value) or 'none'})"
            declare_argument(section.add_argument, option.name, arguments[option.name], text)
    return parser.format_help()
