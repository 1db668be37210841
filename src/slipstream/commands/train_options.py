"""The options of a training on the command line, by tyro over the dataclasses of config/."""

from __future__ import annotations

import dataclasses
import functools
import json
import re
import sys
import typing
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any

import tyro

from slipstream.commands.arguments import OptionalEnvName
from slipstream.commands.train_help import help_text
from slipstream.config import defaults
from slipstream.config.arguments import External, read, stored_form
from slipstream.config.files import read_config, run_from_dict
from slipstream.config.presets import has_preset, preset_for
from slipstream.config.registry import hyperparameters, names, spelled_out
from slipstream.config.run import Run
from slipstream.config.values import ALIASES, KWARGS, OTHER_NAMES, Json, flat, option_types
from slipstream.config.yaml_files import parse_yaml
from slipstream.errors import ConfigError, nearest

OF_THE_COMMAND = {
    "preset": True,
    "run": None,
    "config": None,
    "show": "auto",
    "notify": "",
    "json": False,
    "resume": False,
}
MARK = "# Found by `slipstream search"  # the first line of a file that a search has written
ENV_WANTED = "train: which environment? For example: slipstream train CartPole-v1"


def yaml_option(kind: type, asked: str) -> Any:
    """An option written in YAML as a value of this kind; `asked` says what is needed."""

    def parse(texts: list[str]) -> Any:
        try:
            value = parse_yaml(texts[0], asked)
        except ConfigError as e:
            raise ValueError(str(e)) from None
        if not isinstance(value, kind):
            raise ValueError(asked)
        return value

    return tyro.constructors.PrimitiveConstructorSpec(
        nargs=1, metavar="YAML", instance_from_str=parse, is_instance=lambda x: isinstance(x, kind),
        str_from_instance=lambda x: [json.dumps(stored_form(x) if isinstance(x, dict) else x)],
    )  # fmt: skip


Mapping = Annotated[dict[str, Any], yaml_option(dict, "a YAML mapping is needed, such as '{gravity: -5.0}'")]


def parse(options: Run, arguments: list[str], prog: str) -> Any:
    """`arguments` over `options`, by tyro: errors name the nearest options and exit with code 2."""
    if asks := [i for i, a in enumerate(arguments) if a in ("-h", "--help")]:
        group = next((a for a in arguments[asks[0] + 1 :][:1] if not a.startswith("-") and a != options.env), None)
        print(help_text(options, prog, group), end="")
        sys.exit(0)
    hyper = type(options.algo)
    cls = _options_class(hyper)
    _check_names(arguments, cls, prog)
    values = {f.name: getattr(options, f.name) for f in dataclasses.fields(Run)}
    default = cls(**values, **OF_THE_COMMAND)
    return tyro.cli(cls, default=default, args=_plain_flags(_plain_values(arguments)), prog=prog)


def _options_class(hyper: type) -> type:
    """The command line of a run whose algorithm has the hyperparameters `hyper`."""

    class Options(Run):
        pass

    hints = option_types(Run)
    Options.__annotations__ = {
        **hints, "env": OptionalEnvName, "env_kwargs": Mapping, "evaluate_env_kwargs": Mapping, "algo": hyper,
        "preset": bool, "run": str | None, "config": str | None, "show": typing.Literal["auto", "plain", "none"],
        "notify": str, "json": bool, "resume": bool,
    }  # fmt: skip
    for f in dataclasses.fields(Run):
        missing = f.default is dataclasses.MISSING
        setattr(Options, f.name, dataclasses.field(default_factory=f.default_factory) if missing else f.default)  # type: ignore[arg-type]
    for name, value in OF_THE_COMMAND.items():
        setattr(Options, name, value)
    return dataclass(frozen=True)(Options)


def options_of(cls: type, where: str = "") -> Json:
    """Every option by its name on the command line, without dashes, and its type."""
    kinds: Json = {}
    hints = option_types(cls)
    for f in dataclasses.fields(cls):
        name, hint = f"{where}{f.name}".replace("_", "-"), hints[f.name]
        if dataclasses.is_dataclass(hint):
            kinds |= options_of(typing.cast(type, hint), f"{name}.")
        else:
            kinds[name] = hint
    return kinds


