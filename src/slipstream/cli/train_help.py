"""`slipstream train --help`: one screen of the common options, and each group on request."""

from __future__ import annotations

import textwrap

from slipstream.cli.parsing import format_entry
from slipstream.config.reference import Option, group_options
from slipstream.config.registry import shorten_name
from slipstream.config.run import Run
from slipstream.config.values import ALIASES
from slipstream.errors import unknown

COMMON = """usage: {usage} [options]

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


def format_help(run: Run, prog: str, group: str | None) -> str:
    """The first screen, or the options of a group with the values that `run` has.

    Raises:
        ConfigError: there is no such group.
    """
    by_group = group_options(run)
    if group is None:
        groups = textwrap.fill(", ".join(by_group), 80, initial_indent="  ", subsequent_indent="  ")
        return COMMON.format(usage=prog if prog.endswith("RUN") else f"{prog} ENV", groups=groups)
    if group != "all" and group not in by_group:
        raise unknown("--help", group, [*by_group, "all"])
    lines = []
    for name, (title, options) in by_group.items():
        if group in (name, "all"):
            lines.append(f"{name}: {title}" + (f" ({shorten_name(run.algorithm)})" if name == "algo" else ""))
            lines += [line for option in options if option.name != "env" for line in _format_option(option)] + [""]
    return "\n".join(lines)


def _format_option(option: Option) -> list[str]:
    flags = [option.name, *(alias for alias, name in ALIASES.items() if name == option.name)]
    head = ", ".join(f"--{flag.replace('_', '-')}" for flag in flags)
    value = " ".join(map(str, option.value)) if isinstance(option.value, tuple) else str(option.value)
    return format_entry(f"{head} {option.kind}", f"{option.text} (default: {value or 'none'})")
