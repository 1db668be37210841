"""`slipstream check`."""

from __future__ import annotations

import sys

from slipstream.cli.json_output import put
from slipstream.tools.check import check_env

USAGE = """usage: slipstream check ENV [options]

Check an environment in seconds, without training it: Gymnasium's checker, values outside their space, NaN, seeding,
state that copies share, ranges, episode lengths, the return of random play, speed, and the configuration that
`slipstream train` would use. It takes the options of `slipstream train`, and refuses what that refuses. With
--workers 1 --copies 1 the environment is never open twice. The exit code is 1 if there is an error.
"""


def run_command(arguments: list[str]) -> int:
    """Run `slipstream check`, and return the exit code."""
    from slipstream.cli.train_options import parse_train_arguments

    if not arguments or {"-h", "--help"} & set(arguments):
        print(USAGE, end="", file=sys.stdout if arguments else sys.stderr)
        return 0 if arguments else 2
    asked = parse_train_arguments(arguments, "slipstream check")
    command = asked.command
    outcome = check_env(asked.env, preset=command.preset, run=command.run, resume=command.resume, **asked.settings)
    if command.json:
        put(outcome.to_dict())
    else:
        print(outcome)
    return 0 if outcome.ok else 1
