"""Types of options that say how the command line reads them, and how its help names them."""

import json
from typing import Annotated, Any

import tyro

from slipstream.config.arguments import to_stored_form
from slipstream.config.robust import normalize_robust
from slipstream.config.scenario_lists import normalize_scenarios
from slipstream.config.tuning import normalize_tune
from slipstream.config.yaml_files import parse_yaml
from slipstream.errors import ConfigError, abbreviate_value

RunPath = Annotated[tyro.conf.Positional[str], tyro.conf.arg(metavar="RUN")]
EnvName = Annotated[tyro.conf.Positional[str], tyro.conf.arg(metavar="ENV")]
OptionalEnvName = Annotated[tyro.conf.Positional[str], tyro.conf.arg(metavar="[ENV]")]


def parse_yaml_option(kind: type, asked: str) -> Any:
    """Parse an option written in YAML as a value of `kind`; `asked` describes the expected form."""

    def parse(texts: list[str]) -> Any:
        try:
            value = parse_yaml(texts[0], f"the argument {abbreviate_value(texts[0])}")
        except ConfigError as e:
            raise ValueError(f"{asked}: {e}") from None
        if not isinstance(value, kind):
            raise ValueError(asked)
        return value

    return tyro.constructors.PrimitiveConstructorSpec(
        nargs=1,
        metavar="YAML",
        instance_from_str=parse,
        is_instance=lambda x: isinstance(x, kind),
        str_from_instance=lambda x: [json.dumps(to_stored_form(x) if isinstance(x, dict) else x)],
    )


Mapping = Annotated[dict[str, Any], parse_yaml_option(dict, "a YAML mapping is needed, such as '{gravity: -5.0}'")]


def parse_scenarios(text: str) -> object:
    """Return the YAML of an argument that begins with a bracket; any other argument names a file or a split."""
    return parse_yaml(text, "scenarios", option="scenarios") if text.lstrip().startswith(("[", "{")) else text


ScenarioLists = Annotated[
    dict[str, Any],
    tyro.constructors.PrimitiveConstructorSpec(
        nargs=1,
        metavar="FILE",
        instance_from_str=lambda texts: normalize_scenarios(parse_scenarios(texts[0])),
        is_instance=lambda lists: isinstance(lists, dict),
        str_from_instance=lambda lists: [json.dumps(to_stored_form(lists))],
    ),
]


def _parse_tune(text: str) -> dict[str, Any]:
    return normalize_tune(parse_yaml(text, "tune") if text.lstrip().startswith(("[", "{")) else text)


TunedNames = Annotated[
    dict[str, Any],
    tyro.constructors.PrimitiveConstructorSpec(
        nargs=1,
        metavar="NAME[=LOW:HIGH] ...",
        instance_from_str=lambda texts: _parse_tune(texts[0]),
        is_instance=lambda tune: isinstance(tune, dict),
        str_from_instance=lambda tune: [json.dumps(tune)],
    ),
]


def parse_ranges(text: str, option: str) -> dict[str, Any]:
    """Parse the ranges of perturbations, or a truth value."""
    return normalize_robust(parse_yaml(text, option), option)


PerturbationRanges = Annotated[
    dict[str, Any],
    tyro.constructors.PrimitiveConstructorSpec(
        nargs=1,
        metavar="[YAML]",
        instance_from_str=lambda texts: parse_ranges(texts[0], "robust"),
        is_instance=lambda ranges: isinstance(ranges, dict),
        str_from_instance=lambda ranges: [json.dumps(ranges)],
    ),
]
