"""The options of a training on the command line, by tyro over the dataclasses of config/."""

from __future__ import annotations

import dataclasses
import functools
import re
import sys
import typing
from dataclasses import dataclass
from typing import Any

import tyro

from slipstream.cli.train_help import format_help
from slipstream.config import hints
from slipstream.config.argument_types import Mapping, OptionalEnvName, PerturbationRanges, ScenarioLists, TunedNames
from slipstream.config.facts import Access
from slipstream.config.registry import get_hyperparameter_class, list_built_in_names
from slipstream.config.request import read_request
from slipstream.config.run import Run
from slipstream.config.values import ALIASES, Json, get_option_types
from slipstream.errors import ConfigError
from slipstream.examination.planning import plan_run
from slipstream.planning.resolver import draft_run

OF_THE_COMMAND = {
    "preset": True,
    "run": None,
    "config": None,
    "show": "auto",
    "notify": "",
    "json": False,
    "resume": False,
}
BOOLEANS = (bool, bool | None)
TRUTH = {
    **dict.fromkeys(("true", "yes", "on", "1"), True),
    **dict.fromkeys(("false", "no", "off", "0"), False),
    **dict.fromkeys(("none", "null")),
}
ENV_WANTED = "train: which environment? For example: slipstream train CartPole-v1"


def parse(options: Run, arguments: list[str], prog: str) -> Any:
    """Parse `arguments` with `options` as defaults. An error names the nearest options and exits with code 2."""
    if asks := [i for i, a in enumerate(arguments) if a in ("-h", "--help")]:
        group = next((a for a in arguments[asks[0] + 1 :][:1] if not a.startswith("-") and a != options.env), None)
        print(format_help(options, prog, group), end="")
        sys.exit(0)
    hyper = type(options.algo)
    cls = _make_options_class(hyper)
    check_flags(arguments, options, prog)
    values = {f.name: getattr(options, f.name) for f in dataclasses.fields(Run)}
    default = cls(**values, **OF_THE_COMMAND)
    arguments = _normalize_none_values(_complete_robust(_join_tuned_names(arguments)))
    return tyro.cli(cls, default=default, args=_spell_booleans(arguments, cls), prog=prog)


def _join_tuned_names(arguments: list[str]) -> list[str]:
    """Make one value of the words of all `--tune`. The name of an environment has a colon or a dash, so it is none."""
    others: list[str] = []
    names: list[str] = []
    is_in_tune = False
    for argument in arguments:
        flag, _, value = argument.partition("=")
        if flag == "--tune":
            is_in_tune = True
            names.append(value)
        elif flag == "--no-tune":
            is_in_tune = False
            names.append("false")
        elif is_in_tune and (re.fullmatch(r"[\w.,]+", flag) or not (argument.startswith("--") or any(names))):
            names.append(argument)
        else:
            is_in_tune = False
            others.append(argument)
    words = " ".join(names).strip() or "true"
    if "false" in names and words != "false":
        raise ConfigError("--no-tune: contradicts --tune; give only one of them")
    if words.lower() in ("true", "false"):
        return [*others, f"--finds-gains={words}"] if names else others
    return [*others, "--tune", words]


def _complete_robust(arguments: list[str]) -> list[str]:
    """Give `--robust` the value true, unless it has one. The name of an environment is no value."""
    completed = []
    for argument, following in zip(arguments, [*arguments[1:], "--"], strict=False):
        is_value = following.lower() in TRUTH or re.match(r"\s*[{\[]|\w+(=|: )", following)
        completed += [argument, "true"] if argument == "--robust" and not is_value else [argument]
    return completed


def _make_options_class(hyper: type) -> type:
    """The command line of a run whose algorithm has the hyperparameters `hyper`."""

    class Options(Run):
        pass

    hints = get_option_types(Run)
    Options.__annotations__ = {
        **hints,
        "env": OptionalEnvName,
        "env_kwargs": Mapping,
        "evaluate_env_kwargs": Mapping,
        "scenarios": ScenarioLists,
        "metrics": Mapping,
        "constraints": Mapping,
        "tune": TunedNames,
        "robust": PerturbationRanges,
        "algo": hyper,
        "preset": bool,
        "run": str | None,
        "config": str | None,
        "show": typing.Literal["auto", "plain", "none"],
        "notify": str,
        "json": bool,
        "resume": bool,
    }
    for f in dataclasses.fields(Run):
        missing = f.default is dataclasses.MISSING
        setattr(Options, f.name, dataclasses.field(default_factory=f.default_factory) if missing else f.default)  # type: ignore[arg-type]
    for name, value in OF_THE_COMMAND.items():
        setattr(Options, name, value)
    return dataclass(frozen=True)(Options)


