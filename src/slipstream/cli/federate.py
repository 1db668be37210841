"""`slipstream federate`: its options and output."""

from __future__ import annotations

import dataclasses
from dataclasses import dataclass

from slipstream.cli.json_output import put
from slipstream.cli.parsing import parse_known_options
from slipstream.cli.train_options import parse_train_arguments
from slipstream.digits import format_figure
from slipstream.errors import quote_shell_word
from slipstream.tools.federate.settings import Federation


@dataclass(frozen=True)
class Federate(Federation):
    """Train one policy on many devices by federated learning. Takes ENV, these options and those of `slipstream train`.

    This command simulates all devices on one machine; the manual's page on federated learning covers real devices.
    """


def main(arguments: list[str]) -> int:
    """Carry out the command."""
    asked, rest = parse_known_options(Federate, arguments, "slipstream federate ENV")
    training = parse_train_arguments(rest)
    command = training.command
    from slipstream.tools.federate.simulation import federate

    quiet = command.json or command.show == "none"
    settings = {f.name: getattr(asked, f.name) for f in dataclasses.fields(Federation)}
    settings |= {**training.settings, "say": _discard_line if quiet else _print_line}
    outcome = federate(training.env, preset=command.preset, run=command.run, **settings)
    if command.json:
        put({name: value for name, value in vars(outcome).items() if name != "given"})
        return 0
    for device, mean in outcome.devices.items():
        print(f"device {device}  mean return {format_figure(mean)}")
    run = quote_shell_word(outcome.run)
    print(f"\nrun: {outcome.run}\nnext:\n  slipstream eval {run}\n  slipstream report {run}")
    return 0


def _print_line(text: str) -> None:
    print(text, flush=True)


def _discard_line(text: str) -> None:
    pass
