"""`slipstream train --help`: one screen of the common options, and each group on request."""

from __future__ import annotations

from slipstream.cli.parsing import format_entry
from slipstream.config.reference import Option, group_options
from slipstream.config.registry import shorten_name
from slipstream.config.run import Run
from slipstream.config.values import ALIASES
from slipstream.errors import unknown

COMMON = """usage: {usage} [options]

Train a policy. ENV is a Gymnasium id, file.py:Class or module:Class; `slipstream envs` lists the ids.
Options that you leave out come from the environment's preset, or are derived from the environment.

  --algo NAME               ppo, a2c, a3c, impala, appo, dqn, nstep_q, sac, td3, tqc, xqc, cmaes, lqr, mbpg, ./file.py
  --time-budget 10m         try several configurations in this time; or --total-steps N, over all workers
  --workers N               worker processes; default: as many as help; each has --num-envs N environments
  --seed N                  the seed of the run
  --env-kwargs YAML         arguments of the environment, such as '{{gravity: 5.0}}'
  --algo.learning-rate X    a hyperparameter; nested options are written with a dot
  --net.hidden N [N ...]    widths of the MLP's layers; --net.core lstm makes the policy recurrent
  --update RULE             lock, sync, server, gossip or hogwild
  --evaluate-every N        evaluate every N steps and keep the best policy
  --target-return X         stop at this mean return
  --run DIR                 the run directory; default: runs/<env>-<algorithm>-<time>; --resume continues it
  --base FILE.py:NAME       keep your controller in the policy, and learn a correction of it
  --init RUN|FILE           start from a policy, a Stable-Baselines3 zip, file.py:controller or log.csv
  --config FILE             options from a YAML file; --no-preset derives them even where there is a preset
  --show auto|plain|none    progress display; --json prints one JSON object instead
  --notify URL|COMMAND      gets the run's summary when it ends

More options, with their current values: --help GROUP, or --help all
  {groups}
"""


def format_help(run: Run, prog: str, group: str | None) -> str:
    """The first screen, or the options of a group with the values that `run` has.

    Raises:
        ConfigError: there is no such group.
    """
    by_group = group_options(run)
    if group is None:
        return COMMON.format(usage=prog if prog.endswith("RUN") else f"{prog} ENV", groups=", ".join(by_group))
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
