"""`slipstream train --help`: one screen of the common options. It needs neither a run nor NumPy."""

from __future__ import annotations

import textwrap

from slipstream.config.reference import list_groups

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


def format_overview(prog: str) -> str:
    """Format the first screen of a command that takes the options of a training."""
    groups = textwrap.fill(", ".join(list_groups()), 80, initial_indent="  ", subsequent_indent="  ")
    return COMMON.format(prog=prog if prog.endswith("RUN") else f"{prog} ENV", groups=groups)
