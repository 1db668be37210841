"""Checks advice against the run that it is for. The options are read from its words, so both cannot differ."""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import suppress

from slipstream.config.files import run_from_dict
from slipstream.config.registry import list_built_in_names
from slipstream.config.request import list_explicit_options
from slipstream.config.run import Run
from slipstream.config.values import Json, nest_options
from slipstream.errors import ConfigError
from slipstream.planning.completion import complete_run
from slipstream.planning.plan import list_values

MENTION = re.compile(
    r"(?<![\w.-])(?P<dashes>--)?(?P<name>[a-z][\w-]*(?:\.[a-z][\w-]*)?)(?=(?:: |=| )(?P<value>\w+(?:\.\d+)?)|)"
)
LESS = re.compile(r"\b(fewer|less|lower|smaller)\b", re.IGNORECASE)
OTHER_WORDS = ("and", "as", "for", "if", "in", "is", "of", "or", "to", "with")  # which follow a name, and are no value


def read_advised_options(advice: str, run: Run) -> Json:
    """Read the options that advice names. A number or a switch without a value gets an example."""
    values = list_values(run)
    options: Json = {}
    for mention in MENTION.finditer(advice):
        name = mention["name"].replace("-", "_")
        is_flag = bool(mention["dashes"])
        if name == "env":  # the run would be another one
            continue
        if name not in values and not (is_flag and name.startswith("algo.")):
            continue
        value = _read_value(name, mention["value"], run)
        if value:
            options |= value
        elif is_flag or re.search("[._]", name):  # any other name may be an ordinary word
            options |= _make_example(name, values.get(name), is_less=bool(LESS.search(advice)))
    return options


def _read_value(name: str, word: str | None, run: Run) -> Json:
    """Return the option with the word as its value, or nothing if the word is none of its values."""
    current = list_values(run).get(name)
    if word is None or word in OTHER_WORDS or current == "" or isinstance(current, dict | tuple):
        return {}
    if name == "algorithm" and word not in list_built_in_names("algorithm"):
        return {}
    with suppress(ConfigError):
        value = list_values(run_from_dict(nest_options({name: word}), run))[name]
        if not (isinstance(current, float) and isinstance(value, str)):  # a duration takes any word here
            return {name: value}
    return {}


def _make_example(name: str, current: object, is_less: bool) -> Json:
    if isinstance(current, bool):
        return {name: True}
    if isinstance(current, int) and is_less:
        return {name: max(1, current // 2)}
    if isinstance(current, int) or current is None:
        return {name: max(1, 2 * (current or 0))}
    return {name: current} if isinstance(current, float) else {}


def check_advised_run(run: Run, stated: Json) -> None:
    """Raise ConfigError if the options are invalid, or if a worker would refuse their recurrent core."""
    complete_run(run, list_explicit_options(stated))
    has_single_steps = run.has_replay and (run.replay.hindsight != "none" or run.replay.demonstrations)
    if run.net.core != "none" and (has_single_steps or run.self_play != "mirror"):
        raise ConfigError(f"net.core: {run.net.core} does not suit replay.hindsight, demonstrations or self_play")


def accepts_options(run: Run, options: Json) -> bool:
    """Tell whether a new run could have these options beside its own."""
    try:
        check_advised_run(run_from_dict(nest_options(options), run), options)
    except ConfigError:
        return False
    return True


def select_advice(run: Run, alternatives: Iterable[str]) -> list[str]:
    """Return those alternatives whose options the run accepts."""
    return [advice for advice in alternatives if _is_accepted(run, advice)]


def _is_accepted(run: Run, advice: str) -> bool:
    options = read_advised_options(advice, run)
    return not options or accepts_options(run, options)


def offer_advice(problem: str, run: Run, *alternatives: str) -> str:
    """Add a sentence to a problem with those alternatives that the run accepts, if there are any."""
    advice = ", or ".join(select_advice(run, alternatives))
    return f"{problem}. {advice[0].upper()}{advice[1:]}" if advice else problem
