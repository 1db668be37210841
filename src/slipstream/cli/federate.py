"""`slipstream federate`: its options and output."""

from __future__ import annotations

import dataclasses
from dataclasses import dataclass, field
from typing import Annotated, Any

from slipstream.cli.json_output import put
from slipstream.cli.parsing import parse_known_options
from slipstream.cli.train_options import parse_train_arguments
from slipstream.config.argument_types import parse_yaml_option
from slipstream.digits import format_figure
from slipstream.errors import quote_shell_word
from slipstream.tools.federate.settings import Federation

ASKED = "a YAML list of mappings is needed, such as '[{length: 0.3}, {length: 0.8}]'"


@dataclass(frozen=True)
class Federate(Federation):
    """Train one policy on many devices by federated learning. Takes ENV, these options and those of `slipstream train`.

    This command simulates all devices on one machine; the manual's page on federated learning covers real devices.
    """

    client_env_kwargs: Annotated[list[dict[str, Any]], parse_yaml_option(list, ASKED)] = field(default_factory=list)
    """Environment arguments of each device, which override env_kwargs; the list repeats for further devices."""


def main(arguments: list[str]) -> int:
    """Carry out the command."""
    asked, rest = parse_known_options(Federate, arguments, "slipstream federate ENV")
    training = parse_train_arguments(list(rest))
    parsed = training.parsed
    from slipstream.tools.federate.simulation import federate

    quiet = parsed.json or parsed.show == "none"
    settings = {f.name: getattr(asked, f.name) for f in dataclasses.fields(Federation)}
    settings |= {**training.settings, "say": _discard_line if quiet else _print_line}
    outcome = federate(training.env, preset=training.preset, run=parsed.run, **settings)
    if parsed.json:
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