def _check_names(arguments: list[str], cls: type, prog: str) -> None:
    """Reject an unknown option, and suggest the nearest.

    Raises:
        ConfigError: there is one.
    """
    known = options_of(cls)
    known |= {re.sub(r"([^.]+)$", r"no-\1", name): kind for name, kind in known.items() if kind is bool} | {
        "help": bool
    }
    for argument in arguments:
        if not argument.startswith("--"):
            continue
        name = argument[2:].partition("=")[0].replace("_", "-")
        if name in known:
            continue
        last = name.rpartition(".")[2]
        same = [k for k in known if k.rpartition(".")[2] == last]
        others = (OTHER_NAMES.get(word.replace("-", "_"), "").replace("_", "-") for word in (name, last))
        other = next((word for word in others if word not in ("", "callbacks", "net", name)), None)
        near = (
            [other] if other else same or nearest(name, known) or nearest(last, [k.rpartition(".")[2] for k in known])
        )
        hint = f" Did you mean {' or '.join(n if ' ' in n else f'--{n}' for n in near)}?" if near else ""
        raise ConfigError(
            f"--{name}: {prog} has no such option.{hint} `{prog.rsplit(' RUN')[0]} --help all` lists them"
        )


def flags(cls: type) -> set[str]:
    """Every boolean option, by its name on the command line, also those of all algorithms."""
    kinds = options_of(cls) | {"json": bool, "preset": bool, "resume": bool}
    for algorithm in names("algorithm"):
        kinds |= {n: kind for n, kind in options_of(hyperparameters(algorithm), "algo.").items() if kind is bool}
    return {f"--{name}" for name, kind in kinds.items() if kind is bool}


def _plain_values(arguments: list[str]) -> list[str]:
    """`none` and `null`, as files have it, where a number may be None."""
    kinds = {name: typing.get_args(hint) for name, hint in options_of(Run).items()}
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


def _plain_flags(arguments: list[str]) -> list[str]:
    """`--record false` as `--no-record`: a flag with a value means what it says."""
    known, out, i = flags(Run), [], 0
    while i < len(arguments):
        name, _, value = arguments[i].partition("=")
        plain = name.replace("_", "-")
        if plain in known:
            following = arguments[i + 1] if i + 1 < len(arguments) and not value else value
            word = following.lower()
            if word in ("true", "yes", "on", "1", "false", "no", "off", "0"):
                *parents, leaf = plain[2:].split(".")
                off = ".".join([*parents, f"no-{leaf}"])
                out.append(plain if word in ("true", "yes", "on", "1") else f"--{off}")
                i += 1 if value else 2
                continue
            if value or (following and not following.startswith("-")):
                raise ConfigError(f"{plain}: {following!r} is neither true nor false")
        out.append(arguments[i])
        i += 1
    return out


