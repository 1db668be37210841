"""Presets: tuned options for known environments, one YAML file for each family."""

from __future__ import annotations

import copy
import fnmatch
import functools
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from slipstream.config.formats.yaml_files import read_shipped_yaml
from slipstream.config.registry import find_algorithm, get_defaults_name, list_built_in_names
from slipstream.config.run import Run
from slipstream.config.values import Json, flatten_options

OWN_TORSO = ""  # stands for one that is given as an object, and so has no name


def find_preset(
    env: str,
    algorithm: str | None = None,
    explore: str | None = None,
    every: int | None = None,
    given: Mapping[str, Any] | None = None,
) -> Json:
    """The preset's options for an environment id (also `module:Id`) and an algorithm; may be empty.

    Precedence, lowest first: the preset's general options, the algorithm's own `PRESETS`, and the preset's section for
    that algorithm.

    An algorithm never inherits another's hyperparameters, reward scale or learner options, nor the update rule if the
    preset has no section for it. `explore_bonus` applies only to the preset's own `explore`.

    `every` is the requested `hierarchy.every`. A preset's `algo.gamma` is the discount per high-level step, so it is
    rescaled for another step length.

    `given` are the user's options by their dotted names, on which a section's `when` depends.
    """
    options = _build_preset(env, algorithm)
    for conditions, further in options.pop("when", {}).items():
        if any(_is_met(condition, given or {}, options) for condition in conditions.split()):
            options = merge_options(options, further)
    if explore is not None and explore != options.get("explore", Run.explore):
        options.pop("explore_bonus", None)
    own, gamma = options.get("hierarchy", {}).get("every"), options.get("algo", {}).get("gamma")
    if every is not None and own and gamma:
        options["algo"]["gamma"] = round(gamma ** (max(every, 1) / own), 4)
    return options


def _is_met(condition: str, given: Mapping[str, Any], preset: Json) -> bool:
    """`NAME=VALUE` holds if the user gives that value, `NAME!=VALUE` if any other, and `NAME` if not the preset's."""
    name, value = _get_option_name(condition), condition.partition("=")[2]
    if name not in given:
        return False
    if not value:
        return bool(given[name] != flatten_options(preset).get(name))
    return (str(given[name]) == value) != ("!=" in condition)


def _get_option_name(condition: str) -> str:
    return condition.partition("=")[0].removesuffix("!")


def list_deciding_options(env: str, algorithm: str, given: Mapping[str, Any]) -> list[str]:
    """List those of the options that change the preset's other options."""
    preset = _build_preset(env, algorithm)
    conditions = " ".join(preset.pop("when", {})).split()
    return [_get_option_name(condition) for condition in conditions if _is_met(condition, given, preset)]


def has_preset(env: str, algorithm: str | None = None) -> bool:
    """Whether a preset says how to train an environment. With `derived: true` only for the algorithms it names."""
    if algorithm and not find_algorithm(algorithm).has_loss:  # the presets are for gradients
        return False
    options = _match_env_id(_load_presets(), env)
    return options is not None and (
        not options.get("derived") or (algorithm and get_defaults_name(algorithm)) in options
    )


def find_derived_preset(env: str) -> Json:
    """Algorithm and budget of a preset with `derived: true`, whose other options are no better than derived ones."""
    options = _match_env_id(_load_presets(), env) or {}
    return {name: options[name] for name in ("algorithm", "total_steps")} if options.get("derived") else {}


def find_preset_target(env: str) -> Json:
    """The return at which a preset stops, for an algorithm that takes nothing else from it; may be empty."""
    target = (_match_env_id(_load_presets(), env) or {}).get("target_return")
    return {} if target is None else {"target_return": target}


def find_preset_for_options(
    env: str, algorithm: str | None, options: Mapping[str, Any], own_torso: bool = False
) -> Json:
    """Find the preset that suits a run's `options`, which are nested or have dotted names."""
    provided = flatten_options(dict(options))
    if own_torso:
        provided["net.torso"] = OWN_TORSO
    every = provided.get("hierarchy.every")
    name = find_variant(env, provided.get("env_kwargs"))
    every = every if isinstance(every, int) else None
    return find_preset(name, algorithm, provided.get("explore"), every, provided)


def find_variant(env: str, kwargs: object) -> str:
    """The id whose preset suits an environment with these arguments: a preset's `instead` maps `KEY=VALUE` to one."""
    given = (
        {f"{key}={value}" for key, value in kwargs.items() if isinstance(value, str)}
        if isinstance(kwargs, dict)
        else ()
    )
    others = (_match_env_id(_load_presets(), env) or {}).get("instead", {})
    return next((other for condition, other in others.items() if condition in given), env)


def _build_preset(env: str, algorithm: str | None) -> Json:
    if algorithm and (original := get_defaults_name(algorithm)) != algorithm:
        own = _find_algorithm_preset(algorithm, env)
        return {
            **merge_options(_build_preset(env, original), own if own != _find_algorithm_preset(original, env) else {}),
            "algorithm": algorithm,
        }
    options = _match_env_id(_load_presets(), env)
    if algorithm and not find_algorithm(algorithm).has_loss:
        options = None
    if options is None or (options.pop("derived", False) and algorithm not in options):
        return {} if algorithm is None else {**_find_algorithm_preset(algorithm, env), "algorithm": algorithm}
    options.pop("instead", None)
    others = {name: options.pop(name) for name in list_built_in_names("algorithm") if name in options}
    own = options.get("algorithm", Run.algorithm)
    if algorithm in (None, own):
        return {**options, **merge_options(_find_algorithm_preset(own, env), others.get(own, {}))}
    if algorithm not in others:
        options.pop("update", None)
    for name in ("algo", "reward_scale", "split"):
        options.pop(name, None)
    if not find_algorithm(algorithm).REPLAY:
        options.pop("replay", None)
    if find_algorithm(algorithm).by_value and options.get("net", {}).get("critic") == "central":
        del options["net"]["critic"]  # a value-based algorithm has no critic
    return {
        **options,
        **merge_options(_find_algorithm_preset(algorithm, env), others.get(algorithm, {})),
        "algorithm": algorithm,
    }


def _find_algorithm_preset(algorithm: str, env: str) -> Json:
    """An algorithm's own `PRESETS` for an environment."""
    return _match_env_id(find_algorithm(algorithm).PRESETS, env) or {}


def _match_env_id(presets: dict[str, Json], env: str) -> Json | None:
    """Return the preset of an id, or else that of the first pattern that it matches."""
    name = env.split(":")[-1]
    patterns = (preset for pattern, preset in presets.items() if "*" in pattern and fnmatch.fnmatchcase(name, pattern))
    return copy.deepcopy(presets.get(env) or presets.get(name) or next(patterns, None))


def merge_options(below: Json, above: Json) -> Json:
    """Merge `above` into `below`, group by group."""
    made = {**below, **above}
    for key in below.keys() & above.keys():
        if isinstance(below[key], dict) and isinstance(above[key], dict):
            made[key] = merge_options(below[key], above[key])
    return made


@functools.cache
def _load_presets() -> dict[str, Json]:
    """Load the presets, keyed by environment id or by a pattern of ids."""
    files = sorted(Path(__file__).parent.glob("*.yaml"))
    return {
        name: options for file in files for ids, options in read_shipped_yaml(file).items() for name in str(ids).split()
    }
