"""The arguments and flags that each command accepts."""

from __future__ import annotations

import functools
import pkgutil

from slipstream.cli.parsing import Arguments, list_arguments, list_negated_flags
from slipstream.cli.train_options import list_train_arguments
from slipstream.config.registry import list_built_in_names

OWN_OPTIONS = {
    "algos": "catalogue:Algos",
    "arena": "arena:ArenaOptions",
    "compare": "compare:Compare",
    "dashboard": "report:DashboardOptions",
    "diff": "replay:DiffOptions",
    "doctor": "doctor:Doctor",
    "envs": "catalogue:Envs",
    "eval": "evaluate:Eval",
    "export": "export:ExportArguments",
    "federate": "federate:Federate",
    "judge": "judge:Judge",
    "play": "arena:PlayOptions",
    "replay": "replay:ReplayArguments",
    "report": "report:ReportOptions",
    "search": "search:Search",
    "serve": "serve:Serve",
    "stress": "stress:Stress",
    "trace": "trace:TraceOptions",
    "trust": "trust:Trust",
    "tune-workers": "tune_workers:TuneArguments",
    "watch": "watch:WatchArguments",
}
WITH_TRAIN_OPTIONS = ("train", "resume", "check", "federate", "serve", "tune-workers")
COMMANDS = sorted({*OWN_OPTIONS, *WITH_TRAIN_OPTIONS})


def get_options_class(command: str) -> type:
    """Return the dataclass of a command's own options."""
    return pkgutil.resolve_name(f"slipstream.cli.{OWN_OPTIONS[command]}")


@functools.cache
def list_command_arguments(command: str) -> Arguments:
    """List a command's arguments, with the hyperparameters of all built-in algorithms if it trains."""
    of_train = list_train_arguments(*list_built_in_names("algorithm")) if command in WITH_TRAIN_OPTIONS else {}
    return of_train | (list_arguments(get_options_class(command)) if command in OWN_OPTIONS else {})


def list_flags(command: str) -> set[str]:
    """List every flag that a command accepts, with aliases and negations, such as `--num-envs` and `--no-record`."""
    options = [each for each in list_command_arguments(command).values() if not each.is_positional]
    return {"-h", "--help", *(flag for each in options for flag in (*each.flags, *list_negated_flags(each)))}
