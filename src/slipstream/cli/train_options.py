"""The options of a training on the command line: those of `Run`, of its algorithm, and of the command itself."""

from __future__ import annotations

import dataclasses
import sys
from dataclasses import dataclass, replace
from typing import Literal

from slipstream.cli import parsing
from slipstream.cli.parsing import Arguments, Words, format_flag, list_arguments
from slipstream.cli.train_help import format_help
from slipstream.cli.words import join_list, parse_value
from slipstream.config.argument_types import Argument, parse_ranges, parse_scenarios
from slipstream.config.facts import Access
from slipstream.config.formats.yaml_files import parse_yaml
from slipstream.config.registry import get_hyperparameter_class, list_built_in_names
from slipstream.config.request import read_request
from slipstream.config.run import Run
from slipstream.config.scenarios.lists import normalize_scenarios
from slipstream.config.spelling import hints
from slipstream.config.tuning import expand_tune
from slipstream.config.values import ALIASES, Json, read_truth
from slipstream.errors import ConfigError
from slipstream.planning.resolver import draft_run

# These decide the algorithm, and so the flags; or a preset's values, which the help shows.
OF_THE_DRAFT = ("config", "algorithm", "update", "explore", "hierarchy.every", "net.torso", "algo.optimizer")


@dataclass(frozen=True)
class CommandOptions:
    """Where and how a training runs; these are no part of its configuration."""

    preset: bool = True
    run: str | None = None
    show: Literal["auto", "plain", "none"] = "auto"
    notify: str = ""
    json: bool = False
    resume: bool = False


@dataclass(frozen=True)
class Asked:
    """A training as the command line asks for it. `settings` are the keywords of `slipstream.train` that it gives."""

    env: str
    settings: Json
    command: CommandOptions


def _parse_tune(words: list[str], flag: str) -> Json:
    if "false" in words and len(words) > 1:
        raise ConfigError("--no-tune: contradicts --tune; give only one of them")
    text = " ".join(words).strip() or "true"
    return expand_tune(parse_yaml(text, "tune") if text.startswith(("[", "{")) else read_truth(text))


def _parse_robust(words: list[str], flag: str) -> Json:
    return parse_ranges(words[0] if words else "true", "robust")


def _parse_scenario_lists(words: list[str], flag: str) -> Json:
    return normalize_scenarios(parse_scenarios(words[0]))


OWN_SYNTAX = {
    "tune": Argument("NAME[=LOW:HIGH]", "*", _parse_tune, ("--tune",), accumulates=True, hint=bool | dict),
    "robust": Argument("YAML", "?", _parse_robust, ("--robust",)),
    "scenarios": Argument("FILE", 1, _parse_scenario_lists, ("--scenarios",)),
    "policies": Argument("STR", "+", join_list, ("--policies",)),
    "teams": Argument("STR", "+", join_list, ("--teams",)),
    "config": Argument("FILE", 1, flags=("--config",)),
    "help": Argument("GROUP", "?", lambda words, _: words, ("--help", "-h")),
}


def list_train_arguments(*algorithms: str) -> Arguments:
    """List the arguments of a training, with the hyperparameters of some algorithms."""
    arguments = list_arguments(Run) | list_arguments(CommandOptions) | OWN_SYNTAX
    del arguments["algo"]
    for algorithm in algorithms:
        arguments |= list_arguments(get_hyperparameter_class(algorithm), "algo.")
    for alias, name in (ALIASES | {"algo": "algorithm"}).items():
        arguments[name] = replace(arguments[name], flags=(*arguments[name].flags, format_flag(alias)))
    # A boolean may have a word, as in `--record false`.
    return {name: replace(each, nargs=each.nargs or "?") for name, each in arguments.items()}


def preview_words(words: list[str]) -> tuple[Words, list[str]]:
    """Group the words before the algorithm is known; the flags of a custom one remain among the other words."""
    has_hyperparameters = any(word.startswith("--algo.") for word in words)
    arguments = list_train_arguments(*(list_built_in_names("algorithm") if has_hyperparameters else []))
    given, rest = parsing.group_words(arguments, words)
    return given, rest or parsing.take_back_subject(arguments, given, is_required=not given.keys() & {"config", "env"})


def parse_settings(run: Run, words: list[str], prog: str) -> tuple[str | None, Json, CommandOptions]:
    """Return the positional argument, the settings and the command's options; `--help` shows those of `run` and exits.

    Raises:
        ConfigError: a value is invalid, or `run` has no such option.
    """
    arguments = list_train_arguments(run.algorithm)
    given, rest = parsing.group_words(arguments, words)
    if "help" in given:
        print(format_help(run, arguments, prog, *given["help"]), end="")
        sys.exit(0)
    if flag := parsing.find_flag(rest):
        raise _explain_unknown_flag(flag, run, prog)
    rest = rest or parsing.take_back_subject(arguments, given, is_required=not given.keys() & {"config", "env"})
    settings: Json = {name: parse_value(arguments[name], each) for name, each in given.items()}
    parsing.refuse_words(rest[1:], prog)
    settings |= settings.pop("tune", {})
    own = {each.name: settings.pop(each.name) for each in dataclasses.fields(CommandOptions) if each.name in settings}
    return next(iter(rest), None), settings, CommandOptions(**own)


def _explain_unknown_flag(flag: str, run: Run, prog: str) -> ConfigError:
    option = flag.lstrip("-").replace("-", "_")
    hints.refuse_removed_option(option)
    meant = hints.suggest_options(option, [*hints.list_accepted_options(run), *vars(CommandOptions()), "config"])
    hint = f" Did you mean {' or '.join(map(format_flag, meant))}?" if meant else ""
    hint = hints.explain_foreign_option(option, run) or hint
    return ConfigError(f"{flag}: {prog} has no such option.{hint} `{prog} --help all` lists them")


def _draft_run(words: list[str]) -> Run:
    """Return the run that gives the flags their types, and the help its values."""
    given, rest = preview_words(words)
    env = next((word for word in given.get("env", rest[:1]) if not word.startswith("-")), None)
    settings = {name: given[name][0] for name in OF_THE_DRAFT if name in given}
    request = read_request(env, settings, preset=given.get("preset") != ["false"])
    return draft_run(request, Access(by_id=bool(env or "config" in given)), given)


def parse_train_arguments(words: list[str], prog: str = "slipstream train") -> Asked:
    """Parse the arguments of `slipstream train`."""
    draft = _draft_run(words)
    subject, settings, command = parse_settings(draft, words, prog)
    if subject and "env" in settings:
        parsing.refuse_words([subject], prog)
    env = settings.pop("env", subject)
    if env is None and "config" not in settings:
        raise ConfigError("train: which environment? For example: slipstream train CartPole-v1")
    return Asked(env or draft.env, settings, command)


def train_options(words: list[str]) -> tuple[Run, CommandOptions]:
    """Return the run that `slipstream train` would make of its arguments, and where and how it would show it."""
    from slipstream.examination.planning import make_request, plan_run
    from slipstream.examination.precision import decide_precision

    asked = parse_train_arguments(words)
    request, objects = make_request(asked.env, None, asked.settings, preset=asked.command.preset)
    return decide_precision(*plan_run(request, objects), None).run, asked.command