def _value_of(arguments: list[str], *names: str) -> str | None:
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
        settings: only the options that were given.
        base: the whole configuration of --config.
        parsed: all options, also where and how to show the run.
    """

    env: str
    settings: dict[str, Any]
    base: Run | None
    preset: bool
    parsed: Any


def option_names(arguments: list[str]) -> list[str]:
    """The options of a run that a command line gives, by their dotted names."""
    words = (a[2:].partition("=")[0].replace("_", "-") for a in arguments if a.startswith("--"))
    dotted = (re.sub(r"(^|\.)no-", r"\1", word).replace("-", "_") for word in words)
    return [name for name in dotted if name not in (*OF_THE_COMMAND, "help")]


def named(arguments: list[str], parsed: object) -> Json:
    """These options with their values."""
    return {name: functools.reduce(getattr, name.split("."), parsed) for name in option_names(arguments)}


def _is_whole(file: str, values: Json) -> bool:
    """Whether a file is a configuration that a run or a search has written: nothing lies under it."""
    with Path(file).open("rb") as opened:
        return {"algorithm", "limits", "check_reads"} <= set(values) or opened.readline().startswith(MARK.encode())


def _shown(arguments: list[str], env: str | None, values: Json, preset: bool) -> Run:
    """What the options are parsed over, which gives their types and the defaults in --help."""
    algorithm = _value_of(arguments, "--algorithm") or values.get("algorithm")
    if preset and not values and env is not None and has_preset(env, algorithm):
        text = _value_of(arguments, "--hierarchy.every") or ""
        every = int(text) if text.isdecimal() else None  # a non-number is rejected later, by the parser
        values = preset_for(env, algorithm, _value_of(arguments, "--explore"), every)
    else:
        provided = {**flat(values), **dict.fromkeys(option_names(arguments)), "algorithm": algorithm}
        values = {**values, "algorithm": defaults.implied(provided)[0] or ("ppo" if env else Run.algorithm)}
    return run_from_dict({**values, **({} if env is None else {"env": env})})


def asked_for(arguments: list[str], prog: str = "slipstream train") -> Asked:
    """What the options of `slipstream train` ask for."""
    arguments = _spelled_out([re.sub(r"^--algo(?==|$)", "--algorithm", canonical(a)) for a in arguments])
    env, arguments = without_env(arguments)  # as other tools have it
    if env is not None:
        arguments = [env, *arguments]
    if arguments and arguments[0].startswith("-") and not {"-h", "--help", "--config"} & set(arguments):
        arguments = first_named(arguments, ENV_WANTED)
    elif not arguments:
        raise ConfigError(ENV_WANTED)
    file = _value_of(arguments, "--config")
    values = {} if file is None else spelled_out(read_config(file))
    env = next((a for a in arguments[:1] if not a.startswith("-")), None) or values.get("env")
    if file is None and env is None:
        env = next((a for a in arguments if has_preset(a)), None)
    whole = file is not None and (_is_whole(file, values) or has_preset(env or Run.env, values.get("algorithm")))
    if whole:
        values.setdefault("algorithm", Run.algorithm)
    parsed = parse(_shown(arguments, env, values, "--no-preset" not in arguments), arguments, prog)
    settings = named(arguments, parsed)
    if whole:
        assert file is not None
        base = Run(**{f.name: getattr(parsed, f.name) for f in dataclasses.fields(Run)})
        for name in KWARGS:  # large arguments are in files beside a run's configuration
            stored = read(Path(file).parent, kwargs := getattr(base, name))
            values = {k: stored.get(v.key, v) if isinstance(v, External) else v for k, v in kwargs.items()}
            base = dataclasses.replace(base, **{name: values})  # type: ignore[arg-type]
        return Asked(parsed.env, settings, base, parsed.preset, parsed)
    of_file = {name: value for name, value in flat(values).items() if name != "env"}
    return Asked(parsed.env, of_file | settings, None, parsed.preset, parsed)


def train_options(arguments: list[str]) -> tuple[Run, Any]:
    """The run that `slipstream train` would make of its options, and all options: also where and how to show it."""
    from slipstream.training.session.configure import configure, request_of
    from slipstream.training.session.precision import with_precision

    asked = asked_for(arguments)
    name, objects = request_of(asked.env, None, asked.settings, asked.base)
    made = configure(name, objects, asked.settings, preset=asked.preset, base=asked.base)
    return with_precision(made, objects, None).run, asked.parsed


def without_env(arguments: list[str]) -> tuple[str | None, list[str]]:
    """The value of `--env`, and the other arguments."""
    env = _value_of(arguments, "--env", "--env-id")
    if env is None:
        return None, arguments
    at = next(i for i, a in enumerate(arguments) if a.partition("=")[0] in ("--env", "--env-id"))
    return env, [*arguments[:at], *arguments[at + (1 if "=" in arguments[at] else 2) :]]


def _spelled_out(arguments: list[str]) -> list[str]:
    """The arguments with `a2c` expanded."""
    if _value_of(arguments, "--algorithm") != "a2c":
        return arguments
    rule = _value_of(arguments, "--update")
    meant = spelled_out({"algorithm": "a2c", **({} if rule is None else {"update": rule})})
    arguments = [re.sub(r"^(--algorithm=)?a2c$", rf"\g<1>{meant['algorithm']}", a) for a in arguments]
    return arguments if rule is not None else [*arguments, "--update", meant["update"]]


def canonical(argument: str) -> str:
    """An argument with an alias replaced by its option; `--update.quorum` stands for `--rule.quorum`."""
    flag, equals, value = argument.partition("=")
    if flag.startswith("--") and (name := ALIASES.get(flag[2:].replace("-", "_"))):
        return f"--{name.replace('_', '-')}{equals}{value}"
    return f"--rule.{argument[9:]}" if argument.startswith("--update.") else argument


def first_named(arguments: list[str], wanted: str) -> list[str]:
    """Move what a command is about, an environment's id or a run, to the front, where it is looked up.

    Raises:
        ConfigError: there is nothing but options; `wanted` says what is missing.
    """
    known = flags(Run)
    i = 0
    while i < len(arguments):
        a = arguments[i]
        if not a.startswith("-"):
            return [a, *arguments[:i], *arguments[i + 1 :]]
        alone = "=" in a or a in known or any(part.startswith("no-") for part in a[2:].split("."))
        i += 1 if alone else 2
    raise ConfigError(wanted)
