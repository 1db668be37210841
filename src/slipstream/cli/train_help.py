"""`slipstream train --help`: one screen of the common options, and each group on request."""

from __future__ import annotations

import argparse
import textwrap

from slipstream.cli.parsing import Arguments, declare_argument
from slipstream.config.reference import format_value, group_options
from slipstream.config.registry import shorten_name
from slipstream.config.run import Run
from slipstream.errors import unknown

COMMON = """usage: {prog} [options]

Train a policy. ENV is file.py:Class, module:Class or a Gymnasium id.

  --time-budget 10m       try several learners in this time, and keep the best
  --against FILE.py:NAME  compare the policy with your controller
  --base FILE.py:NAME     learn a correction of your controller
  --env-kwargs YAML       the environment's arguments, as in '{{gravity: 5.0}}'
  --scenarios FILE        episodes for training, validation and test
  --constraints YAML      limits on figures of an episode, as in '{{cost: 10}}'
  --run DIR               the run directory; default: a new one in runs/
  --total-steps N         train one learner for so many steps
  --workers N             parallel processes; default: as many as help
  --algo NAME             ppo, a2c, a3c, impala, appo, dqn, nstep_q, sac, td3,
                          tqc, xqc, cmaes, lqr, mbpg, or ./file.py

Also: --seed N, --metrics YAML, --init RUN|FILE, --cluster auto, --resume,
--config FILE, --no-preset, --show auto|plain|none, --json, --notify URL|COMMAND
and nested options such as --algo.learning-rate X. The others are derived.

More options, with their current values: --help all, or --help GROUP
{groups}
"""
SYNTAX = """A list takes spaces or commas. A boolean option is turned off by the word false, or by `no-` before its
name, as in --no-record and --watch.no-tensorboard."""


def format_help(run: Run, arguments: Arguments, prog: str, group: str = "") -> str:
    """Format the first screen, or the options of a group with the values that `run` has.

    Raises:
        ConfigError: there is no such group.
    """
    by_group = group_options(run)
    if not group:
        groups = textwrap.fill(", ".join(by_group), 80, initial_indent="  ", subsequent_indent="  ")
        return COMMON.format(prog=prog if prog.endswith("RUN") else f"{prog} ENV", groups=groups)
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