def list_option_types(cls: type, where: str = "") -> Json:
    """Every option by its name on the command line, without dashes, and its type."""
    kinds: Json = {}
    hints = get_option_types(cls)
    for f in dataclasses.fields(cls):
        name, hint = f"{where}{f.name}".replace("_", "-"), hints[f.name]
        if dataclasses.is_dataclass(hint):
            kinds |= list_option_types(typing.cast(type, hint), f"{name}.")
        else:
            kinds[name] = hint
    return kinds


def check_flags(arguments: list[str], run: Run, prog: str) -> None:
    """Reject an unknown option, and suggest the nearest that the run accepts.

    Raises:
        ConfigError: there is one.
    """
    known = list_option_types(_make_options_class(type(run.algo)))
    known |= {_negate(name): kind for name, kind in known.items() if kind in BOOLEANS} | {"help": bool}
    for name in (a[2:].partition("=")[0].replace("_", "-") for a in arguments if a.startswith("--")):
        if name not in known:
            option = name.replace("-", "_")
            meant = hints.suggest_options(option, [*hints.list_accepted_options(run), *OF_THE_COMMAND])
            hint = f" Did you mean {' or '.join('--' + n.replace('_', '-') for n in meant)}?" if meant else ""
            raise ConfigError(
                f"--{name}: {prog} has no such option.{hints.explain_foreign_option(option, run) or hint} "
                f"`{prog.rsplit(' RUN')[0]} --help all` lists them"
            )


def _negate(flag: str) -> str:
    """Turn `watch.tensorboard` into `watch.no-tensorboard`."""
    return re.sub(r"([^.]+)$", r"no-\1", flag)


def _list_boolean_flags() -> set[str]:
    """List every boolean option by its name on the command line, also those of all built-in algorithms."""
    kinds = [*list_option_types(Run).items(), *((name, type(value)) for name, value in OF_THE_COMMAND.items())]
    kinds += [
        pair
        for name in list_built_in_names("algorithm")
        for pair in list_option_types(get_hyperparameter_class(name), "algo.").items()
    ]
    return {f"--{name}" for name, kind in kinds if kind in BOOLEANS}


def _normalize_none_values(arguments: list[str]) -> list[str]:
    """Accept `none` and `null`, as in YAML files, for a number that may be None."""
    kinds = {name: typing.get_args(hint) for name, hint in list_option_types(Run).items()}
    known = {f"--{name}" for name, union in kinds.items() if type(None) in union and str not in union}
    out = list(arguments)
    for i, argument in enumerate(arguments):
        name, equals, value = argument.partition("=")
        if name.replace("_", "-") not in known:
            continue
        if equals and value.lower() in ("none", "null"):
            out[i] = f"{name}=None"
        elif not equals and i + 1 < len(arguments) and arguments[i + 1].lower() in ("none", "null"):
            out[i + 1] = "None"
    return out


def _spell_booleans(arguments: list[str], cls: type) -> list[str]:
    """Write `--flag`, `--no-flag` and `--flag false` as the parser needs them for each boolean option."""
    kinds = {f"--{name}": kind for name, kind in list_option_types(cls).items() if kind in BOOLEANS}
    negated = {f"--{_negate(flag[2:])}": flag for flag in kinds}
    spelled, rest = [], list(arguments)
    while rest:
        argument = rest.pop(0)
        name, _, word = argument.partition("=")
        flag = name.replace("_", "-")
        if flag in negated and not word:
            flag, word = negated[flag], "false"
        if flag not in kinds:
            spelled.append(argument)
            continue
        word = word or (rest.pop(0) if rest and not rest[0].startswith("-") else "true")
        if word.lower() not in TRUTH or (TRUTH[word.lower()] is None and kinds[flag] is bool):
            raise ConfigError(f"{flag}: {word!r} is neither true nor false")
        value = TRUTH[word.lower()]
        spelled.append(f"{flag}={value}" if kinds[flag] is not bool else flag if value else f"--{_negate(flag[2:])}")
    return spelled


def _find_option_value(arguments: list[str], *names: str) -> str | None:
    for i, a in enumerate(arguments):
        for name in names:
            if a == name and i + 1 < len(arguments):
                return arguments[i + 1]
            if a.startswith(name + "="):
                return a.partition("=")[2]
    return None


@dataclass(frozen=True)
class Asked:
    """A training as the command line asks for it, in the terms of `slipstream.train`.

    Attributes:
        settings: only the options that were given, and `config`.
        parsed: all options, also where and how to show the run.
    """

    env: str
    settings: dict[str, Any]
    preset: bool
    parsed: Any


def list_given_options(arguments: list[str]) -> list[str]:
    """The options of a run that a command line gives, by their dotted names."""
    words = (a[2:].partition("=")[0].replace("_", "-") for a in arguments if a.startswith("--"))
    dotted = (re.sub(r"(^|\.)no-", r"\1", word).replace("-", "_") for word in words)
    return [name for name in dotted if name not in (*OF_THE_COMMAND, "help")]


def select_options(arguments: list[str], parsed: object) -> Json:
    """Return the options that the command line gives, with their parsed values."""
    return {name: functools.reduce(getattr, name.split("."), parsed) for name in list_given_options(arguments)}


def _draft_for_parser(env: str | None, arguments: list[str]) -> Run:
    """Return the run that the flags are parsed over, which gives their types and the values in --help."""
    names = ["config", "algorithm", "update", "explore"]
    if "--help" in arguments:  # these change no type, but a preset's values
        names += ["net.torso", "algo.optimizer"]
    texts = {name: _find_option_value(arguments, f"--{name}") for name in names}
    settings: Json = {name: text for name, text in texts.items() if text is not None}
    if (every := _find_option_value(arguments, "--hierarchy.every") or "").isdecimal():
        settings["hierarchy.every"] = int(every)
    request = read_request(env, settings, preset="--no-preset" not in arguments)
    return draft_run(request, Access(by_id=bool(env or texts["config"])), list_given_options(arguments))


def parse_train_arguments(arguments: list[str], prog: str = "slipstream train") -> Asked:
    """Parse the arguments of `slipstream train`."""
    env, arguments = split_env_argument([expand_alias(a) for a in arguments])  # as other tools have it
    arguments = _complete_robust(_join_tuned_names(arguments))
    file = _find_option_value(arguments, "--config")
    if env is None:
        try:
            env, *arguments = move_subject_to_front(arguments, ENV_WANTED)
        except ConfigError:
            if file is None and not {"-h", "--help"} & set(arguments):
                raise
    draft = _draft_for_parser(env, arguments)
    parsed = parse(draft, [draft.env, *arguments], prog)
    return Asked(
        draft.env, select_options(arguments, parsed) | ({"config": file} if file else {}), parsed.preset, parsed
    )


def train_options(arguments: list[str]) -> tuple[Run, Any]:
    """The run that `slipstream train` would make of its options, and all options: also where and how to show it."""
    from slipstream.examination.planning import make_request
    from slipstream.examination.precision import decide_precision

    asked = parse_train_arguments(arguments)
    request, objects = make_request(asked.env, None, asked.settings, preset=asked.preset)
    return decide_precision(*plan_run(request, objects), None).run, asked.parsed


def split_env_argument(arguments: list[str]) -> tuple[str | None, list[str]]:
    """The value of `--env`, and the other arguments."""
    env = _find_option_value(arguments, "--env", "--env-id")
    if env is None:
        return None, arguments
    at = next(i for i, a in enumerate(arguments) if a.partition("=")[0] in ("--env", "--env-id"))
    return env, [*arguments[:at], *arguments[at + (1 if "=" in arguments[at] else 2) :]]


def expand_alias(argument: str) -> str:
    """An argument with an alias replaced by its option; `--update.quorum` stands for `--rule.quorum`."""
    flag, equals, value = argument.partition("=")
    if flag.startswith("--") and (name := (ALIASES | {"algo": "algorithm"}).get(flag[2:].replace("-", "_"))):
        return f"--{name.replace('_', '-')}{equals}{value}"
    return f"--rule.{argument[9:]}" if argument.startswith("--update.") else argument


def move_subject_to_front(arguments: list[str], wanted: str) -> list[str]:
    """Move a command's positional argument, an environment id or a run, to the front.

    Raises:
        ConfigError: there is nothing but options; `wanted` says what is missing.
    """
    known = _list_boolean_flags()
    i = 0
    while i < len(arguments):
        a = arguments[i]
        if not a.startswith("-"):
            return [a, *arguments[:i], *arguments[i + 1 :]]
        alone = "=" in a or a.replace("_", "-") in known or any(part.startswith("no-") for part in a[2:].split("."))
        following = arguments[i + 1].lower() if i + 1 < len(arguments) else ""
        i += 1 if (alone and following not in TRUTH) or following.startswith("--") else 2
        while i < len(arguments) and arguments[i].isdecimal() and not alone:  # further widths of layers
            i += 1
    raise ConfigError(wanted)
